"""Three nodes with TLS and enforced permissions, set up for Kubernetes as the manual says, and their faults."""

from __future__ import annotations

import json
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from scripts.cluster import NODES, Cluster, cluster, http_endpoint, paxoskv, wait_for
from scripts.etcd.kubernetes.api import expect
from scripts.etcd.run import Run
from scripts.etcd.tools import program

USER = "kube-apiserver"
SPARE = len(NODES) + 1
"""The node that replaces a member. The API servers know its address from the start, because they discover none."""


class Period(NamedTuple):
    """A span of wall-clock time."""

    start_s: float
    end_s: float

    def overlaps(self, other: Period) -> bool:
        """Return whether the two have a moment in common."""
        return self.start_s <= other.end_s and other.start_s <= self.end_s


class Store:
    """The cluster. It records when a request had a reason to fail."""

    def __init__(self, run: Run, running: Cluster) -> None:
        self._run, self.cluster = run, running
        self.kills: list[Period] = []
        self.outages: list[Period] = []
        """The times without a quorum."""
        self._certificates = running.directory / "certs"
        self.access = [f"--endpoints={running.endpoints}", *self._files("admin", "--ca", "--cert", "--key")]
        """The flags of an administrator."""

    def admit_kubernetes(self) -> list[str]:
        """Create the API servers' certificate and user, and return their flags."""
        paxoskv("certs", "client", USER, "--dir", str(self._certificates))
        for user in ("admin", USER):
            paxoskv("user", "add", user, "--no-password", *self.access)
            paxoskv("user", "grant", user, "admin", *self.access)
        paxoskv("user", "enforce", "on", *self.access)
        urls = ",".join(self._url(node) for node in (*NODES, SPARE))
        return [f"--etcd-servers={urls}", *self._files(USER, "--etcd-cafile", "--etcd-certfile", "--etcd-keyfile")]

    def etcdctl(self, *arguments: str, certified: bool = True) -> Any:
        """Ask the leader, with the API servers' certificate or with none. Raises: ClickException."""
        authority, *certificate = self._files(USER, "--cacert", "--cert", "--key")
        flags = [f"--endpoints={self._url(self.cluster.leader())}", "--write-out=json", "--dial-timeout=10s", authority]
        flags += certificate if certified else []
        succeeded, printed = self._run.execute(program("etcdctl", "etcd-client"), *flags, *arguments, within_s=60)
        expect(f"etcdctl succeeds exactly if it has a certificate ({printed.strip()})", succeeded, certified)
        return json.loads(printed) if succeeded else None

    def stop(self, *nodes: int, signal_number: int = signal.SIGKILL) -> None:
        """Signal nodes, and wait for their end. The command line would take too long to tell the moment of a kill."""
        began_s = time.time()
        self.cluster.stop(*nodes, signal_number=signal_number)
        if signal_number == signal.SIGKILL:
            # An API server can still send a request until it has noticed that the connection is closed.
            self.kills.append(Period(began_s, time.time() + 0.5))

    def start(self) -> None:
        """Start the stopped nodes, and wait until all are healthy."""
        self.cluster.verb("up", "--detach")
        wait_for("healthy nodes", lambda: all(row["healthy"] for row in self.cluster.status()["nodes"]))

    def crash(self) -> None:
        """Kill all nodes at once, and start them again."""
        began_s = time.time()
        self.stop(*self.cluster.nodes())
        self.cluster.verb("up", "--detach")
        self.outages.append(Period(began_s, time.time()))

    def _url(self, node: int) -> str:
        return f"https://{http_endpoint(node, self.cluster.base_port)}"

    def _files(self, user: str, *flags: str) -> list[str]:
        names = "ca.pem", f"client-{user}.pem", f"client-{user}.key"
        return [f"{flag}={self._certificates / name}" for flag, name in zip(flags, names, strict=True)]


@contextmanager
def store(run: Run, base_port: int) -> Iterator[Store]:
    """Run a new cluster, and add the logs of its nodes to the log of the run."""
    with cluster(run.directory, "--tls", base_port=base_port) as running:
        try:
            yield Store(run, running)
        finally:
            for path in sorted(running.directory.glob("*.log")):
                print(f"{path.name}:\n{path.read_text()}", file=run.log, flush=True)
