"""Scrubbing: rereads a journal in use, in small steps, to find damage that occurred after writing (P5)."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice

from paxoskv.paxos.ballot import Slot
from paxoskv.storage.identity import IDENTITY_SEAL
from paxoskv.storage.records import READ_META, Row, RowChecksums, checked_payload, decode_vote
from paxoskv.storage.recovery import SLOT_MAX, Reader
from paxoskv.storage.sqlite_connection import Connection

ROWS_MAX = 32
BYTES_MAX = 256 << 10
"""The limits of one step, which keep the connection's thread busy for less time than a commit does."""

LOST_MAX = 1024
"""The most missing rows that one step reports. The others are found in the next pass."""

_MEND_META = "UPDATE meta SET payload = ?, checksum = ? WHERE name = ? AND payload IS ? AND checksum IS ?"
_ADD_META = "INSERT OR IGNORE INTO meta(name, payload, checksum) VALUES (?, ?, ?)"


@dataclass(frozen=True, slots=True)
class Inspection:
    """One step's result. rows: number read. damaged: slots with a bad or missing row. next_slot: None at the end."""

    rows: int
    damaged: tuple[Slot, ...]
    next_slot: Slot | None


class Inspector:
    """Reads rows again and compares their checksums."""

    def __init__(self, connection: Connection, seal: RowChecksums, reader: Reader) -> None:
        self._connection = connection
        self._seal = seal
        self._reader = reader

    async def votes(self, from_slot: Slot, commit_slot: Slot) -> Inspection:
        """Verify the next rows from `from_slot` on. Slots up to `commit_slot` must have one. Raises: StorageError."""
        rows = await self._reader.rows(from_slot, SLOT_MAX, BYTES_MAX, ROWS_MAX)
        damaged = [row[0] for row in rows if decode_vote(self._seal, row) is None]
        lost = islice(_lost(from_slot, commit_slot, rows), LOST_MAX)
        return Inspection(len(rows), tuple(sorted([*damaged, *lost])), rows[-1][0] + 1 if rows else None)

    async def repair_meta(self, good: Callable[[], Mapping[str, Row]]) -> int:
        """Rewrite the damaged rows of `meta`, and return their number.

        good: returns the current correct rows. A row is replaced only if it is still the damaged one: the writer may
        have written a newer one meanwhile, and a promise is never lowered (P1a). Raises: StorageError.
        """
        found = {row[0].decode(errors="replace"): row[1:] for row in await self._connection.query(READ_META)}
        damaged = [name for name in good() if not self._is_sound(name, found.get(name))]
        for name in damaged:
            row = found.get(name)
            if row is None:
                await self._connection.query(_ADD_META, (name, *good()[name]))
            else:
                await self._connection.query(_MEND_META, (*good()[name], name, *row))
        return len(damaged)

    def _is_sound(self, name: str, row: Row | None) -> bool:
        seal = IDENTITY_SEAL if name == "identity" else self._seal
        return row is not None and checked_payload(seal, name.encode(), row) is not None


def _lost(from_slot: Slot, commit_slot: Slot, rows: Sequence[Row]) -> Iterator[Slot]:
    """Yield the chosen slots that lack a row before or between `rows`, or all remaining ones if `rows` is empty."""
    expected = from_slot
    for row in rows:
        yield from range(expected, min(row[0], commit_slot + 1))
        expected = row[0] + 1
    if not rows:
        yield from range(expected, commit_slot + 1)
