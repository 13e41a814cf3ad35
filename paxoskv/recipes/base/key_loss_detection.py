"""Tells a holder that one of its keys was deleted. Its lease lives on, but others no longer see it as the holder."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import suppress

from paxoskv.client.lease import Lease
from paxoskv.client.renewal.kept_lease import RENEWALS_PER_TTL
from paxoskv.client.store import Store
from paxoskv.errors import Compacted, LeaseNotFound, LoginFailed, PaxoskvError, PermissionDenied

WATCHES_MAX = 5_000
"""A client with this many watches polls instead. That leaves the program half of a connection's default limit."""

_AGAIN_S = 0.02


def may_watch(kv: Store) -> bool:
    """Whether the client has room for a watch that a recipe can do without."""
    return len(kv._state.channel.streams) < WATCHES_MAX


class HeldKeys:
    """Marks a lease as lost when one of these keys is deleted after `revision` (P27).

    The node reports when the lease loses a key. A watch is needed only for a
    key that a put has detached from the lease. This ends with the lease, with `stop`, or when another one is created
    for the same lease. token: as in `LeaseNotifications.follow`.
    """

    def __init__(self, kv: Store, lease: Lease, keys: Collection[bytes], revision: int, token: int = 0) -> None:
        self._kv = kv
        self.kept = kept = lease._entered()
        self._keys = frozenset(keys)
        self._revision = revision
        self._task: asyncio.Task[None] | None = None
        self._locks = kv._state.held_locks
        self._protected: list[tuple[bytes, str]] = []
        kept.on_end()
        if not kept.lost.is_set():
            kept.on_end = self.stop
            kv._state.follower.follow(kept.id, self._on_count, token)

    def protect(self) -> None:
        """Until `stop`, let the client refuse to delete a range with one of the keys."""
        if not self.kept.lost.is_set():
            self._protected = [(self._kv.whole_key(key), self.kept.lease_owner.what) for key in self._keys]
            for key, what in self._protected:
                self._locks.add(key, what)

    def stop(self) -> None:
        """Stop looking for deletions."""
        while self._protected:
            self._locks.remove(*self._protected.pop())
        self._kv._state.follower.unfollow(self.kept.id)
        if self._task is not None:
            self._task.cancel()

    def _on_count(self, count: int | None) -> None:
        if self._task is not None:
            self._task.cancel()
        self._task = self._kv._state.keeper.background.begin(self._look(count), "held keys")

    async def _look(self, count: int | None) -> None:
        """Find out whether the keys exist. Even the right count proves nothing, because the lease may have others."""
        is_deleted = False
        if count is not None:
            try:
                missing = await self._missing() if count else self._keys
                if not missing:
                    return
                entry = (await self._kv.get(min(missing))).entry
                is_deleted = entry is None or entry.created > self._revision
            except PaxoskvError as error:  # The watch or the polls will tell, unless the user may no longer know.
                is_deleted = isinstance(error, PermissionDenied)
        if not is_deleted:
            self._kv._state.follower.unfollow(self.kept.id)
            await self._until_deleted()
        self._kv._state.keeper.lose_key(self.kept)

    async def _until_deleted(self) -> None:
        """Watch the keys. Where that is not possible, check them as often as the lease is renewed."""
        may_read = True
        while True:
            pause_s = self.kept.ttl_s / RENEWALS_PER_TTL
            if may_read and may_watch(self._kv):
                try:
                    return await self._watch()
                except LoginFailed:  # The client can neither renew the lease nor hear of a deletion.
                    return None
                except Compacted:
                    pause_s = _AGAIN_S
                except PaxoskvError as error:  # such as a node without room for another watch
                    may_read = not isinstance(error, PermissionDenied)
            await asyncio.sleep(pause_s)
            with suppress(PaxoskvError):  # an outage that lasts ends the lease
                if await self._missing():
                    return None

    async def _watch(self) -> None:
        first, last = min(self._keys), max(self._keys)
        async with self._kv.watch(start=first, end=last + b"\0", revision=self._revision + 1, puts=False) as events:
            async for event in events:
                if event.key in self._keys:
                    return

    async def _missing(self) -> frozenset[bytes]:
        """Return the keys that the lease no longer has. Its owner may ask this without the permission to read them."""
        revision = (await self._kv.sync()).revision
        try:
            missing = self._keys.difference((await self._kv.time_to_live(self.kept.id)).keys)
        except LeaseNotFound:
            return self._keys
        if not missing:
            self._revision = revision
        return missing
