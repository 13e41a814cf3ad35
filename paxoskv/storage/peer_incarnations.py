"""The journal's records of its peers: the incarnation of each, and how far its journal has come (P3, P4)."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from itertools import batched, chain

from paxoskv.storage.records import (
    DROP_PEER,
    PEER_COLUMNS,
    PeerRecord,
    RowChecksums,
    decode_peer,
    encode_peer,
    insert_rows,
)
from paxoskv.storage.sqlite_connection import Connection, rows_max


class PeerTable:
    """The table `peers`, and a copy of it in memory from which damaged rows are rewritten."""

    def __init__(self, connection: Connection, seal: RowChecksums, records: dict[int, PeerRecord]) -> None:
        self.records = records  # verified at startup, with every change since
        self._connection = connection
        self._seal = seal
        self._rows_max = rows_max(PEER_COLUMNS)
        self._writing = asyncio.Lock()

    async def save(self, peers: Mapping[int, PeerRecord]) -> None:
        """Store the records of some peers durably. Raises: StorageError."""
        for node, peer in peers.items():
            known = self.records.get(node, peer)
            assert known.incarnation == peer.incarnation, f"node {node} is known as {known.incarnation}, not {peer}"
            assert known.seq <= peer.seq, f"node {node} had announced {known.seq}, not {peer.seq}"
        async with self._writing:
            await self._write(peers)
            self.records.update(peers)

    async def repair(self) -> int:
        """Verify the rows, rewrite the damaged ones, and return their number. Raises: StorageError."""
        async with self._writing:
            rows = await self._connection.query(f"SELECT {PEER_COLUMNS} FROM peers")
            damaged = [row for row in rows if decode_peer(self._seal, row) is None]
            if damaged:
                await self._write(self.records)
            for node, *_, checksum in damaged:
                if node not in self.records:
                    await self._connection.query(DROP_PEER, (node, checksum))
        return len(damaged)

    async def _write(self, peers: Mapping[int, PeerRecord]) -> None:
        rows = [encode_peer(self._seal, node, peer) for node, peer in peers.items()]
        for piece in batched(rows, self._rows_max, strict=False):
            await self._connection.query(insert_rows("peers", PEER_COLUMNS, len(piece)), [*chain.from_iterable(piece)])
