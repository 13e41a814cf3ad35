"""The cluster of docs/deployment.md with the users of docs/security.md, on one machine.

Each node and each host of clients has a directory in place of its /etc/paxoskv. The operator works in the one above.
"""

from __future__ import annotations

import os
import secrets
import shlex
import shutil
import signal
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import click

from paxoskv.launcher.ports import LOOPBACK, PEER_PORT_OFFSET
from paxoskv.launcher.process import NodeProcess, config_text
from scripts.cluster import NODES, PATIENCE_S, http_endpoint, paxoskv, reserved_base, wait_for

USER, PREFIX = "ana", "fleet/"
"""The user of the fleet, and the keys that its role allows."""
OTHERS = ("ben", "cleo")
"""Clients that have a certificate, and are no part of the fleet."""
NEW_NODE = max(NODES) + 1


class Deployment:
    """nodes: the process of each member. hosts: the directories of the fleet's machines. password: that of `USER`."""

    def __init__(self, directory: Path, base_port: int) -> None:
        self.directory, self._base_port = directory, base_port
        self.nodes: dict[int, NodeProcess] = {}
        self.hosts: list[Path] = []
        self.password = secrets.token_hex()

    def install(self) -> None:
        """Create the certificates, start the nodes, and enforce permissions. Raises: ClickException."""
        self.run("certs init --name prod")
        for name in ("admin", USER, *OTHERS):
            self.run(f"certs client {name}")
        founders = ",".join(f"{node}={self.peer_address(node)}" for node in NODES)
        for node in NODES:
            self.install_node(node, node=node, cluster=founders, cluster_token="prod")
        for node in NODES:
            self.start(node, "--bootstrap")
        self.await_health()
        self.run("user add admin --no-password")
        self.run("user grant admin admin")
        self.run(f"user add {USER}", PAXOSKV_NEW_PASSWORD=self.password)
        self.run(f"role allow team {PREFIX} --prefix")
        self.run(f"user grant {USER} team")
        self.run("user enforce on")
        for node in NODES:  # The start of the fleet is not on trial, so each node checks the password before it.
            self.run(f"ls {PREFIX} --user {USER} --endpoints {self.endpoint(node)}", PAXOSKV_PASSWORD=self.password)

    def install_node(self, number: int, **settings: object) -> None:
        """Give a new machine its certificate and its configuration."""
        machine = self.machine(number)
        machine.mkdir()
        self.run(f"certs node {number} --host {LOOPBACK}")
        self.copy(["certs/ca.pem", f"certs/node-{number}.key", f"certs/node-{number}.pem"], [machine])
        self.configure(
            number,
            dir=str(machine / "data"),
            listen_client=self.endpoint(number),
            listen_http=http_endpoint(number, self._base_port),
            tls_ca=str(machine / "ca.pem"),
            tls_cert=str(machine / f"node-{number}.pem"),
            tls_key=str(machine / f"node-{number}.key"),
            **settings,
        )

    def install_host(self) -> dict[str, str]:
        """Give a new machine the files of `USER`, and return the environment of its programs."""
        host = self.directory / f"host{len(self.hosts)}"
        host.mkdir()
        self.hosts.append(host)
        self.copy(["certs/ca.pem", f"certs/client-{USER}.key", f"certs/client-{USER}.pem"], [host])
        (host / "password").write_text(f"{self.password}\n")
        login = {"PAXOSKV_USER": USER, "PAXOSKV_PASSWORD_FILE": str(host / "password")}
        return self._environment(host, USER) | login

    def run(self, command: str, **variables: str) -> dict[str, Any]:
        """Run a command of `paxoskv` as the operator, and return its document. Raises: ClickException."""
        words = shlex.split(command)
        patience = [] if words[0] == "certs" else [f"--timeout={PATIENCE_S}"]  # Only the fleet is on trial.
        environment = self._environment(self.directory / "certs", "admin") | variables
        return paxoskv(*words, *patience, cwd=self.directory, env=environment)

    def copy(self, files: Iterable[str], machines: Iterable[Path]) -> None:
        """Copy some of the operator's files. Like scp, this overwrites them in place, one after another."""
        for machine in machines:
            for file in files:
                shutil.copy(self.directory / file, machine)

    def configure(self, number: int, /, **settings: object) -> None:
        """Add settings to the configuration of a node."""
        with (self.machine(number) / "node.toml").open("a") as file:
            file.write(config_text(settings))

    def start(self, node: int, *flags: str) -> None:
        """Start a node, without waiting for it."""
        machine = self.machine(node)
        self.nodes[node] = NodeProcess([f"--config={machine / 'node.toml'}", *flags], machine / "log")

    def stop(self, node: int) -> None:
        """Stop a node as systemd does. Raises: ClickException."""
        process = self.nodes[node]
        process.send(signal.SIGTERM)
        wait_for(f"the exit of node {node}", lambda: not process.runs)
        if process.exit_code:
            raise click.ClickException(f"node {node} has ended with {process.exit_code}: {process.last_words()}")

    def kill(self, node: int) -> None:
        """Kill a node for good."""
        process = self.nodes.pop(node)
        process.send(signal.SIGKILL)
        process.join()

    def await_health(self) -> dict[str, Any]:
        """Wait until `paxoskv status` shows all nodes as healthy, and return its document. Raises: ClickException."""

        def status() -> dict[str, Any] | None:
            for node, process in self.nodes.items():
                if not process.runs:
                    raise click.ClickException(f"node {node} has ended by itself: {process.last_words()}")
            with suppress(click.ClickException):  # The command fails while no node leads.
                document = self.run("status")
                if {row["node"] for row in document["nodes"] if row["healthy"]} == set(self.nodes):
                    return document
            return None

        return wait_for("healthy nodes in `paxoskv status`", status)

    def machine(self, node: int) -> Path:
        """Return the directory of a node."""
        return self.directory / f"node{node}"

    def machines(self) -> list[Path]:
        """Return the directories of all members."""
        return [self.machine(node) for node in self.nodes]

    def endpoint(self, node: int) -> str:
        """Return where a node serves clients."""
        return f"{LOOPBACK}:{self._base_port + node}"

    def peer_address(self, node: int) -> str:
        """Return where a node serves its peers."""
        return f"{LOOPBACK}:{self._base_port + PEER_PORT_OFFSET + node}"

    def logs(self) -> str:
        """Return all that the nodes have logged."""
        return "".join(f"{log.parent.name}:\n{log.read_text()}" for log in sorted(self.directory.glob("node*/log")))

    def _environment(self, files: Path, name: str) -> dict[str, str]:
        """Return the environment of a client. Inherited variables could lead it to another cluster."""
        return {key: value for key, value in os.environ.items() if not key.startswith("PAXOSKV_")} | {
            "PAXOSKV_ENDPOINTS": ",".join(map(self.endpoint, self.nodes)),
            "PAXOSKV_CA": str(files / "ca.pem"),
            "PAXOSKV_CERT": str(files / f"client-{name}.pem"),
            "PAXOSKV_KEY": str(files / f"client-{name}.key"),
        }


@contextmanager
def deployment(parent: Path) -> Iterator[Deployment]:
    """Run a new cluster in a temporary directory below `parent`. Raises: ClickException."""
    with reserved_base(NEW_NODE) as base, tempfile.TemporaryDirectory(prefix=".cluster-", dir=parent) as temporary:
        site = Deployment(Path(temporary).absolute(), base)
        try:
            site.install()
            yield site
        finally:
            for node in list(site.nodes):
                site.kill(node)
