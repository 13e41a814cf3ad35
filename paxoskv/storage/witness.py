"""The witness: a file beside SQLite's with the sequence number of the last commit, which reveals a lost one (P86).

SQLite's own files cannot show that their end is missing. A damaged last commit looks like a torn one, and an old log
that is laid over the database leaves an intact older journal. Peers may notice that (P4), but a single node has none.

The number is written after its commit is synced, so it is never ahead of an intact journal. It is written before the
commit is answered, so it covers every acknowledged write. It is never synced: it outlives a killed process in the page
cache, and a power cut can only make it lag or tear it. A witness that lags, is damaged or missing, or belongs to
another journal refuses nothing. That also allows running a version that does not know the file.
"""

from __future__ import annotations

import logging
import os
import struct
import zlib
from pathlib import Path

from msgspec import Struct

from paxoskv.internal.disk_room import is_full
from paxoskv.paxos.ballot import Slot
from paxoskv.storage.bad_sectors import SECTOR_BYTES, read_or_zeros
from paxoskv.storage.data_directory import FILE_MODE, usable
from paxoskv.storage.errors import CommitsLost
from paxoskv.storage.startup_checks import JOURNAL_NAME, has_journal
from paxoskv.storage.vote_scan import Recovered

WITNESS_NAME = "journal.seq"

_CHECKSUM = struct.Struct(">I")
_NUMBERS = struct.Struct(">QQ")

log = logging.getLogger(__name__)


class LastCommit(Struct, frozen=True):
    """What a witness holds. Neither number ever falls in an intact journal.

    incarnation: that of the journal. seq: the commit's sequence number.
    gapless_slot: after the commit, every slot up to this one had a vote or was trimmed.
    """

    incarnation: str
    seq: int
    gapless_slot: Slot


class Witness:
    """Writes the witness of a directory. Only SQLite's thread uses it, so a slow disk never blocks the event loop."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / WITNESS_NAME
        self._fd: int | None = None
        self._has_warned = False

    def write(self, commit: LastCommit) -> None:
        """Record a durable commit. Raises: OSError.

        On a full disk the witness lags until a later commit finds room, because promises have to go on there (P9).
        """
        try:
            if self._fd is None:
                self._fd = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, FILE_MODE)
            os.pwrite(self._fd, encode_witness(commit), 0)
        except OSError as error:
            if not is_full(error):
                raise
            if not self._has_warned:
                self._has_warned = True
                log.warning("no room to record the number of the last commit", extra={"file": str(self._path)})

    def close(self) -> None:
        """Close the file. A second call does nothing."""
        fd, self._fd = self._fd, None
        if fd is not None:
            os.close(fd)


def encode_witness(commit: LastCommit) -> bytes:
    """Return the contents of the file: a checksum, the numbers and the incarnation. The size never changes."""
    summed = _NUMBERS.pack(commit.seq, commit.gapless_slot) + commit.incarnation.encode()
    return _CHECKSUM.pack(zlib.crc32(summed)) + summed


def decode_witness(content: bytes) -> LastCommit | None:
    """Return the record in the contents of a file, or None if they are damaged."""
    checksum, summed = content[: _CHECKSUM.size], content[_CHECKSUM.size :]
    if len(summed) <= _NUMBERS.size or int.from_bytes(checksum) != zlib.crc32(summed):
        return None
    return LastCommit(summed[_NUMBERS.size :].decode(errors="replace"), *_NUMBERS.unpack_from(summed))


def read_witness(directory: Path) -> LastCommit | None:
    """Return the witness of a directory, or None if it is missing or damaged. Raises: OSError.

    The file is opened for writing too, so that wrong permissions show now, and not as a failed disk at a commit.
    """
    try:
        with (directory / WITNESS_NAME).open("r+b") as file:
            return decode_witness(read_or_zeros(file.fileno(), SECTOR_BYTES, 0))
    except FileNotFoundError:
        return None


def check_witness(directory: Path, incarnation: str, found: Recovered) -> None:
    """Refuse a journal that has less than its witness records. Raises: CommitsLost, DirectoryUnusable.

    A witness that proves nothing is removed, because it may be too long to overwrite, or lie in an unreadable sector.
    """
    with usable(directory):
        last = read_witness(directory)
        if last is None or last.incarnation != incarnation:
            (directory / WITNESS_NAME).unlink(missing_ok=True)
            return
    if loss := lost_commits(last, found.seq) or _lost_vote(last, found):
        raise CommitsLost(
            f"{directory / JOURNAL_NAME} {loss}, so acknowledged writes may be missing. If this directory is a copy,"
            " stop the original node and copy it again, into an empty directory. Otherwise replace this node by a new"
            " one, which needs a running majority. If it is the only node, or a majority has this error, stop all nodes"
            " and use `paxoskv recover`"
        )


def check_bootstrap(directory: Path) -> None:
    """Refuse to bootstrap a member again whose witness has outlived its journal. Raises: StorageError.

    A single node would start with an empty store. A node that rejoins gets a new number, so it needs no such check.
    """
    with usable(directory):
        is_lost = not has_journal(directory) and read_witness(directory) is not None
    if is_lost:
        raise CommitsLost(
            f"{directory / JOURNAL_NAME} is missing, but {WITNESS_NAME} shows that this node has run, so --bootstrap"
            " would drop its writes. Put the file back, or replace this node by a new one. If it is the only node,"
            " restore a backup, or empty the directory to begin with an empty store"
        )


def lost_commits(last: LastCommit, seq: int) -> str:
    """Return what a journal that ends at `seq` has lost, as the rest of a sentence about that journal, or ""."""
    count = last.seq - seq
    if count <= 0:
        return ""
    commits = "commit" if count == 1 else f"{count:,} commits"
    return f"has lost its last {commits} (it ends at number {seq}, but {WITNESS_NAME} has {last.seq})"


def _lost_vote(last: LastCommit, found: Recovered) -> str:
    """Like `lost_commits`, for a vote that is gone although a later commit is there.

    An old log can replace one page of the database and spare the next. The scan misses a vote of that page only if it
    was not known to be chosen, because the node might then never have voted in the slot.
    """
    slot = found.gapless_slot + 1
    return f"has lost its vote in slot {slot}, which {WITNESS_NAME} records" if slot <= last.gapless_slot else ""
