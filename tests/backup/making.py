"""Backups without a cluster: of a machine, through the bytes that a node would send."""

from __future__ import annotations

from functools import cache, partial
from pathlib import Path
from random import Random

from paxoskv.backup.destinations import NamedFile
from paxoskv.backup.reader import Backup, connect_to, read_backup
from paxoskv.backup.writer import BackupWriter
from paxoskv.kv.snapshots.snapshot import SnapshotKind
from paxoskv.kv.state_machine import Machine
from paxoskv.paxos.ballot import Ballot
from paxoskv.storage.checkpoint_framing import Framer, Head
from tests.kv.logs import LIMITS, random_log

CLUSTER = "0123456789abcdef0123456789abcdef"
FIRST_REVISION = 4 * 10**15
"""A time in microseconds that no clock has reached, so a cluster that is restored with it starts exactly there."""


@cache
def machine_of(seed: int) -> Machine:
    """A machine after a random life."""
    machine = Machine(LIMITS)
    for slot, value in enumerate(random_log(seed), 1):
        machine.apply(slot, value)
    return machine


def sent(machine: Machine, form: SnapshotKind = SnapshotKind.WHOLE) -> bytes:
    """What a node sends of its state."""
    framer = Framer()
    parts = [framer.begin(Head(machine.applied_slot, Ballot(7, 2)))]
    for piece in (*machine.snapshot(form), b""):
        parts += framer.add(piece)
    return b"".join(parts)


def write(path: Path, state: bytes, random: Random | None = None, *, overwrite: bool = False) -> Backup:
    """Write a backup of what was sent, in portions of random sizes if `random` is given."""
    draft = BackupWriter(NamedFile(path, overwrite))
    try:
        draft.begin()
        at = 0
        while at < len(state):
            size = random.randint(1, 3000) if random else len(state)
            draft.take(state[at : at + size])
            at += size
        draft.finish(CLUSTER, 2)
    finally:
        draft.discard()
    return verified_backup(path)


def verified_backup(path: Path) -> Backup:
    """Verify every byte and every number of a file, and return the backup. Raises: as `read_backup`."""
    with path.open("rb") as file:
        backup = read_backup(path, file, partial(connect_to, path))
    backup.check_keys()
    return backup
