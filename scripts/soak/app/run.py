"""Runs a FastAPI application with several workers on a real cluster, under faults, for any length of time.

No value may be lost or duplicated, and no write under a lost lock may be accepted. Nothing may be held for longer than
time limits, outages and deaths of workers explain.
"""

from __future__ import annotations

import asyncio
import os
import resource
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import aiohttp
import click

import paxoskv
from paxoskv.launcher.ports import LOOPBACK, Ports
from paxoskv.testing import cluster
from paxoskv.testing.faces import AsyncCluster
from scripts.soak.app import journal, service, verdict
from scripts.soak.app.nemesis import Nemesis
from scripts.soak.app.observer import GRACE_S, HELD_S_MAX, Observer, Troubles
from scripts.soak.app.visitors import Books, Visitor
from scripts.soak.report import MINUTE_S, Report

WORKERS = 3
VISITORS = 8
_NODE_PAUSE_S = 12.0
_WORKER_PAUSE_S = 20.0
_START_S = 60.0


class Life:
    """One run. url: the address of the application. server: the pid of uvicorn's supervisor."""

    def __init__(self, root: Path, nodes: AsyncCluster, url: str, server: int, seed: int, report: Report) -> None:
        self._root = root
        self._nodes = nodes
        self._url = url
        self._seed = seed
        self._report = report
        self._troubles = Troubles()
        self._observer = Observer(self._troubles, report.complain)
        self._nemesis = Nemesis(nodes, server, self._troubles, seed)
        self._books = Books()

    async def run(self, seconds: float, rate: float) -> None:
        """Inject faults for `seconds`, then stop and check. rate: the requests per second of all visitors together."""
        async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
            kv = await stack.enter_async_context(self._nodes.client())
            session = await stack.enter_async_context(aiohttp.ClientSession())
            beside = [
                tasks.create_task(self._observer.follow(kv, 1)),
                tasks.create_task(self._troubles.watch_outages(kv)),
                tasks.create_task(self._nemesis.note_workers(lambda one: journal.path_of(self._root, one).exists())),
                tasks.create_task(self._report.tell_each_minute(self._progress)),
            ]
            breaking = [
                tasks.create_task(self._nemesis.nodes(_NODE_PAUSE_S)),
                tasks.create_task(self._nemesis.workers(_WORKER_PAUSE_S)),
            ]
            enough = asyncio.Event()
            seeds = [f"{self._seed}-{number}" for number in range(VISITORS)]
            visitors = [Visitor(session, self._url, self._books, seed, rate / VISITORS) for seed in seeds]
            visits = [tasks.create_task(visitor.visit(enough)) for visitor in visitors]
            await asyncio.sleep(seconds)
            for task in breaking:
                task.cancel()
            await asyncio.wait(breaking)
            await self._nemesis.mended()
            enough.set()
            await asyncio.wait(visits)
            await self._judge(kv)
            for task in beside:
                task.cancel()

    def _progress(self) -> str:
        observer, outages = self._observer, self._troubles.outages
        longest_s = max((end - begin for begin, end in outages), default=0.0)
        return (
            f"requests: {_counted(self._books.answers)}; {observer.bookings} guarded writes; "
            f"{len(outages)} outages, the longest {longest_s:.1f} s; held for {observer.longest_s:.1f} s at most, "
            f"no leader for {observer.leaderless_s:.1f} s at most; "
            f"troubles: {_counted(self._nemesis.counts)}"
        )

    async def _judge(self, kv: paxoskv.Client) -> None:
        """Check that nothing is held any more while the workers still run, and that nothing is lost."""
        deadline_s = time.monotonic() + HELD_S_MAX + 2 * service.TTL_S + GRACE_S
        while True:
            leases = [lease async for lease in kv.leases()]
            if len(leases) <= WORKERS or time.monotonic() > deadline_s:  # each worker leads, or stands in line
                break
            await asyncio.sleep(0.2)
        await self._observer.reach((await kv.put("canary", "")).revision)
        for one in [*leases[WORKERS:], *self._observer.held()]:
            self._report.complain(f"still held when everybody had gone: {one}")
        left = await verdict.left_over(kv)
        taken = journal.read_all(self._root)
        for flaw in await verdict.flaws_of(kv, self._books, taken, left):
            self._report.complain(flaw)
        self._report.say(self._progress())
        self._report.say(f"{len(taken.open)} attempts to take a job had no known end; {len(taken.warnings)} warnings")


def _counted(what: Counter[str]) -> str:
    return ", ".join(f"{count} {name}" for name, count in what.most_common()) or "none"


async def live(seconds: float, rate: float, seed: int, report: Report) -> None:
    """Perform one run."""
    with tempfile.TemporaryDirectory(prefix="paxoskv-soak-") as directory:
        root = Path(directory)
        try:
            async with cluster(3) as nodes, _served(root, nodes.endpoints) as (url, server):
                await Life(root, nodes, url, server, seed, report).run(seconds, rate)
        except* (AssertionError, TimeoutError) as errors:  # a node has exited by itself, or there is no leader
            for error in errors.exceptions:
                report.complain(str(error))
    used = [resource.getrusage(who) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
    share = sum(one.ru_utime + one.ru_stime for one in used) / report.elapsed_s
    report.say(f"{share:.0%} of a core on average")


@click.command("app")
@click.option("--minutes", type=click.FloatRange(0.1), default=60, show_default=True)
@click.option("--rate", type=click.FloatRange(0.1), default=10, show_default=True, help="Requests a second.")
@click.option("--seed", type=int, default=1, show_default=True)
def app_command(minutes: float, rate: float, seed: int) -> None:
    """Locks, queues and time limits of a FastAPI application with several workers."""
    report = Report()
    asyncio.run(live(minutes * MINUTE_S, rate, seed, report))
    report.end()


@asynccontextmanager
async def _served(root: Path, endpoints: str) -> AsyncIterator[tuple[str, int]]:
    """Run the application under uvicorn. Yield its URL and the pid of the supervisor process."""
    ports = Ports()
    port = ports.take()
    with (root / "uvicorn.log").open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "uvicorn", f"{service.__name__}:app", "--workers", str(WORKERS)),
            *("--host", LOOPBACK, "--port", str(port), "--no-access-log"),
            *("--timeout-graceful-shutdown", "5", "--timeout-worker-healthcheck", "30"),
            env={**os.environ, service.ENDPOINTS: endpoints, service.DIRECTORY: str(root)},
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        await _answers(f"http://{LOOPBACK}:{port}")
        yield f"http://{LOOPBACK}:{port}", process.pid
        process.send_signal(signal.SIGTERM)
        async with asyncio.timeout(_START_S):
            await process.wait()
    finally:
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGKILL)  # its workers would outlive it
            await process.wait()
        ports.release()


async def _answers(url: str) -> None:
    """Wait until a worker serves. Raises: TimeoutError."""
    async with asyncio.timeout(_START_S), aiohttp.ClientSession() as session:
        while True:
            try:
                async with session.get(f"{url}/openapi.json"):
                    return
            except aiohttp.ClientError:
                await asyncio.sleep(0.1)
