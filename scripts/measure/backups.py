"""What a backup costs: how much it delays puts and locks, and how long it takes.

Puts and locks beside a backup are compared with those beside a `range` of the same keys. Both commands ask the leader,
which is the worst case, because a backup would prefer a follower.
"""

import asyncio
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path
from typing import NamedTuple

import click

import paxoskv
from paxoskv.launcher.nodes import try_status
from paxoskv.launcher.process import THIS
from paxoskv.node.state.checkpointer import IDLE_S
from scripts.cluster import NODES, PATIENCE_S, cluster, paxoskv as run_paxoskv, wait_for
from scripts.measure import width
from scripts.measure.bad_links import CLIENT_PORT, MEDIAN, PEER_PORT, TAIL, VALUE_BYTES, require_hosts
from scripts.measure.distant_cluster import running
from scripts.measure.hosts import Hosts, Weather, address_of, hosts
from scripts.measure.meters import settle
from scripts.measure.results import OURS, Table, rounded, shortened
from scripts.measure.width_load import pairs

ROUNDS = 3
LARGE_VALUE_BYTES = 5_000
SECONDS = 8.0
CALLS_PER_S = 50
"""The puts that begin in a second, and as many locks. They do not wait for each other, so a stall delays many."""
FLOWING_BYTES = 100_000
"""The data of a command has begun to flow once its host has received this much."""

NODES_HOST, FAR_HOST = 1, 2
RANGE = "range"


class Link(NamedTuple):
    """The way from the commands, the puts and the locks to the nodes. host: where these clients run."""

    host: int
    weather: Weather


LINKS = {
    "loopback": Link(NODES_HOST, Weather()),
    "20 Mbit/s at 2 ms": Link(FAR_HOST, Weather(0.002, bytes_per_s=2_500_000, queue_s=0.5)),
    "20 Mbit/s at 60 ms": Link(FAR_HOST, Weather(0.06, bytes_per_s=2_500_000, queue_s=0.5)),
}


def measure_delays(parent: Path, rounds: int, keys: int, seconds: float, links: tuple[str, ...]) -> Table:
    """Return the times of puts and locks beside a backup, and beside a `range`. Raises: ClickException.

    seconds: of a turn on a narrow link. A turn on loopback lasts as long as its command.
    """
    require_hosts()
    title = f"beside a backup of {keys * LARGE_VALUE_BYTES / 1e6:,.0f} MB"
    table = Table({OURS: OURS, RANGE: "beside a `range`"}, title=title)
    with tempfile.TemporaryDirectory(prefix=".cluster-", dir=parent) as folder, hosts() as made:
        commands = {OURS: ("backup", f"{folder}/saved.db"), RANGE: ("range", "big/")}
        with _filled(made, Path(folder), keys) as (leader, pids):
            for name in links:
                made.set_weather(LINKS[name].weather)
                for side in _turns(list(commands), rounds):
                    settle(pids)
                    with made.on(LINKS[name].host):
                        figures = _turn(leader, commands[side], seconds if LINKS[name].host == FAR_HOST else None)
                    Path(folder, "saved.db").unlink(missing_ok=True)
                    told = "; ".join(f"{row}: {rounded(value)}" for row, value in figures.items())
                    click.echo(f"{commands[side][0]}: {name}: {told}", err=True)
                    for row, value in figures.items():
                        _record(table, f"{name}: {row}", side, value)
    return table


def measure_duration(parent: Path, rounds: int, beside: str | None) -> Table:
    """Return the time of the command `backup` for many small keys. beside: the Python of another build."""
    builds = {OURS: THIS, **({"beside": (beside, "-P", "-m", "paxoskv")} if beside else {})}
    table = Table({OURS: OURS, **({"beside": "the other build"} if beside else {})}, title=f"{width.KEYS:,} keys, ms")
    with ExitStack() as stack:
        clusters = {side: stack.enter_context(cluster(parent, build=build)) for side, build in builds.items()}
        for made in clusters.values():
            asyncio.run(_put_all(made.endpoints, pairs("big", width.KEYS)))
        pids = [made.pid(node) for made in clusters.values() for node in NODES]
        for side in _turns(list(builds), rounds):
            made = clusters[side]
            settle(pids)
            file, began_s = made.directory / "saved.db", time.perf_counter()
            run_paxoskv("backup", str(file), f"--endpoints={made.endpoints}", build=made.build)
            _record(table, "`backup`", side, 1000 * (time.perf_counter() - began_s))
            file.unlink()
    return table


def _turns(sides: list[str], rounds: int) -> Iterator[str]:
    """Yield the sides of each round. They take turns at going first."""
    for number in range(rounds):
        yield from reversed(sides) if number % 2 else sides


def _record(table: Table, row: str, side: str, value: float) -> None:
    table.rows.setdefault(row, {}).setdefault(side, []).append(shortened({"value": value}))


@contextmanager
def _filled(made: Hosts, folder: Path, keys: int) -> Iterator[tuple[str, list[int]]]:
    """Run three nodes with large values on one host. Yield the leader's endpoint, and the processes."""
    address = address_of(NODES_HOST)
    endpoints = {node: f"{address}:{CLIENT_PORT + node}" for node in NODES}
    members = ",".join(f"{node}={address}:{PEER_PORT + node}" for node in NODES)

    def leader() -> str | None:
        status = asyncio.run(try_status(endpoints[NODES[0]]))
        return endpoints.get(status["leader"]) if status else None

    with ExitStack() as stack, made.on(NODES_HOST):
        log, pids = stack.enter_context((folder / "log").open("a")), []
        for node, endpoint in endpoints.items():
            command = [sys.executable, "-P", "-m", "paxoskv", "node", "--bootstrap", "--insecure", f"--node={node}"]
            command += [f"--listen-client={endpoint}", f"--dir={folder / str(node)}", f"--cluster={members}"]
            pids.append(stack.enter_context(running(command, log.fileno())).pid)
        values = ((b"big/%07d" % number, random.randbytes(LARGE_VALUE_BYTES // 2).hex()) for number in range(keys))
        asyncio.run(_put_all(wait_for("a leader", leader), values))
        time.sleep(IDLE_S)  # An idle node then writes a checkpoint, which must not count for the first turn.
        yield wait_for("a leader", leader), pids


async def _put_all(endpoints: str, entries: Iterator[tuple[bytes, bytes | str]]) -> None:
    async with paxoskv.connect(endpoints, timeout_s=PATIENCE_S) as kv:
        await kv.put_all(entries)


def _turn(leader: str, arguments: tuple[str, ...], seconds: float | None) -> dict[str, float]:
    """Time puts and locks beside a command, until it ends or for some seconds after its data has begun to flow."""
    command = [*THIS, *arguments, f"--endpoints={leader}", f"--timeout={PATIENCE_S}"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            end_s = float("inf")
            if seconds is not None:  # The link is idle while the node copies its state, which would flatter a backup.
                flowing_bytes = _received_bytes() + FLOWING_BYTES
                wait_for("the data of a command", lambda: _received_bytes() > flowing_bytes, pause_s=0.02)
                end_s = time.monotonic() + seconds
            figures = asyncio.run(_load(leader, lambda: process.poll() is None and time.monotonic() < end_s))
            if process.returncode:
                raise click.ClickException(f"{' '.join(command)} ended with {process.returncode}")
            return figures
        finally:
            process.terminate()


def _received_bytes() -> int:
    """Return what the host of this thread has received from the other hosts."""
    return int(Path("/proc/thread-self/net/dev").read_text().split("wire:")[1].split()[0])


async def _load(leader: str, goes_on: Callable[[], bool]) -> dict[str, float]:
    """Begin puts and locks at random times, and return their milliseconds. A lock is acquired and released."""
    names = (f"locks/{number}" for number in count())

    async def lock() -> None:
        async with paxoskv.Lock(kv, next(names)):
            pass

    async def timed(call: Callable[[], Awaitable[object]]) -> float:
        began_s = time.perf_counter()
        await call()
        return 1000 * (time.perf_counter() - began_s)

    async def repeat(call: Callable[[], Awaitable[object]]) -> list[float]:
        await call()  # The first call also opens a session.
        calls = [asyncio.create_task(timed(call))]
        while goes_on():
            await asyncio.sleep(random.expovariate(CALLS_PER_S))
            calls.append(asyncio.create_task(timed(call)))
        return sorted(await asyncio.gather(*calls))

    async with paxoskv.connect(leader, timeout_s=PATIENCE_S) as kv:
        puts_ms, locks_ms = await asyncio.gather(repeat(lambda: kv.put("key", bytes(VALUE_BYTES))), repeat(lock))
    return {
        MEDIAN: puts_ms[len(puts_ms) // 2],
        TAIL: puts_ms[len(puts_ms) * 99 // 100],
        "median of a lock, ms": locks_ms[len(locks_ms) // 2],
        "99th percentile of a lock, ms": locks_ms[len(locks_ms) * 99 // 100],
    }
