"""Common calls on a large store, through every interface: beside etcd, where it has the same call."""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from base64 import b64encode
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import click

from paxoskv.web.entry_encoding import to_id
from scripts.cluster import NODES, cluster
from scripts.etcd.servers import Servers, etcd_cluster, servers_of
from scripts.etcd.tools import program
from scripts.measure.etcd_flags import ETCD_FLAGS
from scripts.measure.loads import etcd_label
from scripts.measure.meters import settle
from scripts.measure.results import OURS, Table
from scripts.measure.rigs import HERE, _process, _read_line
from scripts.measure.width_load import CUSTOMERS, pairs

ROUNDS = 3
KEYS = 200_000
_REPEATS = 20
"""A turn takes the median of this many short calls."""

Timed = Iterator[tuple[str, float]]
"""Rows, each with its seconds."""


def measure(parent: Path, rounds: int, keys: int, etcd: str | None, beside: str | None) -> Table:
    """Return the milliseconds of each call. Every turn has a new cluster. beside: the Python of another build."""
    labels = {OURS: OURS, **({"beside": "the other build"} if beside else {})}
    table = Table(labels | ({"etcd": etcd_label(etcd)} if etcd else {}), title=f"{keys:,} keys, ms")
    for number in range(rounds):
        for side in table.labels:
            click.echo(f"round {number + 1} of {rounds}: {table.labels[side]}", err=True)
            with ExitStack() as stack:
                folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=".width-", dir=parent)))
                python = beside if beside and side == "beside" else sys.executable
                turn = (
                    _of_etcd(stack, folder, keys, etcd)
                    if etcd and side == "etcd"
                    else _ours(stack, folder, keys, python)
                )
                for row, took_s in turn:
                    table.rows.setdefault(row, {}).setdefault(side, []).append({"value": round(1000 * took_s, 2)})
    return table


class _Turn:
    """Times calls on a cluster. command: the beginning of a command line for it."""

    def __init__(self, servers: Servers, load: subprocess.Popen[str], folder: Path, command: Sequence[str]) -> None:
        self._servers = servers
        self._load = load
        self._folder = folder
        self._command = command

    def call(self, name: str, repeats: int = 1) -> float:
        settle(self._servers.pids)
        print(*[name] * repeats, sep="\n", file=self._load.stdin, flush=True)
        return statistics.median(float(_read_line(self._load)) for _ in range(repeats))

    def run(self, line: str, is_local: bool = False) -> float:
        """Run a command whose output goes into a pipe. is_local: it asks no node."""
        settle(self._servers.pids)
        command = [*self._command[: -1 if is_local else None], *line.split()]
        began_s = time.perf_counter()
        done = subprocess.run(command, cwd=self._folder, capture_output=True, check=False)
        if done.returncode:
            raise click.ClickException(f"`{line}` ended with {done.returncode}: {done.stderr.decode().strip()}")
        return time.perf_counter() - began_s

    def fetch(self, path: str, document: dict[str, Any] | None = None, repeats: int = 1) -> float:
        """Ask the leader over HTTP. If it gives up as overloaded, the time until then counts."""
        settle(self._servers.pids)
        body = None if document is None else json.dumps(document).encode()
        times_s = []
        for _ in range(repeats):
            began_s = time.perf_counter()
            try:
                with urllib.request.urlopen(f"http://{self._servers.leader}{path}", body, timeout=120) as response:
                    response.read()
            except urllib.error.HTTPError as error:
                if error.code != 503:
                    raise
                click.echo(f"warning: {path} has failed: {error.read().decode().strip()}", err=True)
            times_s.append(time.perf_counter() - began_s)
        return statistics.median(times_s)

    def shared_reads(self) -> Timed:
        """Time the reads that both stores get in the same way."""
        yield "`get_many` of 100 keys", self.call("get 100", _REPEATS)
        yield "`get_many` of 10,000 keys", self.call("get 10,000", 3)
        up_to = partial(_range_request, b"big/")
        yield "JSON gateway: a range of 1,000 keys", self.fetch("/v3/kv/range", up_to(b"big/0001000"), _REPEATS)
        yield "JSON gateway: a range of all keys", self.fetch("/v3/kv/range", up_to(b"big0"))


def _range_request(start: bytes, end: bytes) -> dict[str, str]:
    return {"key": b64encode(start).decode(), "range_end": b64encode(end).decode()}


def _load(stack: ExitStack, python: str, side: str, endpoints: str, keys: int) -> subprocess.Popen[str]:
    return stack.enter_context(_process(python, "-P", str(HERE / "width_load.py"), side, endpoints, str(keys)))


def _ours(stack: ExitStack, folder: Path, keys: int, python: str) -> Timed:
    build = python, "-P", "-m", "paxoskv"
    made = stack.enter_context(cluster(folder, build=build))
    load = _load(stack, python, OURS, made.endpoints, keys)
    turn = _Turn(servers_of(made), load, folder, [*build, f"--endpoints={made.endpoints}"])
    yield "`put_all`", turn.call("fill")
    turn.call("lock")
    yield "web page: the first Locks, with a lock held", turn.fetch("/page/locks")
    yield "web page: By size", turn.fetch(f"/page/sizes?prefix={to_id(b'big/')}")
    yield from turn.shared_reads()
    yield "`ls`", turn.run("ls big/")
    yield "`range`", turn.run("range big/")
    yield "`range --sort-by modified`", turn.run("range big/ --sort-by modified")
    yield "`backup`", turn.run("backup saved.db")
    yield "`restore`", turn.run("restore saved.db --dir restored --nodes 1", is_local=True)
    with (folder / "keys.jsonl").open("w") as file:
        for key, value in pairs("new", keys):
            entry = {
                "key": key.decode(),
                "value": value.decode(),
                "created": 1,
                "modified": 1,
                "version": 1,
                "lease": 0,
            }
            print(json.dumps(entry), file=file)
    yield "`import` of new keys", turn.run("import keys.jsonl")
    yield "`import` of the same keys again", turn.run("import keys.jsonl")
    turn.call("open settings")
    yield f"`Settings`: one flag among {CUSTOMERS:,} customers", turn.call("change a flag", 3)


def _of_etcd(stack: ExitStack, folder: Path, keys: int, etcd: str) -> Timed:
    servers = stack.enter_context(etcd_cluster(folder, etcd, len(NODES), flags=ETCD_FLAGS))
    command = program("etcdctl", "etcd-client"), "--command-timeout=120s", f"--endpoints={servers.leader}"
    turn = _Turn(servers, _load(stack, sys.executable, "etcd", servers.leader, keys), folder, command)
    yield "`put_all`", turn.call("fill")
    yield from turn.shared_reads()
    yield "`ls`", turn.run("get --prefix big/ --keys-only")
    yield "`range`", turn.run("get --prefix big/")
    yield "`range --sort-by modified`", turn.run("get --prefix big/ --sort-by modify")
    yield "`backup`", turn.run("snapshot save saved.db")
    yield "`restore`", turn.run("snapshot restore saved.db --data-dir restored", is_local=True)
