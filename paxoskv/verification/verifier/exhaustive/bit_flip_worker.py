"""One flipped bit in a node's directory, and the worker process that tries many of them.

Opening the directory runs the production code: the lock, the checks of the files, and the verification of every row of
the journal. It needs no node, so hundreds of thousands of directories can be tested.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from pathlib import Path
from typing import NamedTuple

from paxoskv.paxos.ballot import Ballot, Vote
from paxoskv.storage.errors import StorageError
from paxoskv.storage.identity import Identity
from paxoskv.storage.journal import Journal
from paxoskv.storage.lockfile import DirectoryLock
from paxoskv.storage.startup_checks import MARK_NAME, WAL_NAME
from paxoskv.verification.verifier.exhaustive.power_failure import Files, write_files
from paxoskv.verification.workers import serve

_VOTE_BYTES_MAX = 1 << 20


class Flip(NamedTuple):
    """One bit in one file of the directory. how: the node was `killed` or `stopped`."""

    how: str
    file: str
    offset: int

    @property
    def bit(self) -> int:
        """The mask of the bit. It rotates through all eight with the offset."""
        return 1 << (self.offset + self.offset // 8) % 8

    def apply(self, files: Files) -> dict[str, bytes]:
        """Return the files with the bit flipped. A marker that is a link to the log shares its damage."""
        content = bytearray(files[self.file])
        content[self.offset] ^= self.bit
        is_linked = self.file == WAL_NAME and files.get(MARK_NAME) == files[WAL_NAME]
        return {**files, **dict.fromkeys((WAL_NAME, MARK_NAME) if is_linked else (self.file,), bytes(content))}

    def __str__(self) -> str:
        return f"{self.file} of a node that was {self.how}, byte {self.offset} ^ {self.bit:#04x}"


class Found(NamedTuple):
    """The outcome of one flip. why: explains a wrong outcome."""

    flip: Flip
    outcome: Outcome
    why: str


class Batch(NamedTuple):
    """Flips to try on the same files. root: where each process makes a directory of its own."""

    root: str
    cluster: str
    node: int
    files: Files
    flips: Sequence[Flip]

    async def run(self) -> list[Found]:
        """Open the directory once with each flip. Raises: RuntimeError if it cannot be opened without damage."""
        directory = Path(self.root) / f"flip-{os.getpid()}"
        before = await open_files(directory, self.files, self.cluster, self.node)
        if isinstance(before, Exception):
            raise RuntimeError(f"the directory cannot be opened even without damage: {before}") from before
        found = []
        for flip in self.flips:
            after = await open_files(directory, flip.apply(self.files), self.cluster, self.node)
            outcome = compare(before, after)
            found.append(Found(flip, outcome, "" if outcome.is_right else difference(before, after)))
        return found

    def __str__(self) -> str:
        return f"the flips from {self.flips[0]}"


# Reads what a node remembers from its directory, and detects whether damage has changed that silently


class Outcome(Enum):
    """The effect of damage. All but the last two are acceptable."""

    HARMLESS = "harmless"
    """The node remembers exactly what it did before."""

    REPAIRED = "repaired"
    """Some records are known to be damaged and will be fetched from peers. Everything else is unchanged."""

    REFUSED = "refused"
    """The directory is not opened: exit code 5, with the remedy."""

    DISOWNED = "disowned"
    """Its sequence number is behind the one that its peers know. They refuse it, and it exits with code 5."""

    CRASHED = "crashed"
    """Opening fails unexpectedly: exit code 70, without a remedy."""

    SILENT = "silent"
    """The node remembers something different, and nothing would detect it."""

    @property
    def is_right(self) -> bool:
        """Whether the outcome is acceptable."""
        return self not in (Outcome.CRASHED, Outcome.SILENT)


@dataclass(frozen=True, slots=True)
class Memory:
    """The contents of an opened directory. votes: of every slot that is not faulty. lives: the peers' incarnations."""

    identity: Identity
    promised: Ballot
    votes: Mapping[int, Vote]
    faulty: frozenset[int]
    seq: int
    lives: Mapping[int, str]


async def open_files(directory: Path, files: Files, cluster: str, node: int) -> Memory | Exception:
    """Write `files` to `directory` and open it as a starting node does. Return its contents, or the error."""
    write_files(directory, files)
    try:
        return await _open(directory, cluster, node)
    except Exception as error:  # noqa: BLE001 - any error that a damaged directory causes is a finding
        return error


def compare(before: Memory, after: Memory | Exception) -> Outcome:
    """Classify the difference between two openings."""
    if isinstance(after, Exception):
        return Outcome.REFUSED if isinstance(after, StorageError) else Outcome.CRASHED
    # A damaged last write counts as torn (P5). If it has raised the format, the node raises that again.
    if after.identity != replace(before.identity, format=min(before.identity.format, after.identity.format)):
        return Outcome.SILENT
    if after.seq < before.seq:
        return Outcome.DISOWNED
    known = all(after.votes.get(slot) == vote or slot in after.faulty for slot, vote in before.votes.items())
    invented = any(slot not in before.votes for slot in after.votes)
    if not known or invented or after.promised != before.promised or after.lives != before.lives:
        return Outcome.SILENT
    return Outcome.REPAIRED if after.faulty else Outcome.HARMLESS


def difference(before: Memory, after: Memory | Exception) -> str:
    """Describe what a node has forgotten or remembers wrongly."""
    if isinstance(after, Exception):
        return repr(after)
    pairs = {name: (getattr(before, name), getattr(after, name)) for name in ("identity", "promised", "seq", "lives")}
    found = [f"{name} {old} became {new}" for name, (old, new) in pairs.items() if old != new]
    changed = sorted(
        slot
        for slot in before.votes.keys() | after.votes.keys()
        if before.votes.get(slot) != after.votes.get(slot) and slot not in after.faulty
    )
    return ", ".join([*found, *[f"the votes in slots {changed[:10]} changed"] * bool(changed)])


async def _open(directory: Path, cluster: str, node: int) -> Memory:
    with DirectoryLock(directory):
        journal = await Journal.open(directory, cluster, node)
        try:
            found = journal.recovered
            votes = dict(found.open_votes)
            faulty = frozenset(found.faulty)
            for slot in range(found.compacted_slot + 1, found.known_slot + 1):
                if slot not in faulty:
                    votes.update(await journal.load(slot, slot, _VOTE_BYTES_MAX))
            lives = {peer: record.incarnation for peer, record in journal.peers.items()}
            return Memory(journal.identity, found.promised, votes, faulty, found.seq, lives)
        finally:
            await journal.close()


if __name__ == "__main__":
    serve(Batch, lambda batch: asyncio.run(batch.run()))
