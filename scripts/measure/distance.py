"""What long links, slow syncs and a silent leader cost, beside etcd. Less is better in every row.

The far node is cut off while clients write 50 MB, which take at least 4 s on its link. If they also overwrite those
keys, both stores usually send all 100 MB. If they write 100 MB and delete half, the near nodes are defragmented:
paxoskv then sends a checkpoint of 50 MB, while etcd sends its log of all the writes.

The burst through a follower has 5 MB, which take at least 2.5 s on its link to the leader. paxoskv gets it
from its own client, which cannot reach the leader.

If only the first leader's syncs are slow, its followers choose values without it, so a put takes far less than a sync.
"""

from __future__ import annotations

import asyncio
import os
import random
import signal
import statistics
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

import click

import paxoskv
from paxoskv.grpc.status import RpcError
from paxoskv.launcher.ports import LOOPBACK, Ports
from paxoskv.verification.testbed.links.link_faults import HEALTHY, Disturbance
from scripts.cluster import NODES, PATIENCE_S
from scripts.etcd.tools import program
from scripts.measure.distant_cluster import Command, DistantCluster, distant_cluster, etcd_command, paxoskv_command
from scripts.measure.loads import etcd_label
from scripts.measure.recovery import CALM_S
from scripts.measure.results import OURS, Table, rounded

ROUNDS = 2
SCENES = ("trips", "catch-up", "syncs", "burst", "silence")
TRIPS_MS = (2, 30, 150)
FAR = Disturbance(delay_ms=75, bytes_per_s=12_500_000)
NARROW = Disturbance(bytes_per_s=2_000_000)
BURST_PUTS = 100
WRITERS = 8
SYNC_S = 0.5
KEYS, VALUE_BYTES = 1_000, 50_000
KEPT, DELETED = b"kept/", b"deleted/"
BACKLOGS = {
    "catching up 50 MB": (KEPT,),
    "the same keys written twice": (KEPT, KEPT),
    "100 MB, of which half is deleted": (DELETED, KEPT),
}
"""The prefixes under which each row writes its keys. In the last, paxoskv trims its log, and has to copy the state."""
ATTEMPT_S = 0.1
"""etcd's client does not leave a silent node by default. It gets its best case: quick attempts at another node."""
SAME_ELECTIONS = {
    OURS: ("--heartbeat-s=0.05", "--election-timeout-s=0.4", "--election-jitter-s=0.4"),
    "etcd": ("--heartbeat-interval=50", "--election-timeout=400"),
}
"""The flags for the scene `silence`. etcd always adds up to one more timeout at random, so paxoskv adds as much."""

Rows = AsyncIterator[tuple[str, float]]
Scene = Callable[[DistantCluster], Rows]
Call = Callable[[], Awaitable[object]]


def require_programs() -> None:
    """Raises: Missing."""
    program("strace", "strace")


def measure(parent: Path, rounds: int, etcd: str | None, scenes: Collection[str] = SCENES) -> Table:
    """Play the scenes with a new cluster for each side and round. Raises: ClickException, also if a call fails."""
    if "syncs" in scenes:
        require_programs()
    table = Table({OURS: OURS})
    commands: dict[str, Command] = {OURS: partial(paxoskv_command, sys.executable)}
    if etcd is not None:
        table.labels["etcd"], commands["etcd"] = etcd_label(etcd), partial(etcd_command, etcd)

    def record(side: str, row: str, value: float) -> None:
        click.echo(f"{side}: {row}: {rounded(value)}", err=True)
        table.rows.setdefault(row, {}).setdefault(side, []).append({"value": float(f"{value:.5g}")})

    async def play(side: str, plays: Sequence[Scene], flags: Sequence[str] = ()) -> None:
        async with distant_cluster(parent, commands[side], flags) as made:
            for scene in plays:
                async with asyncio.timeout(3 * PATIENCE_S):
                    async for row, value in scene(made):
                        record(side, row, value)
                made.links.shape(NODES, HEALTHY)

    with_defaults: dict[str, Scene] = {"trips": _trips, "catch-up": _catch_up, "syncs": _syncs}
    for side in [*commands] * rounds:
        try:
            if plays := [scene for name, scene in with_defaults.items() if name in scenes]:
                asyncio.run(play(side, plays))
            if "burst" in scenes:
                with _hidden_leader(side) as flags:
                    asyncio.run(play(side, [partial(_burst, uses_own_client=side == OURS)], flags))
            if "silence" in scenes:
                asyncio.run(play(side, [partial(_silence, uses_own_client=side == OURS)], SAME_ELECTIONS[side]))
        except (RpcError, paxoskv.PaxoskvError, TimeoutError) as error:
            raise click.ClickException(f"{side} has failed in a scene: {error!r}") from None
    return table


async def _median_s(call: Call, seconds: float, callers: int = 1, pause_s_max: float = 0.0) -> float:
    """Return the median time of a call. Random pauses keep the callers from falling into step, and sharing batches."""
    times_s, end_s = [], time.monotonic() + seconds

    async def repeat() -> None:
        while time.monotonic() < end_s:
            await asyncio.sleep(random.uniform(0, pause_s_max))
            began_s = time.monotonic()
            await call()
            times_s.append(time.monotonic() - began_s)

    await asyncio.gather(*(repeat() for _ in range(callers)))
    return statistics.median(times_s)


async def _trips(made: DistantCluster) -> Rows:
    for trip_ms in TRIPS_MS:
        made.links.shape(NODES, Disturbance(delay_ms=trip_ms / 2))
        leader, *_ = await made.roles()
        trip_s, put, get = trip_ms / 1000, partial(made.put, leader), partial(made.get, leader)
        for name, call, callers in (("put", put, 1), (f"put, {WRITERS} writers", put, WRITERS), ("get", get, 1)):
            median_s = await _median_s(call, 1 + 10 * trip_s, callers, 2 * trip_s)
            yield f"{trip_ms} ms apart: {name}, round trips", median_s / trip_s
    leader, _, far = await made.roles()
    made.links.shape([far], FAR)
    trip_s = 2 * FAR.delay_ms / 1000
    yield "one far node: put at the leader, ms", 1000 * await _median_s(partial(made.put, leader), 1)
    yield "one far node: put at that node, round trips", await _median_s(partial(made.put, far), 2) / trip_s


async def _catch_up(made: DistantCluster) -> Rows:
    """The time runs from the return of the link, so it includes reconnecting."""

    async def write(leader: int, keys: Iterator[bytes]) -> None:
        for key in keys:
            await made.put(leader, key, os.urandom(VALUE_BYTES))

    for row, prefixes in BACKLOGS.items():
        leader, near, far = await made.roles()
        made.links.shape([far], Disturbance(refuse=True))
        keys, last_key = (b"%b%d" % (prefix, number) for prefix in prefixes for number in range(KEYS)), row.encode()
        await asyncio.gather(*(write(leader, keys) for _ in range(WRITERS)))
        if DELETED in prefixes:
            await made.purge([leader, near], DELETED)
        await made.put(leader, last_key)
        await asyncio.sleep(CALM_S)
        made.links.shape([far], FAR)
        began_s, has_key = time.monotonic(), False
        while not has_key:
            await asyncio.sleep(0.02)
            with suppress(RpcError):  # A node refuses reads while it loads a state.
                has_key = await made.get(far, last_key, is_stale=True)
        yield f"one far node: {row}, s", time.monotonic() - began_s


async def _syncs(made: DistantCluster) -> Rows:
    for title, count in (("slow syncs everywhere", len(NODES)), ("slow syncs at the first leader", 1)):
        await asyncio.sleep(CALM_S)
        nodes = await made.roles()
        with made.slow_syncs(nodes[:count], SYNC_S):
            await _median_s(partial(made.put, nodes[0]), CALM_S)  # The cluster may choose another leader.
            leader, *_ = await made.roles()
            put, get = partial(made.put, leader), partial(made.get, leader)
            put_s, get_s = await asyncio.gather(_median_s(put, 5), _median_s(get, 5, pause_s_max=SYNC_S))
        yield f"{title}: put, syncs", put_s / SYNC_S
        yield f"{title}: get beside the puts, ms", 1000 * get_s


@contextmanager
def _hidden_leader(side: str) -> Iterator[list[str]]:
    """Yield the flags with which nodes advertise a closed port, as behind NAT. etcd's clients never seek the leader."""
    reserved = Ports()
    try:
        yield [f"--advertise-client={LOOPBACK}:{reserved.take()}"] if side == OURS else []
    finally:
        reserved.release()


async def _burst(made: DistantCluster, uses_own_client: bool) -> Rows:
    await asyncio.sleep(CALM_S)
    _, follower, _ = await made.roles()
    values = [os.urandom(VALUE_BYTES) for _ in range(BURST_PUTS)]
    async with AsyncExitStack() as stack:
        put: Callable[[bytes, bytes], Awaitable[object]] = partial(made.put, follower)
        if uses_own_client:
            endpoint = f"{LOOPBACK}:{made.ports[follower].client}"
            put = (await stack.enter_async_context(paxoskv.connect(endpoint, timeout_s=PATIENCE_S))).put
        await put(b"key", b"value")
        made.links.shape(NODES, NARROW)
        began_s = time.monotonic()
        await asyncio.gather(*(put(b"burst/%d" % at, value) for at, value in enumerate(values)))
        took_s = time.monotonic() - began_s
    yield f"links of 2 MB/s: {BURST_PUTS} puts of 50 kB at once through a follower, s", took_s


async def _silence(made: DistantCluster, uses_own_client: bool) -> Rows:
    await asyncio.sleep(CALM_S)
    leader, other, _ = await made.roles()

    async def keep_trying() -> None:
        while True:
            with suppress(RpcError, TimeoutError):
                return await asyncio.wait_for(made.put(other), ATTEMPT_S)

    async with AsyncExitStack() as stack:
        put: Call = keep_trying
        if uses_own_client:
            endpoints = [f"{LOOPBACK}:{ports.client}" for ports in made.ports.values()]
            put = partial((await stack.enter_async_context(paxoskv.connect(endpoints))).put, "key", "value")
        await put()
        began_s = time.monotonic()
        os.kill(made.links.pids[leader], signal.SIGSTOP)
        stack.callback(os.kill, made.links.pids[leader], signal.SIGCONT)
        await put()
        gap_s = time.monotonic() - began_s
    yield "from a pause of the leader to the next write, s", gap_s
