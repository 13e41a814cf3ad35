"""Throwaway clusters to measure, driven through the command line as a user would."""

from __future__ import annotations

import json
import random
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

from paxoskv.launcher.ports import PEER_PORT_OFFSET, why_taken

ports = range(10_000, 30_000)
"""Where clusters listen. The kernel hands out higher ports to outgoing connections."""
PORTS_PER_CLUSTER = 400


class Cluster:
    """A local cluster, driven through the command line as a user would."""

    def __init__(self, directory: Path, base_port: int, nodes: int) -> None:
        self.directory = directory
        self.access: tuple[str, ...] = ()
        self.endpoints = ",".join(f"127.0.0.1:{base_port + node}" for node in range(1, nodes + 1))

    def verb(self, *arguments: str) -> dict[str, Any]:
        """Run a verb of `paxoskv cluster`."""
        return paxoskv("cluster", *arguments, "--dir", str(self.directory))

    def bench(self, op: str, clients: int, seconds: float, *more: str) -> dict[str, Any]:
        """Load the cluster."""
        return paxoskv(*self.bench_arguments(op, clients, seconds), *more)

    def bench_arguments(self, op: str, clients: int, seconds: float) -> list[str]:
        """Return the command line of a load, without the program."""
        given = ["--clients", str(clients), "--seconds", str(seconds), "--endpoints", self.endpoints, *self.access]
        return ["bench", "--op", op, *given]

    def to_each(self, verb: str) -> None:
        """Run a verb of `paxoskv cluster` for every node."""
        for node in range(1, 1 + self.endpoints.count(":")):
            self.verb(verb, str(node))

    def ballot(self) -> Any:
        """Return the ballot of the present leadership."""
        return self.verb("status")["nodes"][0]["ballot"]

    def resident_mb(self) -> dict[int, float]:
        """Return node -> resident memory in MB."""
        pids = {row["node"]: row["pid"] for row in self.verb("status")["nodes"]}
        return {node: resident_mb(pid) for node, pid in pids.items()}


def paxoskv(*arguments: str) -> dict[str, Any]:
    """Run a command with -o json and return its document. Raises: ClickException if it fails."""
    command = [sys.executable, "-m", "paxoskv", *arguments, "-o", "json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise click.ClickException(f"{' '.join(command)} ended with {done.returncode}: {done.stderr.strip()}")
    document: dict[str, Any] = json.loads(done.stdout)
    return document


def require_proc() -> None:
    """Stop a measurement before it starts on a system that cannot report its figures. Raises: ClickException."""
    if not Path("/proc/self/stat").exists():
        raise click.ClickException("this program needs Linux: it reads memory and processor time from /proc")


def resident_mb(pid: int, field: str = "VmRSS") -> float:
    """Return the resident memory of a process, or with the field VmHWM its peak (Linux)."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    kilobytes = next(int(line.split()[1]) for line in lines if line.startswith(field))
    return round(kilobytes / 1024, 1)


def processor_s(pid: int) -> float:
    """Return the processor time that all threads of a process have used, in user and kernel mode (Linux)."""
    return time.clock_gettime(~pid << 3 | 2)  # the clock that clock_getcpuclockid(3) names


def free_base(nodes: int) -> int:
    """Return a base port whose nodes' ports were free a moment ago."""
    for _ in range(100):
        base = random.choice(ports[:-PORTS_PER_CLUSTER])
        if not any(why_taken(base + offset + node) for offset in (0, PEER_PORT_OFFSET) for node in range(1, nodes + 1)):
            return base
    raise click.ClickException("no free block of ports was found")


@contextmanager
def cluster(parent: Path, nodes: int = 3, *more: str, base_port: int | None = None) -> Iterator[Cluster]:
    """Run a cluster in a temporary directory below `parent`. more: arguments of `paxoskv cluster up`."""
    base_port = base_port or free_base(nodes)
    with tempfile.TemporaryDirectory(prefix=".measure-", dir=parent) as temporary:
        made = Cluster(Path(temporary) / "cluster", base_port, nodes)
        made.verb("up", "--detach", "--nodes", str(nodes), "--base-port", str(base_port), *more)
        try:
            yield made
        finally:
            made.verb("down")


@contextmanager
def secured(parent: Path) -> Iterator[Cluster]:
    """Run a cluster with TLS and permissions, whose load is a user that may read and write everything."""
    with cluster(parent, 3, "--tls") as made:
        certificates = made.directory / "certs"
        paxoskv("certs", "client", "load", "--dir", str(certificates))

        def access(user: str) -> tuple[str, ...]:
            files = {"ca": "ca.pem", "cert": f"client-{user}.pem", "key": f"client-{user}.key"}
            return tuple(part for name, file in files.items() for part in (f"--{name}", str(certificates / file)))

        for command in (
            "user add admin --no-password",
            "user grant admin admin",
            "user add load --no-password",
            "role allow all '' --prefix",
            "user grant load all",
            "user enforce on",
        ):
            paxoskv(*shlex.split(command), *access("admin"), "--endpoints", made.endpoints)
        made.access = access("load")
        yield made


@contextmanager
def standstill(clusters: list[Cluster]) -> Iterator[None]:
    """Pause clusters during a block, so that they take no processor time from the others."""
    for one in clusters:
        one.to_each("pause")
    try:
        yield
    finally:
        for one in clusters:
            one.to_each("resume")
