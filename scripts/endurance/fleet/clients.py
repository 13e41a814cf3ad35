"""A process with some clients of the fleet. It writes events to stdout, and ends its work when stdin ends.

Each client holds its own lock throughout, takes turns as the leader, puts its own key, and watches the key of the next
client, which is in another process. All use the default TTL and timeouts, and get their access from the environment.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event, Thread

import paxoskv
from paxoskv import sync
from scripts.endurance.events import Held, Kept, Put, Seen
from scripts.endurance.fleet.deployment import PREFIX
from scripts.endurance.process import report, report_troubles
from scripts.endurance.worker import DEFAULT_TTL_S, raised

WORKLOAD = "fleet"
PUT_EVERY_S = 0.5
TERM_S = 1.0
STOP_S = 0.2
"""How long a leader needs to stop. A successor that does not wait for that shows as an overlap."""
LAST = b"last"
"""The value of a client's last put. It ends the watch."""


@contextmanager
def _attempt() -> Iterator[None]:
    """Report an exception instead of raising it."""
    began_s = time.monotonic()
    try:
        yield
    except Exception as error:  # noqa: BLE001 - the judge decides
        report(raised(WORKLOAD, began_s, error))


@contextmanager
def _term() -> Iterator[None]:
    began_s = time.monotonic()
    try:
        yield
    finally:
        report(Held(WORKLOAD, began_s, time.monotonic(), places=1, limit=1))


async def asyncio_client(number: int, watched: int, ending: Event) -> None:
    """Be one client of the fleet until `ending` is set."""

    async def work() -> None:
        with _term():
            try:
                await asyncio.sleep(TERM_S)
            finally:
                await asyncio.sleep(STOP_S)

    async def lead() -> None:
        with _attempt():
            while not ending.is_set():
                await paxoskv.Election(kv, "leader").lead(work, stop_timeout_s=DEFAULT_TTL_S)

    async def watch() -> None:
        with _attempt():
            async with kv.watch_key(f"puts/{watched}", revision=1) as events:
                async for event in events:
                    report(Seen(WORKLOAD, watched, event.revision))
                    if event.value == LAST:
                        return

    async def put(value: bytes) -> None:
        began_s = time.monotonic()
        result = await kv.put(f"puts/{number}", value)
        report(Put(WORKLOAD, number, result.revision, began_s, time.monotonic()))

    beside: list[asyncio.Task[None]] = []
    with _attempt():
        async with paxoskv.connect() as client:
            kv = client.scoped(PREFIX)
            async with paxoskv.Lock(kv, f"locks/{number}") as lock:
                beside += asyncio.create_task(lead()), (watching := asyncio.create_task(watch()))
                while not ending.is_set():
                    with _attempt():
                        await put(b"")
                    await asyncio.sleep(PUT_EVERY_S)
                await put(LAST)
                await watching
                await kv.guarded(lock.guard).put(f"kept/{number}", b"")
            report(Kept(WORKLOAD, number))
    await asyncio.gather(*beside)


def blocking_client(number: int, watched: int, ending: Event) -> None:
    """Do the same as `asyncio_client`, with threads."""

    def lead() -> None:
        def work() -> None:
            with _term():
                election.lost.wait(TERM_S)
                time.sleep(STOP_S)

        with _attempt():
            election = sync.Election(kv, "leader")
            while not ending.is_set():
                election.lead(work, stop_timeout_s=DEFAULT_TTL_S)

    def watch() -> None:
        with _attempt(), kv.watch_key(f"puts/{watched}", revision=1) as events:
            for event in events:
                report(Seen(WORKLOAD, watched, event.revision))
                if event.value == LAST:
                    return

    def put(value: bytes) -> None:
        began_s = time.monotonic()
        result = kv.put(f"puts/{number}", value)
        report(Put(WORKLOAD, number, result.revision, began_s, time.monotonic()))

    with _attempt(), ThreadPoolExecutor(2) as threads, sync.connect() as client:
        kv = client.scoped(PREFIX)
        with sync.Lock(kv, f"locks/{number}") as lock:
            threads.submit(lead)
            watching = threads.submit(watch)
            while not ending.is_set():
                with _attempt():
                    put(b"")
                time.sleep(PUT_EVERY_S)
            put(LAST)
            watching.result()
            kv.guarded(lock.guard).put(f"kept/{number}", b"")
        report(Kept(WORKLOAD, number))


def main(place: int, processes: int, clients: int) -> None:
    """Run this process's share of the clients. Every second process uses the blocking client."""
    report_troubles(place)
    ending = Event()
    share = [(number, (number + 1) % clients, ending) for number in range(place, clients, processes)]

    async def run_all() -> None:
        await asyncio.gather(*(asyncio_client(*one) for one in share))

    if place % 2:
        threads = [Thread(target=blocking_client, args=one) for one in share]
    else:
        threads = [Thread(target=asyncio.run, args=(run_all(),))]
    for thread in threads:
        thread.start()
    sys.stdin.read()
    ending.set()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
