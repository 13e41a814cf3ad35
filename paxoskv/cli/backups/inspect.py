"""`inspect`: describe and verify a data directory or a backup, without changing it."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

import click

from paxoskv.cli.backups.error_messages import explained, opened
from paxoskv.cli.common.atomic_files import STANDARD_STREAM, FileName
from paxoskv.cli.common.failures import CORRUPT, DONE, UsageFailure
from paxoskv.cli.common.options import output_option
from paxoskv.cli.common.output import count_text, escape, print_document, print_result, table
from paxoskv.client_config.choices import FILE_NAME
from paxoskv.node.config import ConfigError, NodeConfig, load
from paxoskv.node.process.offline_inspection import DirectoryContents, VoteFound, examine
from paxoskv.storage.checkpoints import NEWEST, OLDER
from paxoskv.storage.startup_checks import JOURNAL_NAME, MARK_NAME, WAL_NAME

SLOTS_SHOWN = 8
_TRACES = (JOURNAL_NAME, WAL_NAME, MARK_NAME, NEWEST, OLDER)


@click.command("inspect")
@click.argument("path", metavar="PATH", type=FileName(takes_stream=True))
@click.option(
    "--config",
    "file",
    type=click.Path(path_type=Path),
    help="The node's configuration, needed if it sets session or lease limits (default: PATH.toml, if it exists).",
)
@click.option(
    "--votes",
    type=click.IntRange(min=1),
    metavar="N",
    help="Also show a stopped node's promise, and its votes in the last N slots with their keys and values.",
)
@output_option
def inspect_command(path: Path, as_json: bool, file: Path | None, votes: int | None) -> int:
    """Describe and verify a data directory or a backup. The exit code is 5 if it is damaged.

    Every record and checkpoint is verified, and the directory is not changed. The journal is copied to the temporary
    directory (TMPDIR), and the whole state is loaded into memory.
    """
    if path == STANDARD_STREAM or (path.exists() and not path.is_dir()):
        if votes:
            raise UsageFailure("a backup holds no votes: use --votes with the data directory of a node")
        return _show_backup(path, as_json)
    check_directory(path)
    with explained(path):
        found = asyncio.run(examine(path, partial(configuration_of, path, file), votes or 0))
    document, lines = _document(found), [*map(escape, _lines(found))]
    if votes and found.journal is not None:
        document["votes"] = [asdict(vote) for vote in found.votes]
        lines += ["", f"promised: no vote in a ballot below {found.journal.promised}", _votes_table(found.votes)]
    print_result(as_json, document, "\n".join(lines))
    return CORRUPT if found.problems else DONE


def check_directory(directory: Path) -> None:
    """Check that this is a node's data directory. Raises: Failure."""
    logging.getLogger("paxoskv").addHandler(logging.NullHandler())  # the report covers what a start would log
    if not directory.exists():
        raise UsageFailure(f"{directory} does not exist")
    if not any((directory / name).exists() for name in _TRACES):
        hint = f": choose one of its nodes, such as {directory / 'node1'}" if (directory / FILE_NAME).exists() else ""
        raise UsageFailure(f"{directory} is not a node's data directory{hint}")


def configuration_of(path: Path, file: Path | None, node: int) -> NodeConfig | None:
    """Return the configuration that was named, or the one that `paxoskv cluster` keeps beside a directory."""
    beside = path.absolute().with_suffix(".toml")
    if file is None and not beside.is_file():
        return None
    try:
        return load({"dir": str(path), "node": str(node)}, {}, file or beside)
    except ConfigError as error:
        if file is None:
            return None
        raise UsageFailure(str(error)) from None


def _show_backup(path: Path, as_json: bool) -> int:
    with opened(path, "inspect") as backup:
        backup.check_keys()
        facts = asdict(backup.facts)
    if as_json:
        print_document({"kind": "backup", "file": str(path), "size_bytes": backup.size_bytes, **facts, "sound": True})
    else:
        rows = [(name, str(value), meaning) for name, value, meaning in backup.facts.rows()]
        click.echo(table([("FACT", "VALUE", "MEANING"), *rows]))
        click.echo(escape(f"{path} is sound: `paxoskv restore` can create a cluster from it"))
    return DONE


def _document(found: DirectoryContents) -> dict[str, Any]:
    identity, journal, machine = found.identity, found.journal, found.machine
    return {
        "kind": "node",
        "directory": str(found.directory),
        "pid": found.pid,
        "cluster": identity and identity.cluster,
        "node": identity and identity.node,
        "incarnation": identity and identity.incarnation,
        "peers": found.peers,
        "promised": journal and list(journal.promised),
        "compacted_slot": journal and journal.compacted_slot,
        "commit_slot": journal and journal.known_slot,
        "open_slots": journal and sorted(journal.open_votes),
        "damaged_slots": journal and list(journal.faulty),
        "revision": machine and machine.revision,
        "keys": machine and machine.keys,
        "leases": machine and machine.leases,
        "sessions": machine and machine.sessions,
        "digest": machine and machine.digest(),
        "checkpoints": [asdict(one) for one in found.checkpoints],
        "files": found.files,
        "sound": not found.problems if found.unread is None else None,
        "problems": found.problems,
        "unread": found.unread,
    }


def _lines(found: DirectoryContents) -> list[str]:
    """Return the report as lines of text."""
    lines = [str(found.directory)]
    if found.identity is not None:
        others = f", with known peers {', '.join(map(str, found.peers))}" if found.peers else ""
        lines.append(f"  node {found.identity.node} of cluster {found.identity.cluster}{others}")
    if (machine := found.machine) is not None:
        counted = [count_text(machine.keys, "key"), count_text(machine.leases, "lease")]
        counted.append(count_text(machine.sessions, "session"))
        lines.append(f"  revision {machine.revision} at slot {machine.applied_slot}: {', '.join(counted)}")
    if (journal := found.journal) is not None:
        first, last = journal.compacted_slot + 1, journal.known_slot
        slots = f"slots {first} to {last}" if first <= last else "no slots after the checkpoints"
        lines.append(f"  journal: {slots}, {_open(journal.open_votes)}, ballot {journal.promised} promised")
    for one in found.checkpoints:
        text = f"slot {one.slot}, revision {one.revision}, {count_text(one.keys, 'key')}"
        lines.append(f"  {one.file}: {text if one.problem is None else 'damaged'}")
    lines += [f"  {size:>14,} bytes  {name}" for name, size in found.files.items()]
    lines += [f"damaged: {problem}" for problem in found.problems]
    if found.unread is not None:
        lines.append(f"not fully checked: {found.unread}")
    elif not found.problems:
        lines.append("sound: the node can start")
    return lines


def _votes_table(votes: list[VoteFound]) -> str:
    """Return a table with a row for each command."""
    rows = [("SLOT", "BALLOT", "STATE", "COMMANDS")]
    for vote in votes:
        first, *others = vote.commands or [""]
        rows.append((str(vote.slot), str(vote.ballot or ""), vote.state, first))
        rows += [("", "", "", command) for command in others]
    return table(rows) if votes else "the journal holds no votes"


def _open(slots: Collection[int]) -> str:
    """Describe the votes that this node does not know to be chosen."""
    if not slots:
        return "no open vote"
    more = ", ..." if len(slots) > SLOTS_SHOWN else ""
    return f"open votes in {', '.join(map(str, sorted(slots)[:SLOTS_SHOWN]))}{more}"
