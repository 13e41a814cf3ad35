"""The record of a clean stop, which shows whether a write-ahead log belongs to the database beside it (P69).

A clean stop removes the log. So if the directory is then copied over an earlier copy, the log of that copy stays, and
SQLite would lay its old pages over the complete database. To prevent that, a stop merges the log and then records two
facts. They are stored in the database, because a separate file could be left over too.

- The row `stop` of `meta` lists the logs that the latest stops have merged.
- The promise gets a negative sequence number, which says that the database is *closed*: it needs no log. A node
  rewrites the promise when it starts, and merges that write before it votes or creates the marker. That withdraws
  this fact.
"""

from __future__ import annotations

import sqlite3
import struct
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path

from paxoskv.storage.errors import StorageError
from paxoskv.storage.identity import decode_identity
from paxoskv.storage.records import (
    READ_META,
    Row,
    RowChecksums,
    checked_payload,
    decode_compaction,
    decode_promise,
    encode_compaction,
    encode_promise,
)
from paxoskv.storage.sqlite_wal_check import Cycle

STOPS_MAX = 16
"""How many stops the record lists. All rows of `meta` have to fit into one page."""

SAVE_STOP = (
    "INSERT OR REPLACE INTO meta(name, payload, checksum)"
    " SELECT * FROM (VALUES ('stop', ?, ?), ('promise', ?, ?), ('compaction', ?, ?))"
    " WHERE (SELECT CAST(payload AS BLOB) FROM meta WHERE name = 'promise') = ?"
    " AND (SELECT CAST(payload AS BLOB) FROM meta WHERE name = 'compaction') = ?"
)
"""Writes nothing if another task has changed a row since it was read, because a promise is never lowered (P1a)."""

_CYCLE = struct.Struct(">2I")
_NO_ROW = (None, None)


class Origin(Enum):
    """Where a log comes from."""

    OWN = auto()
    """The record has nothing against it."""

    STALE = auto()
    """The database is closed, and has every commit of the log."""

    FOREIGN = auto()
    """It does not continue the database, but it is not proved which of the two is newer."""


@dataclass(frozen=True, slots=True)
class CleanStop:
    """The record. payload: that of the row `stop`. is_closed: no node has begun to write since."""

    payload: bytes
    is_closed: bool

    def origin(self, cycle: Cycle | None, read_meta_page: Callable[[], bytes | None]) -> Origin:
        """Judge a log by its cycle, or None if its header is damaged, and by its page of `meta`, if it has one."""
        if cycle is None:
            return Origin.FOREIGN if self.is_closed else Origin.OWN
        merged = [Cycle(*fields) for fields in _CYCLE.iter_unpack(self.payload)]
        is_listed = any(cycle.log_id == last.log_id and cycle.number <= last.number for last in merged)
        if not is_listed and not self.is_closed:
            return Origin.OWN  # this is the usual start after a kill, which need not wait for the page
        meta_page = read_meta_page()
        has_record = meta_page is not None and self.payload in meta_page
        if is_listed and not has_record:  # a cycle without a commit does not end, so it may have received the record
            return Origin.STALE if self.is_closed else Origin.FOREIGN
        is_of_this_stop = cycle.log_id == merged[0].log_id
        is_of_next_start = cycle.number == 0 and (has_record or meta_page is None)
        return Origin.OWN if is_of_this_stop or is_of_next_start else Origin.FOREIGN


def encode_stop(seal: RowChecksums, meta: Iterable[Row], merged: Cycle) -> Row | None:
    """Return the parameters of SAVE_STOP, or None if the database is still closed or a row is damaged.

    meta: the result of READ_META. merged: a cycle of the log that is durable in the database.
    """
    rows = _by_name(meta)
    promise = decode_promise(seal, rows.get(b"promise", _NO_ROW))
    compaction = decode_compaction(seal, rows.get(b"compaction", _NO_ROW))
    if promise is None or compaction is None or promise.seq < 0:
        return None
    earlier = checked_payload(seal, b"stop", rows.get(b"stop", _NO_ROW)) or b""
    payload = (_CYCLE.pack(*merged) + earlier)[: STOPS_MAX * _CYCLE.size]
    checksum = seal.checksum(b"stop", payload)
    return (
        payload,
        checksum,
        *encode_promise(seal, promise._replace(seq=_closed_seq(checksum))),
        # The journal's sequence number is the highest one in any row, and must not fall (P4).
        *encode_compaction(seal, compaction._replace(seq=max(promise.seq, compaction.seq))),
        rows[b"promise"][0],
        rows[b"compaction"][0],
    )


def read_stop(journal: Path) -> CleanStop | None:
    """Return the record in a database, or None if it has no intact one. Ignores the log, and changes no file.

    Raises: OSError.
    """
    try:
        with closing(sqlite3.connect(f"{journal.absolute().as_uri()}?mode=ro&immutable=1", uri=True)) as connection:
            connection.text_factory = bytes
            connection.executescript("PRAGMA trusted_schema = OFF; PRAGMA cell_size_check = ON")
            rows = _by_name(connection.execute(READ_META))
        seal = RowChecksums(decode_identity(rows.get(b"identity", _NO_ROW), str(journal)).cluster)
    except (sqlite3.Error, UnicodeDecodeError, StorageError) as error:
        if getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_CANTOPEN:
            raise OSError(f"{journal}: {error}") from error
        return None  # A half merged database is readable only with its log. Real damage is reported once it is open.
    payload = checked_payload(seal, b"stop", rows.get(b"stop", _NO_ROW))
    if payload is None:
        return None
    promise = decode_promise(seal, rows.get(b"promise", _NO_ROW))
    return CleanStop(payload, promise is not None and promise.seq == _closed_seq(rows[b"stop"][1]))


def _closed_seq(checksum: int) -> int:
    """Derive a negative number from the row `stop`, so that a torn page cannot pair the facts of different stops."""
    return min(checksum, ~checksum)


def _by_name(meta: Iterable[Row]) -> Mapping[bytes, Row]:
    return {row[0]: row[1:] for row in meta}
