"""Throwaway clusters of three nodes that serve etcd's API: paxoskv's, or etcd's for comparison."""

from __future__ import annotations

import json
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from paxoskv.launcher.ports import LOOPBACK, Ports
from scripts.cluster import NODES, Cluster, cluster, http_endpoint, wait_for
from scripts.etcd.tools import program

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
    if kind == "paxoskv":
        with cluster(parent, base_port=base_port) as made:
            yield servers_of(made)
    else:
        ports = [base_port + offset + node for offset in (200, 100) for node in NODES] if base_port else []
        with etcd_cluster(parent, program("etcd", "etcd-server"), len(NODES), ports) as running:
            yield running


def servers_of(made: Cluster) -> Servers:
    """Wait until a cluster of paxoskv has a leader, and describe it."""
    endpoints = [http_endpoint(node, made.base_port) for node in NODES]
    return Servers(endpoints, leader_of(endpoints), [made.pid(node) for node in NODES], made)


@contextmanager
def etcd_cluster(parent: Path, binary: str, nodes: int, ports: Sequence[int] = ()) -> Iterator[Servers]:
    """Run etcd with its defaults below `parent`, and wait for a leader. ports: those for clients, then for peers."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=".etcd-", dir=parent)))
        reserved = Ports()
        stack.callback(reserved.release)
        addresses = [f"{LOOPBACK}:{port}" for port in ports or [reserved.take() for _ in range(2 * nodes)]]
        clients, peers = addresses[:nodes], addresses[nodes:]
        members = ",".join(f"n{index}=http://{peer}" for index, peer in enumerate(peers))
        pids = []
        for index, (client, peer) in enumerate(zip(clients, peers, strict=True)):
            command = [binary, f"--name=n{index}", f"--data-dir={directory}/n{index}", f"--initial-cluster={members}"]
            command += [f"--listen-client-urls=http://{client}", f"--advertise-client-urls=http://{client}"]
            command += [f"--listen-peer-urls=http://{peer}", f"--initial-advertise-peer-urls=http://{peer}"]
            log = stack.enter_context((directory / f"n{index}.log").open("wb"))
            # Linux may share the processors among sessions, and every node of paxoskv has its own.
            process = subprocess.Popen([*command, "--log-level=warn"], stdout=log, stderr=log, start_new_session=True)
            stack.enter_context(process)
            stack.callback(process.kill)
            pids.append(process.pid)
        try:
            leader = leader_of(clients)
        except click.ClickException as error:
            logs = "\n".join(path.read_text(errors="replace")[-1_000:] for path in sorted(directory.glob("*.log")))
            raise click.ClickException(f"{error.message}. etcd logged:\n{logs}") from None
        yield Servers(clients, leader, pids)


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
