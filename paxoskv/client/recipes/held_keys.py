"""Tells a holder that one of its keys was deleted. Its lease lives on, but others no longer see it as the holder."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import suppress

from paxoskv.client.lease import Lease
from paxoskv.client.store import Store
from paxoskv.client.transport.keeper import RENEWALS_PER_TTL
from paxoskv.errors import Compacted, LeaseNotFound, PaxoskvError, PermissionDenied

DELAY_S = 0.02
"""The watch starts this late, so that a lock that is held briefly costs no further request. It misses nothing."""

WATCHES_MAX = 5_000
"""A client with this many watches polls instead. That leaves the program half of a connection's default limit."""


class HeldKeys:
    """Marks a lease as lost when one of these keys is deleted after `revision` (P27).

    It ends with the lease, with `stop`, or when another one is created for the same lease.
    """

    def __init__(self, kv: Store, lease: Lease, keys: Collection[bytes], revision: int) -> None:
        self._kv = kv
        self._kept = kept = lease._entered()
        self._keys = frozenset(keys)
        self._revision = revision
        self._pending: asyncio.TimerHandle | asyncio.Task[None] = asyncio.get_running_loop().call_later(
            DELAY_S, self._begin
        )
        kept.on_end()
        kept.on_end = self.stop

    def stop(self) -> None:
        """Stop watching."""
        self._pending.cancel()

    def _begin(self) -> None:
        if not self._kept.lost.is_set():
            self._pending = self._kv._state.keeper.background.begin(self._run(), "held keys")

    async def _run(self) -> None:
        await self._until_deleted()
        self._kv._state.keeper.lose_key(self._kept)

    async def _until_deleted(self) -> None:
        """Watch the keys. Where that is not possible, check them as often as the lease is renewed."""
        may_read = True
        while True:
            pause_s = self._kept.ttl_s / RENEWALS_PER_TTL
            if may_read and len(self._kv._state.channel.streams) < WATCHES_MAX:
                try:
                    return await self._watch()
                except Compacted:
                    pause_s = DELAY_S
                except PaxoskvError as error:  # such as a node without room for another watch
                    may_read = not isinstance(error, PermissionDenied)
            await asyncio.sleep(pause_s)
            with suppress(PaxoskvError):  # an outage that lasts ends the lease
                if not await self._are_there():
                    return None

    async def _watch(self) -> None:
        first, last = min(self._keys), max(self._keys)
        async with self._kv.watch(start=first, end=last + b"\0", revision=self._revision + 1, puts=False) as events:
            async for event in events:
                if event.key in self._keys:
                    return

    async def _are_there(self) -> bool:
        """Whether the lease still has all the keys. Its owner may ask this without the permission to read them."""
        revision = (await self._kv.sync()).revision
        try:
            attached = (await self._kv.time_to_live(self._kept.id)).keys
        except LeaseNotFound:
            return False
        self._revision = revision
        return self._keys.issubset(attached)
