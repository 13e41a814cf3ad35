"""The files of a local cluster."""

from __future__ import annotations

import fcntl
import os
import secrets
import shutil
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from paxoskv.cli.common.directory_commands import cluster_line, for_cluster
from paxoskv.cli.common.failures import UsageFailure
from paxoskv.cli.security.certs import DAYS_MAX, load_authority
from paxoskv.client_config import choices
from paxoskv.client_config.access import Access
from paxoskv.client_config.choices import ADMIN, CERTIFICATES, FILE_NAME, HOST, Choices
from paxoskv.internal.command_lines import command_line
from paxoskv.launcher.ports import HTTP_PORT_OFFSET, PEER_PORT_OFFSET
from paxoskv.launcher.process import config_text
from paxoskv.node.config import NodeConfig, given, made, settings
from paxoskv.node.process.joining import completed
from paxoskv.storage.data_directory import UNFINISHED_NAME
from paxoskv.storage.lockfile import holder, try_lock

LOCK_PATIENCE_S = 30.0
_LOCK_RETRY_S = 0.05
_HOSTS = (HOST, "::1", "localhost")
"""The names in the certificate of each node."""


@dataclass(frozen=True, slots=True)
class Layout:
    """A directory and the choices in its cluster.json."""

    directory: Path
    choices: Choices

    @property
    def nodes(self) -> list[int]:
        """The numbers of all nodes."""
        return self.choices.members

    @property
    def endpoints(self) -> list[str]:
        """Where clients connect, by node."""
        return self.choices.endpoints

    def client_port(self, node: int) -> int:
        """Return the port of a node for clients."""
        return self.choices.client_port(node)

    def peer_port(self, node: int) -> int:
        """Return the port of a node for its peers."""
        return self.choices.base_port + PEER_PORT_OFFSET + node

    def http_port(self, node: int) -> int:
        """Return the port of a node for HTTP, unless its file names another one."""
        return self.choices.base_port + HTTP_PORT_OFFSET + node

    def data(self, node: int) -> Path:
        """Return the data directory of a node."""
        return self.directory / f"node{node}"

    def config_file(self, node: int) -> Path:
        """Return the TOML file of a node."""
        return self.directory / f"node{node}.toml"

    def log_file(self, node: int) -> Path:
        """Return the file that takes a node's output."""
        return self.directory / f"node{node}.log"

    @property
    def access(self) -> Access:
        """The client certificates, if the cluster uses TLS."""
        return self.choices.access(self.directory)

    @property
    def client_options(self) -> dict[str, str]:
        """The options with which a command reaches this cluster from any directory, by name."""
        tls = {"ca": self.access.ca, "cert": self.access.cert, "key": self.access.key}
        paths = {name: os.path.abspath(file) for name, file in tls.items() if file is not None}
        return {"endpoints": ",".join(self.endpoints), **paths}

    def aim(self, advice: str) -> str:
        """Return a diagnosis whose commands act on this cluster, and not on the default one."""
        return for_cluster(advice, self.directory, self.client_options)

    def flags(self, node: int) -> dict[str, str]:
        """Return the settings that are passed as flags, by key. They are paths, and the cluster may be moved."""
        if not self.choices.tls:
            return {"dir": str(self.data(node))}
        own = self.directory / CERTIFICATES / f"node-{node}"
        certificates = {"tls_cert": f"{own}.pem", "tls_key": f"{own}.key", "tls_ca": str(own.with_name("ca.pem"))}
        return {"dir": str(self.data(node)), **certificates}

    def config(self, node: int) -> NodeConfig:
        """Return the configuration with which a node is started. Raises: ConfigError, also before it has joined."""
        file = self.config_file(node)
        return made(completed(given(self.flags(node), {}, file), settings()), file)

    def check_node(self, node: int) -> None:
        """Raises: Failure if the cluster has no such node."""
        if node not in self.nodes:
            known = ", ".join(map(str, self.nodes))
            raise UsageFailure(f"there is no node {node} in {self.directory}: it has nodes {known}")


def exists(directory: Path) -> bool:
    """Whether `directory` contains a cluster, complete or not."""
    return (directory / FILE_NAME).exists()


def read(directory: Path) -> Layout:
    """Return the cluster in `directory`. Raises: Failure if there is none, or its file is damaged."""
    found = choices.read(directory)
    if found is None:
        up = cluster_line(directory, "up")
        raise UsageFailure(f"there is no cluster in {directory} (no {FILE_NAME}): start one with `{up}`")
    return Layout(directory, found)


def plan(
    directory: Path,
    nodes: int,
    base_port: int,
    *,
    phase2_quorum: int | None = None,
    lease_reads: bool = False,
    settings: Mapping[str, Any] | None = None,
    tls: bool = False,
) -> Layout:
    """Return a new cluster for `directory`, with a token of its own; nothing is written yet.

    settings: further settings of every node, by key.
    """
    token = secrets.token_hex(8)
    return Layout(directory, Choices(nodes, base_port, token, phase2_quorum, False, lease_reads, settings or {}, tls))


def found(layout: Layout) -> None:
    """Write cluster.json for a new cluster, unless it exists. Raises: Failure.

    The certificates come first: if they cannot be created, the next try is free to do without TLS.
    """
    if not exists(layout.directory):
        if layout.choices.tls:
            certify(layout.directory / CERTIFICATES, layout.nodes)
        choices.write(layout.directory, layout.choices)


def mark_born(layout: Layout) -> Layout:
    """Record that every journal exists."""
    return _keep(layout, layout.choices._replace(is_born=True))


def write_configs(layout: Layout) -> None:
    """Write the missing TOML files and certificates. Existing ones are kept, because they may have been edited."""
    if layout.choices.tls:
        certify(layout.directory / CERTIFICATES, layout.nodes)
    for node in layout.nodes:
        if not layout.config_file(node).exists():
            own = {"node": node, "listen_client": f"{HOST}:{layout.client_port(node)}"}
            membership = _of_founder(layout) if node <= layout.choices.nodes else _of_later(layout, node)
            start = command_line("paxoskv node", config=layout.config_file(node).name, dir=layout.data(node).name)
            head = f"# Node {node} of a local cluster. By hand: {start}"
            text = config_text({**own, **membership, **layout.choices.settings})
            choices.write_whole(layout.config_file(node), f"{head}\n{text}")


def _of_founder(layout: Layout) -> dict[str, object]:
    """Return the settings that all founders share."""
    founders = range(1, layout.choices.nodes + 1)
    quorum = layout.choices.phase2_quorum
    return {
        "cluster": ",".join(f"{node}={HOST}:{layout.peer_port(node)}" for node in founders),
        "cluster_token": layout.choices.token,
        **({} if quorum is None else {"phase2_quorum": quorum}),
        **({"lease_reads": True} if layout.choices.lease_reads else {}),
    }


def _of_later(layout: Layout, node: int) -> dict[str, object]:
    """Return the settings of a node that joins. It learns the shared settings from the cluster."""
    runs = [other for other in layout.nodes if other != node and holder(layout.data(other)) is not None]
    member = next(iter(runs or layout.nodes))
    return {"join": f"{HOST}:{layout.peer_port(member)}", "listen_peer": f"{HOST}:{layout.peer_port(node)}"}


def encrypt(layout: Layout) -> Layout:
    """Create certificates for all nodes, and record that the cluster uses TLS. Raises: Failure."""
    if runs := [node for node in layout.nodes if holder(layout.data(node)) is not None]:
        raise UsageFailure(
            f"node {runs[0]} is running without TLS, and cannot communicate with nodes that use it. Stop all nodes"
            f" with `{command_line('paxoskv cluster down', dir=layout.directory)}`, then start them with --tls"
        )
    certify(layout.directory / CERTIFICATES, layout.nodes)
    return _keep(layout, layout.choices._replace(tls=True))


def add_node(layout: Layout, node: int) -> Layout:
    """Record that a node has joined, or is about to."""
    return _keep(layout, layout.choices._replace(joined=[*layout.choices.joined, node]))


def remove_node(layout: Layout, node: int) -> Layout:
    """Record that a node was removed, and delete its files."""
    later = _keep(layout, layout.choices._replace(removed=[*layout.choices.removed, node]))
    _wipe_node(layout, node)
    return later


def current(layout: Layout) -> Layout:
    """Read the cluster again, because another command may have changed its nodes. Keep `layout` if it was wiped."""
    return read(layout.directory) if exists(layout.directory) else layout


def _keep(layout: Layout, later: Choices) -> Layout:
    choices.write(layout.directory, later)
    return replace(layout, choices=later)


def _wipe_node(layout: Layout, node: int) -> None:
    data, log = layout.data(node), layout.log_file(node)
    if data.is_dir() and not data.is_symlink():
        shutil.rmtree(data)
    else:
        data.unlink(missing_ok=True)
    for file in (layout.config_file(node), log, log.with_suffix(".log.1")):
        file.unlink(missing_ok=True)


def wipe(layout: Layout) -> None:
    """Delete the files that `up` created, cluster.json last, and the directory if it is then empty."""
    for node in layout.nodes:
        _wipe_node(layout, node)
    if layout.choices.tls and (layout.directory / CERTIFICATES).is_dir():
        shutil.rmtree(layout.directory / CERTIFICATES)
    (layout.directory / UNFINISHED_NAME).unlink(missing_ok=True)
    (layout.directory / FILE_NAME).unlink()
    if not any(layout.directory.iterdir()):
        layout.directory.rmdir()


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Keep other `paxoskv cluster` commands from starting or wiping nodes in `directory` during the block.

    Raises: Failure if another command holds the lock too long, or if the block cannot create, write or remove a file.
    """
    try:
        with _locked(directory):
            yield
    except OSError as error:
        if error.filename is None:
            raise
        raise UsageFailure(
            f"cannot write {error.filename}: {error.strerror}. Check the owner and the permissions of everything in "
            f"{directory}, and the space on its disk"
        ) from None


@contextmanager
def _locked(directory: Path) -> Iterator[None]:
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        deadline_s = time.monotonic() + LOCK_PATIENCE_S
        while not try_lock(fd, fcntl.LOCK_EX):
            if time.monotonic() > deadline_s:
                raise UsageFailure(f"another paxoskv cluster command is running in {directory}: wait for it")
            time.sleep(_LOCK_RETRY_S)
        yield
    finally:
        os.close(fd)


def certify(directory: Path, nodes: Iterable[int]) -> None:
    """Create the missing certificates in `directory`: the CA's, the nodes' and the client's. Raises: Failure."""
    missing = [node for node in nodes if not (directory / f"node-{node}.pem").exists()]
    has_admin = (directory / f"{ADMIN}.pem").exists()
    if has_admin and not missing:
        return
    module = load_authority()
    if not (directory / "ca.pem").exists():
        module.Authority.found(directory, "local", DAYS_MAX)
    authority = module.Authority(directory)
    for node in missing:
        authority.node(node, _HOSTS, DAYS_MAX)
    if not has_admin:
        authority.client(ADMIN.removeprefix("client-"), DAYS_MAX)
