"""Throwaway clusters of three nodes that serve etcd's API: paxoskv's, or etcd's for comparison."""

from __future__ import annotations

import json
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

import click

from scripts.bench_etcd import etcd_cluster
from scripts.etcd.tools import program
from scripts.measure.clusters import Cluster, cluster, free_base

T = TypeVar("T")
NODES = (1, 2, 3)
KINDS = ("paxoskv", "etcd")


@dataclass(frozen=True, slots=True)
class Servers:
    """A running cluster. An endpoint is the HOST:PORT at which a node serves etcd's API."""

    endpoints: list[str]
    leader: str
    pids: list[int]
    paxoskv: Cluster | None = None

    @property
    def follower(self) -> str:
        """The endpoint of a node that did not lead at the start. Requests to it take the longer way."""
        return next(endpoint for endpoint in self.endpoints if endpoint != self.leader)


@contextmanager
def servers(kind: str, parent: Path, base_port: int | None = None) -> Iterator[Servers]:
    """Run a new cluster of one of `KINDS` in a temporary directory below `parent`."""
    base_port = base_port or free_base(len(NODES))
    endpoints = [endpoint_of(node, base_port) for node in NODES]
    if kind == "paxoskv":
        with cluster(parent, base_port=base_port) as made:
            yield Servers(endpoints, leader_of(endpoints), [row["pid"] for row in made.verb("status")["nodes"]], made)
        return
    program("etcd", "etcd-server")
    ports = [base_port + offset + node for offset in (200, 100) for node in NODES]
    with (
        tempfile.TemporaryDirectory(prefix=".measure-", dir=parent) as directory,
        etcd_cluster(len(NODES), Path(directory), ports) as (processes, _),
    ):
        yield Servers(endpoints, leader_of(endpoints), [process.pid for process in processes])


def endpoint_of(node: int, base_port: int) -> str:
    """Return the endpoint of a node of `paxoskv cluster up`."""
    return f"127.0.0.1:{base_port + 200 + node}"


def leader_of(endpoints: list[str]) -> str:
    """Wait until all nodes answer and one of them leads. Return its endpoint."""

    def leaders() -> list[str]:
        states = {endpoint: call(endpoint, "maintenance/status") for endpoint in endpoints}
        return [endpoint for endpoint, state in states.items() if state.get("leader") == state["header"]["member_id"]]

    return wait_for("a leader", leaders)[0]


def call(endpoint: str, method: str, *, token: str = "", **fields: object) -> Any:
    """Call a method through the JSON gateway. token: that of a login. Raises: OSError."""
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    headers = {"Authorization": token} if token else {}
    request = urllib.request.Request(f"http://{endpoint}/v3/{method}", json.dumps(fields).encode(), headers)
    with without_proxy.open(request, timeout=10) as answer:
        return json.load(answer)


def wait_for(what: str, condition: Callable[[], T], within_s: float = 60) -> T:
    """Return the first true result of `condition`. An OSError counts as false. Raises: ClickException."""
    deadline = time.monotonic() + within_s
    reason = ""
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except OSError as error:
            reason = f"; last error: {error}"
        time.sleep(0.2)
    raise click.ClickException(f"waited {within_s:g} s in vain for {what}{reason}")
