"""Leadership moves round and round under the load of real clients, and nobody notices (P37, R7)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import paxoskv
from paxoskv import Consistency
from tests.cluster.clusters import Cluster
from tests.cluster.leadership import make_leader
from tests.support import PortLease


@asynccontextmanager
async def users(cluster: Cluster) -> AsyncIterator[Callable[[int], Awaitable[None]]]:
    """Clients that write, read and watch, and for which every error is one too many.

    Gives a function that waits for so many more writes. At the end everything must have happened once.
    """
    stop, wrote, written = asyncio.Event(), asyncio.Condition(), 0

    async def write(kv: paxoskv.Client) -> None:
        nonlocal written
        while not stop.is_set():
            written += 1
            number = written
            assert (await kv.incr(b"counter")).value <= written
            assert (await kv.put(b"w/%d" % number, b"x", if_absent=True)).written, "somebody else wrote it"
            async with wrote:
                wrote.notify_all()

    async def read(kv: paxoskv.Client, consistency: Consistency) -> None:
        least = 0
        while not stop.is_set():
            found = int((await kv.get(b"counter", consistency=consistency)).value or 0)
            assert found >= least, f"read {found} after {least}"
            least = found

    async def more(count: int) -> None:
        goal = written + count
        async with wrote, asyncio.timeout(60):
            await wrote.wait_for(lambda: written >= goal or any(task.done() for task in tasks))

    async with cluster.connect() as kv, cluster.connect() as other, kv.watch("w/") as watch:
        tasks = [
            asyncio.create_task(work)
            for work in (write(kv), write(kv), write(other), read(kv, "lease"), read(other, "linearizable"))
        ]
        try:
            yield more
        finally:
            stop.set()
            await asyncio.gather(*tasks)
        seen = [(await watch.next(60.0)).key for _ in range(written)]
        assert sorted(seen) == sorted(b"w/%d" % number for number in range(1, written + 1))
        assert (await kv.get(b"counter")).value == b"%d" % written


async def test_leadership_goes_round_under_load(tmp_path: Path, ports: PortLease) -> None:
    """No client sees an error, and every write happens once; also when the leader is stopped."""
    async with (
        Cluster(tmp_path, ports, flags=["--lease-reads"]) as cluster,
        users(cluster) as more,
        cluster.connect() as operator,
    ):
        for successor in (1, 2, 3, 2, 1):
            await more(30)
            await make_leader(operator, successor)
        await more(30)
        leader = await cluster.leader()  # node 1, unless a pause of the machine has caused another election
        assert await leader.stop() == 0
        assert "handing over" in leader.said().partition("shutting down")[2]
        await more(30)
