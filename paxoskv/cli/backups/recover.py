"""`recover`: create a backup from one node's data after a permanent loss of quorum."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import chain
from pathlib import Path

import click

from paxoskv.backup.writer import BackupWriter, Written
from paxoskv.cli.backups.error_messages import explained
from paxoskv.cli.backups.inspect import check_directory, configuration_of
from paxoskv.cli.backups.standard_streams import destination_of
from paxoskv.cli.common.atomic_files import FileName, print_written
from paxoskv.cli.common.failures import CORRUPT, DONE, Failure
from paxoskv.cli.common.options import output_option
from paxoskv.cli.common.output import count_text, print_document, print_message
from paxoskv.cli.common.signals import interruptible
from paxoskv.kv.snapshots.snapshot import SnapshotKind
from paxoskv.node.process.state_salvage import NothingLeft, Rescued, rescue
from paxoskv.storage.checkpoint_framing import Framer, Head
from paxoskv.storage.data_directory import check_finished


@click.command("recover")
@click.argument("directory", metavar="DIR", type=click.Path(path_type=Path))
@click.argument("path", metavar="FILE", type=FileName(takes_stream=True))
@click.option("--config", "file", type=click.Path(path_type=Path), help="Configuration of the node, as for `inspect`.")
@click.option("--overwrite", is_flag=True, help="Replace FILE if it exists.")
@output_option
def recover_command(directory: Path, path: Path, as_json: bool, file: Path | None, overwrite: bool) -> int:
    """Create the backup FILE from the data directory DIR, after a permanent loss of quorum.

    `paxoskv restore FILE` then creates a new cluster, which refuses members of the old one. Writes that only the lost
    nodes had cannot be recovered. Writes that may or may not have been chosen are kept, because they may have been
    acknowledged. If several nodes survive, use the one for which `paxoskv inspect` shows the highest slot.

    Damaged data is skipped if it is not needed. If it is needed, FILE contains everything before it and the exit code
    is 5.
    """
    found = _rescued(directory, file)
    with interruptible(), explained(path), destination_of(path, overwrite, as_json) as destination:
        facts, _, warnings = _write(found, BackupWriter(destination))
    for warning in warnings:
        print_message(f"warning: {warning}")
    if as_json:
        counted = {"revision": facts.revision, "keys": facts.keys, "leases": facts.leases}
        slots = {"commit_slot": found.chosen_slot, "open_slots": found.kept}
        print_document(
            {"file": str(path), **counted, **slots, "left_out": found.left_out, "missing": found.missing or None}
        )
    else:
        kept = ", ".join(map(str, found.kept)) or "none"
        lines = [
            f"revision {facts.revision}, {count_text(facts.keys, 'key')}",
            f"chosen: slots up to {found.chosen_slot}; possibly chosen and kept: {kept}",
            *(f"damaged and skipped: {flaw}" for flaw in found.left_out),
            f"missing: {found.missing}. {_MISSING}" if found.missing else "all of this node's data was recovered",
        ]
        print_written(path, "\n".join(lines))
    return CORRUPT if found.missing else DONE


_MISSING = "Writes in them may have been acknowledged: first check whether another survivor has them"


def _rescued(directory: Path, file: Path | None) -> Rescued:
    check_directory(directory)
    with explained(directory):
        check_finished(directory)
        try:
            return asyncio.run(rescue(directory, partial(configuration_of, directory, file)))
        except NothingLeft as error:
            raise Failure(CORRUPT, "corrupt", f"nothing was recovered: {error}") from None


def _write(found: Rescued, draft: BackupWriter) -> Written:
    """Write the state as a node would send it to a client that asks for a backup."""
    framer = Framer()
    try:
        draft.begin()
        draft.take(framer.begin(Head(found.machine.applied_slot, found.promised)))
        for piece in chain(found.machine.snapshot(SnapshotKind.CONTENTS), [b""]):
            draft.take(b"".join(framer.add(piece)))
        return draft.finish(found.identity.cluster, found.identity.node)
    finally:
        draft.discard()
