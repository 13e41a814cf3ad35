"""A process that uses locks, an election, a job and queues as applications do, and often cancels its own requests.

Its arguments are the endpoints and its name. A line on stdin stops its work, and the end of stdin closes its clients.
On stdout it notes `ORDER STATE` for each request, in the words of `recipe_workload`. A note survives the death of the
process.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from random import Random
from typing import Any

import paxoskv
from paxoskv import (
    Election,
    LeaseLost,
    Lock,
    OutcomeUnknown,
    Overloaded,
    PeriodicJob,
    Queue,
    Store,
    Unavailable,
    ops,
    sync,
)
from paxoskv.internal.systems import boot_s
from paxoskv.verification.verifier.recipe_workload import MAX_HOLD_S, PREFIX, TTL_S

CONNECT_TIMEOUT_S = 3600.0
CALL_TIMEOUT_S = 2.0
WORK_S_MAX = 0.1
PERIOD_S = 0.5
LIMITS_S = (0.01, 0.1, 10.0, 10.0)
"""A request is cancelled after a random share of one of these."""

_REFUSED = (Unavailable, Overloaded, LeaseLost, TimeoutError)
_EXPECTED = (*_REFUSED, OutcomeUnknown)


class Worker:
    """The requests of one process. cancelled_gets: if the client closes without a warning, they have lost nothing."""

    def __init__(self, kv: Store, name: str) -> None:
        self.cancelled_gets: list[str] = []
        self._kv = kv
        self._random = Random(name)
        self._orders = map(f"{name}-{{}}".format, count())
        self._lock = Lock(kv, "lock", ttl_s=TTL_S)
        self._election = Election(kv, "election", ttl_s=TTL_S)
        self._periodic = PeriodicJob(kv, "periodic", PERIOD_S, ttl_s=TTL_S)
        self._jobs, self._claims = (Queue(kv, queue, ttl_s=TTL_S) for queue in ("jobs", "claims"))

    async def run(self, blocking: sync.Store, stop: asyncio.Event) -> None:
        """Work until `stop`. Two tasks share the lock object, and a thread competes with them."""
        async with asyncio.TaskGroup() as group:
            leading = group.create_task(self._election.lead(self._lead))
            for request in (self._hold, self._hold, self._put, self._get, self._claim, self._run_job):
                group.create_task(self._repeat(request, stop))
            for work in (self._hang, self._extend):
                group.create_task(self._hold_limited(work, stop))
            while not stop.is_set():
                await asyncio.to_thread(self._hold_blocking, blocking, next(self._orders))
            leading.cancel()

    async def _repeat(self, request: Callable[[str], Coroutine[Any, Any, None]], stop: asyncio.Event) -> None:
        while not stop.is_set():
            task = asyncio.create_task(request(next(self._orders)))
            await asyncio.wait([task], timeout=self._random.random() * self._random.choice(LIMITS_S))
            while task.cancel():  # again and again, as anyio does
                await asyncio.wait([task], timeout=0.001)
            with suppress(asyncio.CancelledError, *_EXPECTED):
                task.result()
            await self._work()

    async def _work(self) -> None:
        await asyncio.sleep(self._random.uniform(0, WORK_S_MAX))

    async def _lead(self) -> None:
        while True:
            await self._step("election", self._election, next(self._orders))

    async def _hold(self, order: str) -> None:
        async with self._lock:
            await self._step("lock", self._lock, order)

    async def _hold_limited(self, work: Callable[[Lock], Coroutine[Any, Any, None]], stop: asyncio.Event) -> None:
        """This is never cancelled, because an early release would end a belief that is already noted."""
        while not stop.is_set():
            with suppress(*_EXPECTED):
                async with Lock(self._kv, "limited", ttl_s=TTL_S, max_hold_s=MAX_HOLD_S) as lock:
                    await work(lock)
            await self._work()

    async def _hang(self, lock: Lock) -> None:
        """Rely on `left_s`, hang past the limit, and then write as if nothing had happened."""
        from_s = boot_s()
        for _ in range(2):
            now_s = boot_s()
            if left_s := lock.left_s:
                note(f"hung/{lock.token}", f"{from_s}:{now_s + left_s}")
            await asyncio.sleep(MAX_HOLD_S)
        await self._step("limited", lock, next(self._orders))

    async def _extend(self, lock: Lock) -> None:
        """Write, and then keep the lock beyond its limit by showing progress."""
        from_s = boot_s()
        await self._step("limited", lock, next(self._orders))
        while (now_s := boot_s()) < from_s + 2 * MAX_HOLD_S:
            lock.extend()
            note(f"extended/{lock.token}", f"{from_s}:{now_s}")
            await self._work()

    async def _step(self, name: str, holder: Lock | Election, order: str) -> None:
        """Read a count and write the next one. Only the guard keeps two holders from writing the same."""
        guard, token = holder.guard, holder.token
        before = (await self._kv.get(f"count/{name}")).value
        await self._work()
        with _writing(order):
            await self._kv.guarded(guard).put_many(_step(name, before, token, order))

    def _hold_blocking(self, kv: sync.Store, order: str) -> None:
        with suppress(*_EXPECTED), sync.Lock(kv, "lock", ttl_s=TTL_S, timeout_s=CALL_TIMEOUT_S) as lock:
            before = kv.get("count/lock").value
            with _writing(order):
                kv.guarded(lock.guard).put_many(_step("lock", before, lock.token, order))

    async def _run_job(self, _: str) -> None:
        """Store the token of each run under its period. Once a run has finished, no other may store one there."""
        job, period, token = self._periodic, "", 0

        async def work() -> None:
            nonlocal period, token
            period, token = f"period/{job.due.timestamp()}", job.token
            await self._work()
            await self._kv.guarded(job.guard).put(period, str(token))

        if await job.run(work):
            note(period, str(token))

    async def _put(self, order: str) -> None:
        name, queue = self._random.choice((("jobs", self._jobs), ("claims", self._claims)))
        with _writing(f"{order}-{name}"):
            await queue.put(f"{order}-{name}")

    async def _get(self, order: str) -> None:
        note(order, "getting")
        try:
            with suppress(*_REFUSED):
                note((await self._jobs.get(CALL_TIMEOUT_S)).decode(), "got")
        except asyncio.CancelledError:
            self.cancelled_gets.append(order)
            raise
        note(order, "no")

    async def _claim(self, _: str) -> None:
        claim = self._claims.claim(CALL_TIMEOUT_S)
        async with claim as item:
            await self._work()
            await claim.finish([ops.put(b"done/" + item.value, "")])


def note(order: str, state: str) -> None:
    """Append a line to stdout, with one system call."""
    os.write(sys.stdout.fileno(), f"{order} {state}\n".encode())


def _step(name: str, before: bytes | None, token: int, order: str) -> dict[str, str]:
    number = int(before or 0) + 1
    return {f"count/{name}": str(number), f"done/{order}": f"{name} {number} {token}"}


@contextmanager
def _writing(order: str) -> Iterator[None]:
    note(order, "maybe")
    try:
        yield
    except _REFUSED:
        note(order, "no")
        raise
    note(order, "yes")


async def main(endpoints: str, name: str, blocking: sync.Store) -> None:
    """Work, stop and close when stdin says so."""
    stop, loop = asyncio.Event(), asyncio.get_running_loop()

    def on_stdin() -> None:
        loop.remove_reader(sys.stdin)
        stop.set()

    async with paxoskv.connect(endpoints, timeout_s=CONNECT_TIMEOUT_S) as kv:
        loop.add_reader(sys.stdin, on_stdin)
        worker = Worker(kv.with_timeout(CALL_TIMEOUT_S).scoped(PREFIX), name)
        await worker.run(blocking.with_timeout(CALL_TIMEOUT_S).scoped(PREFIX), stop)
        note(name, "stopped")
        await asyncio.to_thread(sys.stdin.read)
    for order in worker.cancelled_gets:
        note(order, "no")


if __name__ == "__main__":
    with sync.connect(sys.argv[1], timeout_s=CONNECT_TIMEOUT_S) as client:
        asyncio.run(main(sys.argv[1], sys.argv[2], client))
