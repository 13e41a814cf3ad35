"""Copies of etcd's leases. They have the same ids, and are renewed here for as long as they live there."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import NoReturn

from paxoskv.cli.common.failures import NOT_MET, Failure
from paxoskv.cli.migration.from_etcd.source import OutOfStep, Source
from paxoskv.client import Store
from paxoskv.errors import LeaseNotFound

AT_ONCE = 256
RENEWAL_CHECK_S = 0.2
ENDED_TTL_S = 10
"""For a lease that has ended in etcd, but that an earlier change still needs."""


class Leases:
    """The leases that have been copied. lost: those of them that have ended here by themselves."""

    def __init__(self, source: Source, kv: Store) -> None:
        self.lost: set[int] = set()
        self._source = source
        self._kv = kv
        self._renew_at_s: dict[int, float] = {}
        self._ended: set[int] = set()

    def __len__(self) -> int:
        return len(self._renew_at_s)

    async def copy(self, leases: Iterable[int]) -> None:
        """Grant those of some leases that have no copy yet."""
        for part in _parts(lease for lease in set(leases) if lease and lease not in self._renew_at_s):
            await asyncio.gather(*map(self._copy, part, await self._source.ttls_s(part)))

    async def _copy(self, lease: int, ttl_s: int) -> None:
        try:
            found_s = await self._kv.keep_alive(lease)  # an earlier import may have left it
        except LeaseNotFound:
            found_s = (await self._kv.grant(ttl_s or ENDED_TTL_S, id=lease, shared=True)).ttl_s
        if ttl_s and found_s != ttl_s:
            message = f"lease {lease} has {ttl_s} s in etcd, but a lease of {found_s:g} s has that id here: revoke it"
            raise Failure(NOT_MET, "lease_exists", message)
        self._renew_at_s[lease] = time.monotonic() + found_s / 3
        if not ttl_s:
            self._ended.add(lease)

    async def compare(self) -> list[int]:
        """Copy new leases. Return those that have ended in etcd."""
        listed = await self._source.leases()
        await self.copy(listed)
        for part in _parts(self._renew_at_s.keys() - listed):
            ttls_s = await self._source.ttls_s(part)
            self._ended.update(lease for lease, ttl_s in zip(part, ttls_s, strict=True) if not ttl_s)
        return list(self._ended)

    async def revoke(self, leases: Iterable[int]) -> None:
        """Revoke leases whose keys have been deleted. Raises: OutOfStep."""
        for part in _parts(leases):
            if any(await asyncio.gather(*map(self._revoke, part))):
                raise OutOfStep("a lease that had ended in etcd still held keys")

    async def _revoke(self, lease: int) -> int:
        self._ended.discard(lease)
        self._renew_at_s.pop(lease, None)
        with suppress(LeaseNotFound):
            return (await self._kv.revoke(lease)).deleted
        return 0

    async def keep_alive(self) -> NoReturn:
        """Renew each lease after a third of its time, also while etcd does not answer."""
        while True:
            await asyncio.sleep(RENEWAL_CHECK_S)
            await self.renew(time.monotonic())

    async def renew(self, due_s: float = float("inf")) -> None:
        """Renew the leases that are due at some time; by default all."""
        for part in _parts(lease for lease, at_s in self._renew_at_s.items() if at_s <= due_s):
            await asyncio.gather(*map(self._renew, part))

    async def _renew(self, lease: int) -> None:
        try:
            ttl_s = await self._kv.keep_alive(lease)
        except LeaseNotFound:
            if self._renew_at_s.pop(lease, None) is not None:
                self.lost.add(lease)
        else:
            if lease in self._renew_at_s:
                self._renew_at_s[lease] = time.monotonic() + ttl_s / 3


def _parts(leases: Iterable[int]) -> Iterator[list[int]]:
    listed = list(leases)
    return (listed[at : at + AT_ONCE] for at in range(0, len(listed), AT_ONCE))
