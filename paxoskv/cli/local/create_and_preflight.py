"""Creates a local cluster, and checks that its nodes can be started."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from paxoskv.cli.common.directory_commands import cluster_line
from paxoskv.cli.common.failures import CORRUPT, USAGE, Failure, UsageFailure
from paxoskv.cli.common.output import print_message
from paxoskv.cli.local import directory_layout as files
from paxoskv.cli.local.directory_layout import Layout
from paxoskv.client_config.choices import HOST
from paxoskv.launcher.ports import why_taken
from paxoskv.node.config import NO_HTTP, ConfigError, NodeConfig, load, misspelt, settings
from paxoskv.node.runtime.exits import as_failure
from paxoskv.node.runtime.ports import warning_of
from paxoskv.node.settings import Setting
from paxoskv.storage.data_directory import check_finished
from paxoskv.storage.errors import DirectoryUnusable, StorageError
from paxoskv.storage.journal import Journal

DEFAULT_NODES = 3
DEFAULT_BASE_PORT = 7300
_KINDS = {USAGE: "usage", CORRUPT: "corrupt"}

MakeFounder = Callable[[NodeConfig], Coroutine[Any, Any, None]]
"""Creates the data directory of one founding member."""

_DECIDED = (
    "node",
    "dir",
    "cluster",
    "cluster_token",
    "join",
    "routes",
    "listen_client",
    "listen_peer",
    "advertise_client",
    "insecure",
    "tls_cert",
    "tls_key",
    "tls_ca",
    "tls_client_ca",
    "tls_client_auth",
    "tls_revoked_keys",
    "bootstrap",
)
"""What a local cluster decides for each of its nodes."""


def prepare(
    directory: Path,
    nodes: int | None,
    base_port: int | None,
    phase2_quorum: int | None,
    lease_reads: bool,
    environ: Mapping[str, str],
    tls: bool = False,
) -> Layout:
    """Return the cluster in `directory`, or plan a new one. None or False means the stored value or the default.

    environ: may contain further settings for a new cluster. The arguments take precedence.
    The caller holds the directory's lock. Raises: Failure if an argument differs from the stored value.
    """
    if not files.exists(directory):
        members = DEFAULT_NODES if nodes is None else nodes
        wanted = initial_settings(environ, members)
        quorum_wanted = wanted.pop("phase2_quorum", None)
        phase2_quorum = quorum_wanted if phase2_quorum is None else phase2_quorum
        lease_reads = wanted.pop("lease_reads", False) or lease_reads
        if phase2_quorum is not None and phase2_quorum > members:
            raise UsageFailure(
                f"--phase2-quorum {phase2_quorum} of {members} nodes can never be reached: at most {members}"
            )
        port = DEFAULT_BASE_PORT if base_port is None else base_port
        layout = files.plan(
            directory, members, port, phase2_quorum=phase2_quorum, lease_reads=lease_reads, settings=wanted, tls=tls
        )
        kinds = (layout.client_port, layout.peer_port, layout.http_port)
        if warning := warning_of([port_of(node) for node in layout.nodes for port_of in kinds]):
            print_message(f"warning: {warning}")
        return layout
    layout = files.read(directory)
    wipe = cluster_line(directory, "down", wipe=True)
    remedy = f"omit the flag, choose another --dir, or remove that cluster with `{wipe}`"
    for flag, given, stored in (
        ("--nodes", nodes, layout.choices.nodes),
        ("--base-port", base_port, layout.choices.base_port),
        ("--phase2-quorum", phase2_quorum, layout.choices.phase2_quorum),
    ):
        if given is not None and given != stored:
            raise UsageFailure(
                f"the cluster in {directory} was created with {flag} {stored or 'of a majority'}, not {given}: {remedy}"
            )
    if lease_reads and not layout.choices.lease_reads:
        raise UsageFailure(f"the cluster in {directory} was created without --lease-reads: {remedy}")
    return files.encrypt(layout) if tls and not layout.choices.tls else layout


def create(layout: Layout) -> Layout:
    """Write the configurations and, for a new cluster, create the journals of all nodes.

    No node runs until cluster.json records that all journals exist. After a crash before that point, they can safely be
    created again. After it, they never are (P3). Raises: Failure.
    """
    files.found(layout)
    files.write_configs(layout)
    if layout.choices.is_born:
        return layout

    async def make(config: NodeConfig) -> None:
        await Journal.found(config.directory, config.cluster_id, config.node)

    _make_each(layout, make)
    return files.mark_born(layout)


def found_with_state(layout: Layout, make: MakeFounder) -> Layout:
    """Write the configurations of a new cluster, and create its members with the state that `make` writes.

    The cluster is marked as born first, so that no later command creates an empty member beside the others (P50).
    Raises: Failure.
    """
    layout = files.mark_born(layout)
    files.write_configs(layout)
    _make_each(layout, make)
    return layout


def _make_each(layout: Layout, make: MakeFounder) -> None:
    async def make_all() -> None:
        for node in layout.nodes:
            await make(read_config(layout, node))

    try:
        asyncio.run(make_all())
    except StorageError as error:
        code = USAGE if isinstance(error, DirectoryUnusable) else as_failure(error).code
        raise Failure(code, _KINDS.get(code, "node_ended"), str(error)) from None


def check_complete(directory: Path) -> None:
    """Refuse the directory of a cluster that is only half there. Raises: Failure."""
    try:
        check_finished(directory)
    except StorageError as error:
        raise Failure(CORRUPT, "corrupt", str(error)) from None


def read_config(layout: Layout, node: int) -> NodeConfig:
    """Return the configuration of a node. Raises: Failure if its file is invalid."""
    try:
        return layout.config(node)
    except ConfigError as error:
        raise UsageFailure(str(error)) from None


def check_ports(layout: Layout, nodes: Collection[int]) -> None:
    """Raises: Failure if a port of one of the nodes, none of which runs, is in use."""
    for node in nodes:
        for port, purpose in ((layout.client_port(node), "clients"), (layout.peer_port(node), "peers")):
            if (reason := why_taken(port)) is not None:
                raise UsageFailure(
                    f"node {node} cannot listen on {HOST}:{port} for {purpose}: {reason}. Stop "
                    "what uses the port (perhaps a cluster in another directory), or choose another --base-port, with "
                    "make for instance: make run BASE_PORT=7800"
                )


def http_address(layout: Layout, node: int) -> str | None:
    """Return a node's HTTP address, or None if its file sets one. If the port is taken, HTTP is disabled."""
    with suppress(ConfigError):  # the node reports errors in its own file
        if layout.config(node).listen_http:
            return None
    port = layout.http_port(node)
    if (reason := why_taken(port)) is None:
        return f"{HOST}:{port}"
    print_message(
        f"warning: node {node} serves no HTTP: {HOST}:{port}: {reason}. Name another port as listen_http in "
        f"{layout.config_file(node)}"
    )
    return NO_HTTP


# Node settings in the environment of `paxoskv cluster`. They apply only when a cluster is created.


def initial_settings(environ: Mapping[str, str], nodes: int) -> dict[str, Any]:
    """Return the settings in the environment for a new cluster of `nodes` nodes, by key.

    Raises: Failure if a setting is invalid, or conflicts with another.
    """
    wanted = {name: setting for name, setting in _given(environ).items() if not _is_decided(setting, environ)}
    variables = {setting.variable: environ[setting.variable] for setting in wanted.values()}
    members = ",".join(f"{node}={HOST}:{node}" for node in range(1, nodes + 1))
    try:
        config = load({"node": "1", "dir": ".", "cluster": members}, variables)
    except ConfigError as error:
        raise UsageFailure(str(error)) from None
    return {setting.key: getattr(config, name) for name, setting in wanted.items()}


def ignored(environ: Mapping[str, str], directory: Path, configs: Collection[NodeConfig]) -> Iterator[str]:
    """Yield a line for each setting in the environment that nodes of the cluster in `directory` do not follow."""
    yield from misspelt(environ)
    for name, setting in _given(environ).items():
        if setting.key == "tls_revoked_keys":  # No generated file sets it, because older releases would refuse that.
            yield f"{setting.variable} is ignored: set {setting.key} in {directory}/node*.toml, and restart the nodes"
        elif _is_decided(setting, environ):
            yield f"{setting.variable} is ignored: `paxoskv cluster` decides {setting.key} for each of its nodes"
        elif not all(_follows(config, name, setting, environ) for config in configs):
            yield (
                f"{setting.variable} is ignored: the environment is read only when a cluster is created. To change"
                f" {setting.key}, edit {directory}/node*.toml. Settings that all nodes must share cannot be changed"
            )


def _given(environ: Mapping[str, str]) -> dict[str, Setting]:
    """Return the settings that the environment names, by the name of their field."""
    return {name: setting for name, setting in settings().items() if setting.variable in environ}


def _is_decided(setting: Setting, environ: Mapping[str, str]) -> bool:
    """Whether `paxoskv cluster` decides this setting. Nodes cannot share an HTTP address, but can all have none."""
    return setting.key in _DECIDED or (setting.key == "listen_http" and environ[setting.variable] != NO_HTTP)


def _follows(config: NodeConfig, name: str, setting: Setting, environ: Mapping[str, str]) -> bool:
    try:
        return bool(getattr(config, name) == setting.from_text(environ[setting.variable]))
    except ConfigError:
        return False
