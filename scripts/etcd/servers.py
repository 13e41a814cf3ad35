"""Throwaway clusters of three nodes that serve etcd's API: paxoskv's, or etcd's for comparison."""

from __future__ import annotations

import json
import subprocess
import tempfile
import urllib.request
from collections.abc import Callable, Iterator, Sequence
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
    etcd: Etcd | None = None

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


class Etcd:
    """The members of an etcd, with the methods that `Cluster` has for its nodes.

    certificates: a directory of `paxoskv certs`. Peers then use TLS, and each member has a second client port with TLS.
    tls_endpoints: those ports, by the member's plain endpoint.
    """

    def __init__(
        self, directory: Path, command: Sequence[str], ports: Callable[[], int], certificates: Path | None = None
    ) -> None:
        self._certificates = certificates
        self.tls_endpoints: dict[str, str] = {}
        self.directory, self._command, self._ports = directory, command, ports
        self.endpoints: dict[int, str] = {}
        self._peers: dict[int, str] = {}
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    def found(self, nodes: int) -> None:
        """Start the first members."""
        self.endpoints = {node: f"{LOOPBACK}:{self._ports()}" for node in range(1, nodes + 1)}
        self._peers = {node: self._new_peer_url() for node in self.endpoints}
        for node in self.endpoints:
            self.start(node)

    def _new_peer_url(self) -> str:
        return f"{'https' if self._certificates else 'http'}://{LOOPBACK}:{self._ports()}"

    def data(self, node: int) -> Path:
        """Return the data directory of a member."""
        return self.directory / f"n{node}"

    def pid(self, node: int) -> int:
        """Return the process of a member."""
        return self._processes[node].pid

    def start(self, node: int, *flags: str) -> None:
        """Start a member, without waiting for it."""
        client, peer = f"http://{self.endpoints[node]}", self._peers[node]
        members = ",".join(f"n{one}={url}" for one, url in self._peers.items())
        command = [*self._command, f"--name=n{node}", f"--data-dir={self.data(node)}", f"--initial-cluster={members}"]
        if self._certificates:
            self.tls_endpoints[self.endpoints[node]] = endpoint = f"{LOOPBACK}:{self._ports()}"
            client, own = f"{client},https://{endpoint}", self._certificates / f"node-{node}"
            tls = f"cert-file={own}.pem", f"key-file={own}.key", f"trusted-ca-file={own.with_name('ca.pem')}"
            command += [prefix + flag for prefix in ("--", "--peer-") for flag in (*tls, "client-cert-auth")]
        command += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}", "--log-level=warn"]
        command += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", *flags]
        with (self.directory / f"n{node}.log").open("ab") as log:
            # Linux may share the processors among sessions, and every node of paxoskv has its own.
            self._processes[node] = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)

    def stop(self, *nodes: int) -> None:
        """Kill members, and wait until they have ended."""
        for node in nodes:
            self._processes[node].kill()
            self._processes.pop(node).wait()

    def replace(self, old: int) -> int:
        """Replace a member by a new one, and return the new one's number."""
        member = call(self.endpoints[old], "maintenance/status")["header"]["member_id"]
        new = max(self.endpoints) + 1
        self.stop(old)
        del self.endpoints[old], self._peers[old]
        other = next(iter(self.endpoints.values()))
        self.endpoints[new], self._peers[new] = f"{LOOPBACK}:{self._ports()}", self._new_peer_url()
        wait_for("etcd to remove a member", lambda: call(other, "cluster/member/remove", ID=member))
        wait_for("etcd to add a member", lambda: call(other, "cluster/member/add", peerURLs=[self._peers[new]]))
        self.start(new, "--initial-cluster-state=existing")
        return new

    def close(self) -> None:
        """Kill all members."""
        self.stop(*self._processes)


@contextmanager
def etcd_cluster(
    parent: Path,
    binary: str,
    nodes: int,
    ports: Sequence[int] = (),
    flags: Sequence[str] = (),
    certificates: Path | None = None,
) -> Iterator[Servers]:
    """Run etcd below `parent`, and wait for a leader. ports: those for clients, then for peers."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=".etcd-", dir=parent)))
        reserved = Ports()
        stack.callback(reserved.release)
        made = Etcd(directory, [binary, *flags], iter(ports).__next__ if ports else reserved.take, certificates)
        stack.callback(made.close)
        made.found(nodes)
        endpoints = list(made.endpoints.values())
        try:
            leader = leader_of(endpoints)
        except click.ClickException as error:
            logs = "\n".join(path.read_text(errors="replace")[-1_000:] for path in sorted(directory.glob("*.log")))
            raise click.ClickException(f"{error.message}. etcd logged:\n{logs}") from None
        yield Servers(endpoints, leader, [made.pid(node) for node in made.endpoints], etcd=made)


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
