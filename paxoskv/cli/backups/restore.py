"""`restore`: create a cluster from a backup, either locally or one node at a time."""

from __future__ import annotations

import asyncio
import os
import secrets
import time
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any

import click

from paxoskv.backup.first_revision import UnsafeRevision, first_revision
from paxoskv.backup.reader import Backup
from paxoskv.backup.restore import found_node, whole_or_nothing
from paxoskv.cli.backups.error_messages import opened
from paxoskv.cli.common.atomic_files import FileName
from paxoskv.cli.common.failures import DONE, UsageFailure
from paxoskv.cli.common.options import output_option
from paxoskv.cli.common.output import count_text, escape, print_document
from paxoskv.cli.common.signals import interruptible
from paxoskv.cli.local import create_and_preflight, directory_layout as files
from paxoskv.client_config.choices import BASE_PORT_MAX, BASE_PORT_MIN, DEFAULT_DIRECTORY, NODES_MAX
from paxoskv.internal.command_lines import command_line
from paxoskv.node.config import ConfigError, NodeConfig, load
from paxoskv.node.process.founding_record import RESTORED_NAME, save_charter

COMMAND = "paxoskv restore"

DEFAULT_TOKEN = NodeConfig.__dataclass_fields__["cluster_token"].default

REVISION_MAX = 1 << 60
"""Lease numbers start at the revision too, and those from 2**62 on mean a key's own TTL."""


@click.command("restore")
@click.argument("path", metavar="FILE", type=FileName(takes_stream=True))
@click.option(
    "--dir",
    "directory",
    type=click.Path(file_okay=False, path_type=Path),
    help="New or empty directory for the local cluster (default: .paxoskv), or for a single node.",
)
@click.option("--nodes", type=click.IntRange(1, NODES_MAX), help="Local cluster: number of nodes (default: 3).")
@click.option(
    "--base-port", type=click.IntRange(BASE_PORT_MIN, BASE_PORT_MAX), help="Local cluster: base port (default: 7300)."
)
@click.option("--config", "file", type=click.Path(path_type=Path), help="Single node: its configuration file.")
@click.option("--node", metavar="N", help="Single node: its number.")
@click.option("--cluster", metavar="1=HOST:PORT,...", help="Single node: all founding members.")
@click.option("--cluster-token", metavar="TOKEN", help="Single node: a new token, the same for all members.")
@click.option(
    "--revision",
    type=click.IntRange(1, REVISION_MAX),
    metavar="N",
    help="The new cluster's first revision, the same for all members (default: the time in microseconds).",
)
@click.option(
    "--allow-low-revision",
    "may_be_low",
    is_flag=True,
    help="Accept a --revision below the backup's time in microseconds. No earlier cluster may have reached it.",
)
@click.option("--without-users", is_flag=True, help="Omit users and roles, so that all clients have full access.")
@output_option
def restore_command(
    path: Path,
    as_json: bool,
    directory: Path | None,
    nodes: int | None,
    base_port: int | None,
    file: Path | None,
    revision: int | None,
    may_be_low: bool,
    without_users: bool,
    **founder: str | None,
) -> int:
    """Create a new cluster with the keys, leases and users in the backup FILE.

    A FILE of - is standard input. The new cluster refuses nodes and clients of the old one.

    \b
      paxoskv restore FILE --dir D                    3 nodes on this machine: then `paxoskv cluster up --dir D`
      paxoskv restore FILE --config F --revision N    a single node: then `paxoskv node --config F`

    Client sessions are not restored. Leases keep their remaining time. The revision starts at the time in microseconds,
    so new fencing tokens are higher than all earlier ones. Nodes that are restored one by one need the same number.
    Compute it once for each restore:

    \b
      N=$(date +%s)000000

    See `paxoskv docs backup`.
    """
    is_founder = file is not None or any(founder.values())
    if is_founder and (nodes or base_port):
        raise UsageFailure(
            "--nodes and --base-port are for a local cluster, and cannot be used to restore a single node"
        )
    with interruptible(), opened(path, "restore") as backup:
        if is_founder:
            config = _founder(backup, {"dir": None if directory is None else str(directory), **founder}, file)
            first = _first_revision(backup, revision, may_be_low, is_whole_cluster=len(config.cluster) == 1)
            with whole_or_nothing(config.directory, COMMAND):
                asyncio.run(_found(backup, without_users, first, [], config))
                save_charter(config.directory / RESTORED_NAME, config)
            made, what = {"directory": str(config.directory), "node": config.node}, f"node {config.node}"
            following = "when all nodes are restored, start them without --bootstrap"
        else:
            first = _first_revision(backup, revision, may_be_low, is_whole_cluster=True)
            found = partial(_found, backup, without_users, first, [])
            layout = _local(directory or Path(DEFAULT_DIRECTORY), nodes, base_port, found)
            config = create_and_preflight.read_config(layout, 1)
            count = len(layout.nodes)
            made, what = {"directory": str(layout.directory), "nodes": count}, count_text(count, "node")
            up = command_line("paxoskv cluster up", dir=layout.directory)
            following = f"start {'it' if count == 1 else 'them'} with: {up}"
    facts = backup.facts
    if as_json:
        counted = {"revision": first, "keys": facts.keys, "leases": facts.leases}
        counted["users"] = 0 if without_users else facts.users
        print_document({**made, "cluster": config.cluster_id, **counted})
    else:
        keys = count_text(facts.keys, "key")
        click.echo(escape(f"{what} in {made['directory']} with {keys} of revision {facts.revision}; {following}"))
    return DONE


def _first_revision(backup: Backup, chosen: int | None, may_be_low: bool, *, is_whole_cluster: bool) -> int:
    now_us = time.time_ns() // 1000
    try:
        return first_revision(backup.facts, chosen, now_us, is_whole_cluster=is_whole_cluster, may_be_low=may_be_low)
    except UnsafeRevision as error:
        raise UsageFailure(str(error)) from None


def _local(
    directory: Path, nodes: int | None, base_port: int | None, found: Callable[[NodeConfig], Coroutine[Any, Any, None]]
) -> files.Layout:
    with whole_or_nothing(directory, COMMAND), files.locked(directory):
        layout = create_and_preflight.prepare(directory, nodes, base_port, None, False, os.environ)
        return create_and_preflight.found_with_state(layout, found)


def _founder(backup: Backup, flags: dict[str, str | None], file: Path | None) -> NodeConfig:
    """Return the configuration of a founding member. Raises: Failure if it could match the old cluster."""
    try:
        # A restore opens no port, so it needs no TLS. A file is checked in full, because the node will start with it.
        config = load({**flags, "insecure": file is None}, os.environ, file)
    except ConfigError as error:
        where = "" if file else ". Settings without a flag here come from --config FILE"
        raise UsageFailure(f"{error}{where}") from None
    if config.cluster_token == DEFAULT_TOKEN or config.cluster_id == backup.facts.cluster:
        raise UsageFailure(
            "the new cluster needs its own cluster_token to keep out members of the old one. Put the same random"
            f" token, such as {secrets.token_hex(8)}, in the configuration of every node"
        )
    return config


async def _found(backup: Backup, without_users: bool, revision: int, founded: list[Path], config: NodeConfig) -> None:
    """Create a member, and add its directory to `founded`, those of its cluster so far."""
    token, sibling = None if without_users else config.cluster_token, founded[0] if founded else None
    await found_node(
        backup, config.directory, config.cluster_id, config.node, config.kv_limits, revision, token, sibling
    )
    founded.append(config.directory)
