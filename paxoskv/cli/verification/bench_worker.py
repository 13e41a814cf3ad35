"""One load process of `paxoskv bench`. It runs watchers, or closed-loop clients that share connections.

It reads a job as one line of JSON on stdin, and answers `"ready"` when all clients are connected. The next line holds
the start time, on the machine's monotonic clock. The process prints its results as one more line. It exits at the end
of its input.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import asdict, dataclass, field
from random import Random
from typing import Any

from paxoskv.aio import Client, Watch, connect
from paxoskv.cli.common.async_runner import run_fast
from paxoskv.cli.verification.bench_operations import OPERATIONS, PREFIX, STAMP_BYTES, Keys, written_ns
from paxoskv.client_config.access import Access
from paxoskv.errors import PaxoskvError
from paxoskv.internal.gc_tuning import collect_seldom
from paxoskv.internal.histogram import Histogram


@dataclass(slots=True)
class WorkerResults:
    """The results of one process. errors: counts by kind. ended_s: when the last operation ended."""

    histogram: Histogram = field(default_factory=Histogram)
    errors: Counter[str] = field(default_factory=Counter)
    ended_s: float = 0.0

    def document(self) -> dict[str, Any]:
        """Return the results for the parent."""
        return {
            "counts": self.histogram.counts,
            "max_ns": self.histogram.max_ns,
            "errors": self.errors,
            "ended_s": self.ended_s,
        }


WATCH_KINDS = ("watch", "watch one")
"""Either every watcher gets all changes, or each gets those of its own key."""

GRACE_S = 0.2
"""What was written before the end may still arrive after it."""


async def run_watchers(
    kind: str,
    clients: Sequence[Client],
    keys: Keys,
    keep_step: Callable[[], Awaitable[float]],
    seconds: float,
    tally: WorkerResults,
) -> None:
    """Start a watch on each of `clients`, and count their events while the load runs.

    keep_step: reports that all watches are ready, and returns the start time on the monotonic clock.
    """
    async with AsyncExitStack() as stack:
        watches = [_watch(kind, kv, keys.key(number)) for number, kv in enumerate(clients)]
        await asyncio.gather(*(stack.enter_async_context(watch) for watch in watches))
        start_s = await keep_step()
        tally.ended_s = start_s + seconds
        with suppress(TimeoutError):
            async with asyncio.timeout(tally.ended_s + GRACE_S - time.monotonic()):
                await asyncio.gather(*(_count(watch, start_s, seconds, tally) for watch in watches))


def _watch(kind: str, kv: Client, key: bytes) -> Watch:
    return kv.watch(key=key) if kind == "watch one" else kv.watch(PREFIX)


async def _count(watch: Watch, start_s: float, seconds: float, tally: WorkerResults) -> None:
    """Count the events of one watch until it is cancelled or fails."""
    start_ns = round(start_s * 1e9)
    end_ns = start_ns + round(seconds * 1e9)
    try:
        async for batch in watch.batches():
            now_ns = time.monotonic_ns()
            if start_ns <= now_ns < end_ns:
                for event in batch.events:
                    value = event.value
                    if value is not None and len(value) >= STAMP_BYTES:
                        tally.histogram.record(max(0, now_ns - written_ns(value)))
    except PaxoskvError as error:
        tally.errors[type(error).__name__] += 1


CONNECTING_MAX = 50
"""Connections being made at a time."""

PAUSE_AFTER_ERROR_S = 0.01


@dataclass(frozen=True, slots=True)
class Job:
    """The job of one load process. seconds: the measured time, which follows warmup_s.

    op: one of `OPERATIONS` or `WATCH_KINDS`. connections: client objects, shared by tasks; at most as many as clients.
    access: the fields of `Access`.
    """

    endpoints: str
    op: str
    clients: int
    connections: int
    seconds: float
    warmup_s: float
    value_bytes: int
    keys: int
    timeout_s: float
    seed: int
    access: Sequence[Any] = ()

    def client(self) -> Client:
        """Return a client that is not connected yet."""
        return connect(self.endpoints, timeout_s=self.timeout_s, **Access(*self.access).arguments())


async def run_client(job: Job, number: int, kv: Client, start_s: float, tally: WorkerResults) -> None:
    """Wait for the start, then do one operation after the other until the time is over."""
    make = OPERATIONS[job.op]
    operation = make(kv, Keys(job.keys), Random(f"{job.seed}/{number}"), job.value_bytes)
    start_ns = round(start_s * 1e9)
    await asyncio.sleep((start_ns - time.monotonic_ns()) / 1e9 - job.warmup_s)
    await _loop(operation, start_ns, start_ns + round(job.seconds * 1e9), tally)


async def _loop(operation: Callable[[], Awaitable[Any]], start_ns: int, end_ns: int, tally: WorkerResults) -> None:
    """Repeat `operation` until `end_ns`. The latency of a failed one counts in the maximum alone.

    A process measures at least one. After a pause it would otherwise report that the cluster served nothing. That
    may be one from the warm-up that outlasts the measured time, because a later one would hide the gap.
    """
    began_ns = time.monotonic_ns()
    while began_ns < end_ns or not tally.ended_s:
        error = None
        try:
            await operation()
        except PaxoskvError as caught:
            error = type(caught).__name__
        now_ns = time.monotonic_ns()
        if began_ns >= start_ns or (now_ns >= end_ns and not tally.ended_s):
            if error is None:
                tally.histogram.record(now_ns - began_ns)
            else:
                tally.errors[error] += 1
                tally.histogram.merge({}, now_ns - began_ns)
            tally.ended_s = now_ns / 1e9
        if error is not None:
            await asyncio.sleep(PAUSE_AFTER_ERROR_S)
            now_ns = time.monotonic_ns()
        began_ns = now_ns


async def run_job(job: Job) -> WorkerResults:
    """Run all clients of `job`, in step with the parent. Raises: PaxoskvError if a client cannot connect."""
    tally = WorkerResults()
    async with AsyncExitStack() as stack:
        connections = await _connect(job, stack)
        if job.op in WATCH_KINDS:
            watches = [connections[number % job.connections] for number in range(job.clients)]
            await run_watchers(job.op, watches, Keys(job.keys), _keep_step, job.seconds, tally)
            return tally
        start_s = await _keep_step()
        async with asyncio.TaskGroup() as group:
            for number in range(job.clients):
                kv = connections[number % job.connections]
                group.create_task(run_client(job, number, kv, start_s, tally))
    return tally


async def _connect(job: Job, stack: AsyncExitStack) -> list[Client]:
    """Make all connections, some at a time, so that no listen queue overflows. Raises: PaxoskvError."""
    connections: list[Client] = []
    while len(connections) < job.connections:
        some = [job.client() for _ in range(CONNECTING_MAX)]
        some = some[: job.connections - len(connections)]
        connections += await asyncio.gather(*(stack.enter_async_context(kv) for kv in some))
    return connections


async def _keep_step() -> float:
    """Report to the parent that all clients are connected, and return the start time that it sends."""
    _say("ready")
    line = await asyncio.to_thread(sys.stdin.readline)
    if not line:
        raise EOFError("the parent of this load process is gone")
    asyncio.get_running_loop().add_reader(sys.stdin.fileno(), os._exit, 1)  # readable only when the parent has exited
    return float(json.loads(line))


def _say(document: Any) -> None:
    sys.stdout.write(json.dumps(document) + "\n")
    sys.stdout.flush()


def main() -> None:
    """Run the job on stdin. Print the results, or an error of the cluster, as a document."""
    collect_seldom()
    job = Job(**json.loads(sys.stdin.readline()))
    try:
        _say(run_fast(run_job(job)).document())
    except PaxoskvError as error:
        _say({"error": str(error), "kind": type(error).__name__})


def job_line(job: Job) -> bytes:
    """Return the line that gives `job` to a process."""
    return json.dumps(asdict(job)).encode() + b"\n"


if __name__ == "__main__":
    main()
