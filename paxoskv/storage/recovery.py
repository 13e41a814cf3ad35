"""Reads the journal: at startup, and in parts later. Every row is verified before it is used (P5)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from pathlib import Path

from paxoskv.paxos.ballot import NO_BALLOT, Slot, Vote
from paxoskv.storage.checkpoints import NEWEST
from paxoskv.storage.errors import VoteDamaged, WrongIdentity
from paxoskv.storage.identity import FORMAT_WHOLE, Identity, check_identity, decode_identity
from paxoskv.storage.records import (
    HEADER_COLUMNS,
    NOTES,
    PEER_COLUMNS,
    VOTE_COLUMNS,
    PeerRecord,
    Row,
    RowChecksums,
    checked_payload,
    decode_compaction,
    decode_peer,
    decode_promise,
    decode_vote,
)
from paxoskv.storage.sqlite_connection import Connection, corrupt
from paxoskv.storage.vote_scan import Recovered, Scan, SlotUnknown

CHUNK_BYTES_MAX = 1 << 20
ROWS_MAX = 256
HEADERS_MAX = 4096
SLOT_MIN, SLOT_MAX = -(1 << 63), (1 << 63) - 1

log = logging.getLogger(__name__)

_META = "SELECT payload, checksum FROM meta WHERE name = ?"
_SIZES = "SELECT slot, length(value) FROM votes WHERE slot BETWEEN ? AND ? ORDER BY slot LIMIT ?"
_HEADERS = f"SELECT {HEADER_COLUMNS} FROM votes WHERE slot BETWEEN ? AND ? ORDER BY slot LIMIT ?"
_ROWS = f"SELECT {VOTE_COLUMNS} FROM votes WHERE slot BETWEEN ? AND ? ORDER BY slot"


LOADING = "loading the journal"
"""The message that a node logs repeatedly until it is ready. Other processes may keep waiting while it appears."""
LOADING_S = 2.0


class Progress:
    """Logs the progress of a long read periodically. what: `verified` or `replayed`."""

    def __init__(self, what: str, last_slot: Slot) -> None:
        self._what = what
        self._last_slot = last_slot
        self._clock = asyncio.get_running_loop().time
        self._next_s = self._clock() + LOADING_S

    def reached(self, slot: Slot) -> None:
        """Everything up to `slot` is done."""
        if self._clock() >= self._next_s:
            self._next_s = self._clock() + LOADING_S
            log.info(LOADING, extra={self._what: slot, "of": self._last_slot})


class Reader:
    """Reads and verifies the rows of one journal. `path` is for messages."""

    def __init__(self, connection: Connection, seal: RowChecksums, path: Path) -> None:
        self._connection = connection
        self._seal = seal
        self._path = path

    async def meta(self, name: str) -> Row:
        """Return (payload, checksum) of a row of `meta`. Raises: JournalCorrupt, if it is not there."""
        rows = await self._connection.query(_META, (name,))
        if len(rows) != 1:
            raise corrupt(self._path, f"the {name} row is missing")
        return rows[0]

    async def identity(self, cluster: str, node: int) -> Identity:
        """Return the identity. Raises: WrongIdentity unless it is `node` of `cluster`; as `decode_identity`."""
        found = decode_identity(await self.meta("identity"), str(self._path))
        if found.cluster != cluster and found.node == node and await self._is_unused(found):
            raise WrongIdentity(
                f"{self._path} belongs to node {node} of cluster {found.cluster}, not of cluster {cluster}: it was"
                " created with another cluster list, or other cluster-wide settings. It holds no data. If the new"
                f" ones are right, move {self._path.parent} away, and start the node as for the first time"
            )
        check_identity(found, cluster, node, str(self._path))
        return found

    async def _is_unused(self, identity: Identity) -> bool:
        """Whether the directory has no promise, vote, checkpoint or record of a peer."""
        promise = decode_promise(RowChecksums(identity.cluster), await self.meta("promise"))
        if promise is None or promise.ballot != NO_BALLOT or identity.format != FORMAT_WHOLE:
            return False
        has_rows = await self._connection.query("SELECT 1 FROM votes UNION ALL SELECT 1 FROM peers LIMIT 1")
        return not has_rows and not any(self._path.parent.glob(f"{NEWEST}*"))

    async def notes(self) -> dict[str, bytes]:
        """Return the optional rows of `meta` by name, without those that are missing or damaged."""
        notes = {}
        for name in NOTES:
            for row in await self._connection.query(_META, (name,)):
                if (payload := checked_payload(self._seal, name.encode(), row)) is not None:
                    notes[name] = payload
        return notes

    async def peers(self) -> dict[int, PeerRecord]:
        """Return the records of the peers met so far. Raises: JournalCorrupt."""
        peers = {}
        for row in await self._connection.query(f"SELECT {PEER_COLUMNS} FROM peers"):
            known = decode_peer(self._seal, row)
            if known is None:
                raise corrupt(self._path, f"the row of peer {row[0]} fails its checksum")
            node, peer = known
            peers[node] = peer
        return peers

    async def recover(self, skips_chosen: bool = False) -> Recovered:
        """Verify the rows, holding no more in memory than one chunk and the open votes. Raises: JournalCorrupt.

        skips_chosen: see `Scan.skips`. The result then lacks the damage in the values of chosen slots.
        """
        promise = decode_promise(self._seal, await self.meta("promise"))
        compaction = decode_compaction(self._seal, await self.meta("compaction"))
        if promise is None or compaction is None:
            raise corrupt(self._path, f"the {'compaction' if promise else 'promise'} row fails its checksum")
        scan = Scan(promise, compaction)
        last_slot = (await self._connection.query("SELECT max(slot) FROM votes"))[0][0] or 0
        progress = Progress("verified", last_slot)
        at = await self._skim(scan, last_slot, progress) if skips_chosen else SLOT_MIN
        await self._verify(scan, at, SLOT_MAX, progress)
        return scan.result()

    async def _skim(self, scan: Scan, last_slot: Slot, progress: Progress) -> Slot:
        """Scan the rows that the last one calls chosen, mostly without their values. Return the first slot left."""
        rows = await self.rows(last_slot, last_slot, CHUNK_BYTES_MAX)
        last = decode_vote(self._seal, rows[0]) if rows else None
        if last is None:
            return SLOT_MIN
        scan.look_ahead(last)
        at = SLOT_MIN
        while headers := await self._connection.query(_HEADERS, (at, last.commit_slot, HEADERS_MAX)):
            for header in headers:
                if not scan.skips(header):
                    await self._verify(scan, header[0], header[0], progress)
            at = headers[-1][0] + 1
            progress.reached(headers[-1][0])
        return at

    async def _verify(self, scan: Scan, at: Slot, to_slot: Slot, progress: Progress) -> None:
        while rows := await self.rows(at, to_slot, CHUNK_BYTES_MAX):
            for row in rows:
                try:
                    scan.take(row, decode_vote(self._seal, row))
                except SlotUnknown:
                    what = f"a vote near slot {row[0]} fails its checksum, and its slot is unknown"
                    raise corrupt(self._path, what) from None
            at = rows[-1][0] + 1
            progress.reached(rows[-1][0])

    async def chosen(self, from_slot: Slot, to_slot: Slot, bytes_max: int) -> list[tuple[Slot, Vote]]:
        """Return the votes from `from_slot` on that fit in `bytes_max`, one at least; all up to to_slot are chosen.

        Reading stops before a damaged row. Raises: VoteDamaged, if the first row is missing or damaged.
        """
        votes: list[tuple[Slot, Vote]] = []
        slot, flaw = from_slot, "is missing"
        for row in await self.rows(from_slot, to_slot, bytes_max):
            record = decode_vote(self._seal, row)
            if row[0] != slot or record is None:
                flaw = "fails its checksum" if row[0] == slot else flaw
                break
            votes.append((slot, record.vote))
            slot += 1
        if not votes:
            raise VoteDamaged(f"{self._path}: the chosen value in slot {slot} {flaw}", slot)
        return votes

    async def sizes(self, from_slot: Slot, to_slot: Slot, rows_max: int) -> Sequence[Row]:
        """Return (slot, bytes of the value) of the first rows of a range."""
        return await self._connection.query(_SIZES, (from_slot, to_slot, rows_max))

    async def rows(self, from_slot: Slot, to_slot: Slot, bytes_max: int, rows_max: int = ROWS_MAX) -> Sequence[Row]:
        """Return the first rows of a range whose values fit in `bytes_max`, one at least, if there is any.

        The sizes are queried first, which does not read the values.
        """
        last, size = None, 0
        for slot, value_bytes in await self.sizes(from_slot, to_slot, rows_max):
            size += value_bytes or 0
            if last is not None and size > bytes_max:
                break
            last = slot
        return [] if last is None else await self._connection.query(_ROWS, (from_slot, last))
