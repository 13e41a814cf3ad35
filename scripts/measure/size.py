"""What a large state costs a cluster. The same program loads paxoskv and etcd, through etcd's API."""

from __future__ import annotations

import asyncio
import os
import random
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import pairwise
from pathlib import Path

import click
import uvloop

from paxoskv.etcd import messages as m, methods
from paxoskv.etcd.client import call
from paxoskv.etcd.methods import Method
from paxoskv.grpc.client import Channel, connect
from paxoskv.grpc.protobuf import Message
from paxoskv.launcher.process import THIS
from paxoskv.node.state.checkpointer import IDLE_S
from scripts.cluster import NODES, Cluster, cluster, http_endpoint, wait_for
from scripts.etcd import servers
from scripts.etcd.tools import program
from scripts.measure.etcd_flags import ETCD_FLAGS
from scripts.measure.loads import etcd_label
from scripts.measure.meters import core_share, idle_share, processor_s, resident_mb
from scripts.measure.results import OURS, Table

KEYS = 200_000
VALUE_BYTES = 5_000
ROUNDS = 3
ROUND_SHARE = 5
"""A fifth of the keys is overwritten before each failure, so three rounds span the time between two checkpoints."""
WRITERS = 16
TXN_PUTS = 100
PREFIX, PREFIX_END = b"data/", b"data0"

PATIENCE_S = 1_800.0
QUIET_S = 1.0
QUIET_SHARE = 0.04
"""A node has finished its work when, during QUIET_S, it uses less than this share of a core more than at first."""

SENTENCES = {
    "longest pause of overwrites, s": "writes to {data} pause for up to {times} times as long as with etcd",
    "peak disk under overwrites, MB": "a node with {data} needs {times} times etcd's disk space",
    "peak memory under overwrites, MB": "a node with {data} needs {times} times etcd's memory",
    "restart, CPU seconds": "restarting a node with {data} takes {times} times etcd's CPU time",
    "joining as a replacement, CPU seconds": "adding a node with {data} takes {times} times etcd's CPU time",
    "backup, CPU seconds": "a backup of {data} takes {times} times etcd's CPU time",
    "further memory to list all keys, MB": "listing {data} takes {times} times etcd's memory",
    "disk after deleting all and defragmenting, MB": "an emptied node keeps {times} times etcd's disk space",
}
"""How the README quotes each row, if that is the weakest result."""


class Run:
    """A cluster that is filled and then goes through all steps. figures: what they measured, by the name of the row.

    The steps that need a follower use `_node`.
    """

    def __init__(self, made: Cluster | servers.Etcd, keys: int) -> None:
        self.figures: defaultdict[str, list[float]] = defaultdict(list)
        self._made, self._keys = made, keys
        self._data_mb = keys * VALUE_BYTES / 1e6
        self._nodes = list(NODES)
        self._node = next(node for node in NODES if self._endpoint(node) != self._leader())
        self._quiet_share = idle_share([made.pid(node) for node in NODES]) / len(NODES) + QUIET_SHARE

    def measure(self, rounds: int) -> dict[str, list[float]]:
        """Take all steps in turn. rounds: how often a follower is restarted, and how often one is replaced."""
        self._write(self._keys)
        failures = [self._restart] * rounds + [self._replace] * rounds
        for step in (self._overwrite, *failures, self._back_up, self._read_all, self._delete_all):
            if step == self._back_up:
                time.sleep(IDLE_S + QUIET_S)  # The checkpoint of an idle node must not count for the backup.
            if step not in failures:
                self._settle(*self._nodes)
            click.echo(f"{self._data_mb:,g} MB: {step.__doc__}", err=True)
            step()
        return self.figures

    def _record(self, name: str, value: float) -> None:
        self.figures[name].append(value)
        click.echo(f"  {name}: {value:.3g}", err=True)  # A large run takes long, and may be interrupted.

    def _overwrite(self) -> None:
        """Overwrite every key twice."""
        pause_s, disk_mb = self._write(2 * self._keys, is_measured=True)
        self._record("longest pause of overwrites, s", pause_s)
        self._record("peak disk under overwrites, MB", disk_mb)
        self._record("peak memory under overwrites, MB", max(map(self._peak_mb, self._nodes)))

    def _back_up(self) -> None:
        """Take a backup from a follower."""
        made, before_s = self._made, self._processor_s()
        file = made.directory / "backup.db"
        if isinstance(made, Cluster):
            _run(*made.build, "backup", str(file), f"--endpoints=127.0.0.1:{made.base_port + self._node}")
        else:
            _run(*self._etcdctl(), "snapshot", "save", str(file))
        self._record("backup, CPU seconds", self._processor_s() - before_s)
        file.unlink()

    def _restart(self) -> None:
        """Kill a follower right after writes, and restart it."""
        self._write(self._keys // ROUND_SHARE, is_measured=True)
        self._made.stop(self._node)
        self._made.start(self._node)
        self._await_catch_up()
        self._record("restart, CPU seconds", self._processor_s())

    def _replace(self) -> None:
        """Replace a follower right after writes."""
        self._write(self._keys // ROUND_SHARE, is_measured=True)
        made, old = self._made, self._node
        self._node = made.verb("replace", str(old))["node"] if isinstance(made, Cluster) else made.replace(old)
        self._nodes[self._nodes.index(old)] = self._node
        self._await_catch_up()
        self._record("joining as a replacement, CPU seconds", self._processor_s())

    def _read_all(self) -> None:
        """Read all keys from a follower."""
        # This lets the peak start again at the present size.
        Path(f"/proc/{self._made.pid(self._node)}/clear_refs").write_text("5")
        before_mb = self._peak_mb(self._node)
        _run(*self._etcdctl(), "get", "--prefix", PREFIX.decode())
        self._record("further memory to list all keys, MB", self._peak_mb(self._node) - before_mb)

    def _delete_all(self) -> None:
        """Delete all keys, and defragment one node."""
        leader = self._leader()
        header = _ask(leader, methods.DELETE_RANGE, m.DeleteRangeRequest(PREFIX, PREFIX_END)).header
        assert header is not None, "every response has a header"
        _ask(leader, methods.COMPACT, m.CompactionRequest(header.revision, physical=True))
        if isinstance(self._made, servers.Etcd):
            self._settle(self._node)  # each member compacts in the background
        _ask(self._endpoint(self._node), methods.DEFRAGMENT, m.Empty())
        self._record("disk after deleting all and defragmenting, MB", self._disk_mb(self._node))

    def _write(self, puts: int, is_measured: bool = False) -> tuple[float, float]:
        """Return the longest time without an acknowledgement, and the largest directory, in MB.

        Writes that are not measured come from one client, in transactions, which is several times as fast.
        """
        acknowledged_s: list[float] = []
        writers, step = (WRITERS, 1) if is_measured else (1, TXN_PUTS)
        numbers, value, tenth = iter(range(0, puts, step)), random.randbytes(VALUE_BYTES), max(1, self._keys // 10)

        async def write(channel: Channel) -> None:
            for first in numbers:
                # The factor is a prime, so each key has its turn, out of order.
                keys = {PREFIX + b"%08d" % (number * 1_000_003 % self._keys) for number in range(first, first + step)}
                batch = [m.PutRequest(key, value) for key in keys]
                txn = m.TxnRequest(success=[m.RequestOp(request_put=put) for put in batch])
                done = await (call(channel, methods.PUT, batch[0]) if is_measured else call(channel, methods.TXN, txn))
                acknowledged_s.append(time.monotonic())
                # etcd keeps all versions until a client compacts them.
                if done.header and isinstance(self._made, servers.Etcd) and (first + step) % tenth < step:
                    await call(channel, methods.COMPACT, m.CompactionRequest(done.header.revision))

        async def watch_disks(endpoint: str) -> float:
            disk_mb = 0.0
            async with await _connect(endpoint) as channel:
                writing = asyncio.gather(*(write(channel) for _ in range(writers)))
                while not writing.done():
                    disk_mb = max(disk_mb, *map(self._disk_mb, self._nodes))
                    await asyncio.wait([writing], timeout=0.1)
                await writing
            return disk_mb

        disk_mb = uvloop.run(watch_disks(self._leader()))
        return max((later - earlier for earlier, later in pairwise(acknowledged_s)), default=0.0), disk_mb

    def _await_catch_up(self) -> None:
        def revision(node: int) -> int:
            return int(servers.call(self._endpoint(node), "maintenance/status")["header"]["revision"])

        latest = max(revision(node) for node in self._nodes if node != self._node)
        wait_for(f"node {self._node} to catch up", lambda: revision(self._node) >= latest, PATIENCE_S)
        self._settle(self._node)

    def _settle(self, *nodes: int) -> None:
        pids = [self._made.pid(node) for node in nodes]

        def are_quiet() -> bool:
            return core_share(pids, QUIET_S) < self._quiet_share * len(pids)

        wait_for(f"nodes {nodes} to finish their work", are_quiet, PATIENCE_S, pause_s=0)

    def _endpoint(self, node: int) -> str:
        made = self._made
        return http_endpoint(node, made.base_port) if isinstance(made, Cluster) else made.endpoints[node]

    def _leader(self) -> str:
        return servers.leader_of([self._endpoint(node) for node in self._nodes])

    def _etcdctl(self) -> list[str]:
        endpoint = self._endpoint(self._node)
        return [program("etcdctl", "etcd-client"), f"--endpoints={endpoint}", f"--command-timeout={PATIENCE_S:g}s"]

    def _processor_s(self) -> float:
        return processor_s(self._made.pid(self._node))

    def _peak_mb(self, node: int) -> float:
        return resident_mb(self._made.pid(node), "VmHWM") * 2**20 / 1e6

    def _disk_mb(self, node: int) -> float:
        blocks = 0
        for folder, _, names in os.walk(self._made.data(node)):
            for name in names:
                with suppress(FileNotFoundError):  # checkpoints come and go
                    blocks += Path(folder, name).stat().st_blocks
        return blocks * 512 / 1e6


def planned_memory_bytes(keys: int) -> int:
    """Return the memory that docs/operations.md advises. The nodes of paxoskv are limited to it."""
    return 4 * keys * (len(PREFIX) + 8 + VALUE_BYTES + 170) + (200 << 20)


def require_programs() -> None:
    """Fail now, and not after the fill. Raises: Missing."""
    program("etcdctl", "etcd-client")
    program("prlimit", "util-linux")


def measure(parent: Path, keys: int, rounds: int, etcd: str | None) -> Table:
    """Measure a new cluster for each side. The name of a row ends with its unit."""
    require_programs()
    labels = {OURS: OURS} | ({} if etcd is None else {"etcd": etcd_label(etcd)})
    table = Table(labels, title=f"{keys * VALUE_BYTES / 1e6:,g} MB of data")
    for side in table.labels:
        with _cluster(parent, keys, None if side == OURS else etcd) as made:
            figures = Run(made, keys).measure(rounds)
        for name, values in figures.items():
            table.rows.setdefault(name, {})[side] = [{"value": round(value, 3)} for value in values]
    return table


@contextmanager
def _cluster(parent: Path, keys: int, etcd: str | None) -> Iterator[Cluster | servers.Etcd]:
    if etcd is None:
        limit = program("prlimit", "util-linux"), f"--data={planned_memory_bytes(keys)}"
        with cluster(parent, build=(*limit, *THIS)) as made:
            yield made
    else:
        flags = [*ETCD_FLAGS, f"--quota-backend-bytes={8 << 30}"]
        with servers.etcd_cluster(parent, etcd, len(NODES), flags=flags) as running:
            assert running.etcd is not None, "it is etcd"
            yield running.etcd


async def _connect(endpoint: str) -> Channel:
    host, _, port = endpoint.rpartition(":")
    return await connect(host, int(port))


def _ask[Request: Message, Response: Message](
    endpoint: str, method: Method[Request, Response], request: Request
) -> Response:
    async def ask() -> Response:
        async with await _connect(endpoint) as channel:
            return await call(channel, method, request)

    return uvloop.run(ask())


def _run(*command: str) -> None:
    """Run a command, and discard its output. Raises: ClickException."""
    done = subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        raise click.ClickException(f"{' '.join(command)} ended with {done.returncode}: {done.stderr.strip()}")
