"""`restore`: create a cluster from a backup, either locally or one node at a time."""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any

import click

from paxoskv.backup.first_revision import first_revision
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
from paxoskv.kv.command_schema import RESTORED_REVISION_MAX
from paxoskv.node.config import ConfigError, NodeConfig, load
from paxoskv.node.process.founding_record import RESTORED_NAME, save_charter

COMMAND = "paxoskv restore"

DEFAULT_TOKEN = NodeConfig.__dataclass_fields__["cluster_token"].default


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
    type=click.IntRange(0, RESTORED_REVISION_MAX),
    default=0,
    metavar="N",
    help="A lower bound for the revision, the same for all members. Only for a wrong clock: choose a number above"
    " every earlier revision, and a new one for each restore.",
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
    revision: int,
    without_users: bool,
    **founder: str | None,
) -> int:
    """Create a new cluster with the keys, leases and users in the backup FILE.

    A FILE of - is standard input. The new cluster refuses nodes and clients of the old one.

    \b
      paxoskv restore FILE --dir D       3 nodes on this machine: then `paxoskv cluster up --dir D`
      paxoskv restore FILE --config F    a single node: then `paxoskv node --config F`

    Client sessions are not restored. Leases keep their remaining time. Before the first write, the leader raises the
    revision to its time in microseconds. If its clock is correct, new fencing tokens are higher than all earlier ones.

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
            with whole_or_nothing(config.directory, COMMAND):
                asyncio.run(_found(backup, without_users, revision, [], config))
                save_charter(config.directory / RESTORED_NAME, config)
            made, what = {"directory": str(config.directory), "node": config.node}, f"node {config.node}"
            following = "when all nodes are restored, start them without --bootstrap"
        else:
            found = partial(_found, backup, without_users, revision, [])
            layout = _local(directory or Path(DEFAULT_DIRECTORY), nodes, base_port, found)
            config = create_and_preflight.read_config(layout, 1)
            count = len(layout.nodes)
            made, what = {"directory": str(layout.directory), "nodes": count}, count_text(count, "node")
            up = command_line("paxoskv cluster up", dir=layout.directory)
            following = f"start {'it' if count == 1 else 'them'} with: {up}"
    facts = backup.facts
    if as_json:
        counted = {"revision": first_revision(facts, revision), "keys": facts.keys, "leases": facts.leases}
        counted["users"] = 0 if without_users else facts.users
        print_document({**made, "cluster": config.cluster_id, **counted})
    else:
        keys = count_text(facts.keys, "key")
        click.echo(escape(f"{what} in {made['directory']} with {keys} of revision {facts.revision}; {following}"))
    return DONE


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
