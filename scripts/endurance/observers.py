"""A process that looks at the troubled workloads from outside, as the programs that rely on them do.

Nothing is done to this process, and it keeps its role. It uses the asyncio client, and any exception ends the run.
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Any

import click

import paxoskv
from paxoskv.kv.permissions import ADMIN
from scripts.endurance.bad_work import PRICES, settings_prefix
from scripts.endurance.events import Compared, Counted, Dropped, Served, Worked
from scripts.endurance.judge import STALL_S
from scripts.endurance.mishaps import COUNTS
from scripts.endurance.process import PASSWORD_VARIABLE, READY, report
from scripts.endurance.troubled_groups import SERVICE
from scripts.endurance.troubled_locks import ELECTION
from scripts.endurance.worker import RETRY_S, WORKERS, Report
from scripts.endurance.workloads import Config

QUIET_S = 1.0


@dataclass(frozen=True)
class Observer:
    """kv: has the keys of the workload `name`. end: set when all workers have exited."""

    kv: paxoskv.Store
    name: str
    report: Report
    end: asyncio.Event

    async def follow[T](self, items: AsyncIterator[T]) -> AsyncIterator[T]:
        """Yield the items until the workers have exited, and no more come."""
        while True:
            try:
                yield await asyncio.wait_for(anext(items), QUIET_S)
            except TimeoutError:
                if self.end.is_set():
                    return

    async def compare(self, subject: str, look: Callable[[], object], expected: object) -> None:
        """Report what a local copy shows, once it is as expected or has had enough time to become so."""
        until_s = time.monotonic() + STALL_S
        while (found := look()) != expected and time.monotonic() < until_s:  # noqa: ASYNC110 - as programs look
            await asyncio.sleep(RETRY_S)
        self.report(Compared(self.name, subject, repr(found), repr(expected)))


async def counts(observer: Observer) -> None:
    """Report the writes of holders that the store has accepted, whatever those holders believe."""
    async with observer.kv.watch(COUNTS, revision=1) as watch:
        async for event in observer.follow(aiter(watch)):
            observer.report(Counted(observer.name, event.key.decode(), int(event.value or 0)))
            observer.report(Worked(observer.name, event.key.decode(), time.monotonic()))


async def leaders(observer: Observer) -> None:
    async for leader in observer.follow(paxoskv.Election(observer.kv, ELECTION).observe()):
        if leader is not None:
            observer.report(Served(observer.name, f"term {leader.created}"))


async def instances(observer: Observer) -> None:
    """Report each instance that leaves the list. In the end, even the killed ones must have left."""
    async with paxoskv.Cache(observer.kv, f"{SERVICE}/") as listed:
        async for event in observer.follow(listed.changes()):
            if event.is_delete:
                observer.report(Dropped(observer.name, event.key.decode(), time.monotonic()))
        await observer.compare("the list", lambda: list(listed), [])


async def cache(observer: Observer) -> None:
    """The cache must catch up by itself, without a call to `refreshed`."""
    async with paxoskv.Cache(observer.kv, PRICES) as prices:
        await observer.end.wait()
        stored = [entry async for entry in observer.kv.scan(PRICES)]
        await observer.compare("the cache", lambda: sorted(prices.values(), key=lambda entry: entry.key), stored)


async def settings(observer: Observer) -> None:
    async def open_all() -> Callable[[], list[Config]]:
        closed = [paxoskv.Settings(observer.kv, settings_prefix(place), Config) for place in range(WORKERS)]
        opened = [await stack.enter_async_context(one) for one in closed]
        return lambda: [one.current for one in opened]

    async with AsyncExitStack() as stack:
        followed = await open_all()
        await observer.end.wait()
        fresh = await open_all()
        await observer.compare("the settings", followed, fresh())


OBSERVERS: dict[str, list[Callable[[Observer], Coroutine[Any, Any, None]]]] = {
    "troubled Lock": [counts],
    "troubled RWLock": [counts],
    "troubled Semaphore": [counts],
    "troubled Election": [counts, leaders],
    "troubled PeriodicJob": [counts],
    "troubled Partitioner": [counts],
    "troubled Registration": [instances],
    "troubled Cache": [cache],
    "troubled Settings": [settings],
}
"""The other workloads are judged by the reports of their workers, and the queue also by what it leaves in the store."""


async def main(endpoints: str, names: list[str]) -> None:
    """Observe until stdin ends."""
    end = asyncio.Event()
    client = paxoskv.connect(endpoints, user=ADMIN, password=os.environ[PASSWORD_VARIABLE])
    async with client as kv, asyncio.TaskGroup() as tasks:
        for name in names:
            for observe in OBSERVERS.get(name, []):
                tasks.create_task(observe(Observer(kv.scoped(f"{name}/"), name, report, end)))
        await kv.sync()  # The observers' first reads are sent before this is answered.
        click.echo(READY, nl=False)
        asyncio.get_running_loop().add_reader(sys.stdin, end.set)
        await end.wait()
        asyncio.get_running_loop().remove_reader(sys.stdin)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2:]))
