"""Atomic read-modify-write over several keys, which etcd calls STM.

The work runs on a snapshot. Its writes are committed only if no key that it read has changed. Otherwise it runs again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from random import Random
from typing import Any, TypeVar

from paxoskv.client import ops
from paxoskv.client.arguments import to_key
from paxoskv.client.calls.base import LeaseLike, Text
from paxoskv.client.calls.keys import KeyCalls
from paxoskv.client.results import Entry
from paxoskv.client.steps import Operation
from paxoskv.client.transport.request import backoff_s
from paxoskv.errors import Compacted

T = TypeVar("T")

_EAGER_ATTEMPTS = 2
_RANDOM = Random()


class Transaction:
    """The object through which the work of `transact` reads and writes.

    It sees one revision of the store, plus its own writes. Other clients see all of these writes or none.
    """

    def __init__(self, kv: KeyCalls) -> None:
        self._is_overtaken = False  # the revision was compacted, so the work must start again
        self._kv = kv
        self._revision: int | None = None
        self._read: dict[bytes, Entry | None] = {}
        self._written: dict[bytes, bytes | None] = {}
        self._operations: dict[bytes, Operation[Any]] = {}

    async def get(self, key: Text) -> bytes | None:
        """Return the value of `key`, or None if it does not exist. Raises: Compacted, which restarts the work."""
        name = to_key(key)
        if name in self._written:
            return self._written[name]
        if name not in self._read:
            self._read[name] = await self._entry(name)
        entry = self._read[name]
        return None if entry is None else entry.value

    def put(
        self,
        key: Text,
        value: Text,
        *,
        lease: LeaseLike | None = None,
        keep_lease: bool = False,
        ttl_s: float | None = None,
    ) -> None:
        """Set `key` to `value` when the transaction commits. The arguments are those of the client's `put`."""
        operation = ops.put(key, value, lease=lease, keep_lease=keep_lease, ttl_s=ttl_s)
        _, name, content, *_ = operation
        self._operations[name], self._written[name] = operation, content

    def delete(self, key: Text) -> None:
        """Remove `key` when the transaction commits."""
        name = to_key(key)
        self._operations[name], self._written[name] = ops.delete(name), None

    async def _entry(self, name: bytes) -> Entry | None:
        """Return an entry at the revision of the first read."""
        if self._revision is None:
            found = await self._kv.get(name)
            if self._revision is None:
                self._revision = found.revision
                return found.entry
        if not self._revision:  # the store is empty, and revision 0 would mean the latest
            return None
        try:
            return (await self._kv.get(name, revision=self._revision, min_revision=self._revision)).entry
        except Compacted:
            self._is_overtaken = True
            raise

    async def _commit(self) -> bool:
        """Commit the writes if no key that was read has changed. Return whether they were committed."""
        if not self._operations:
            return True
        unchanged = [ops.modified(name, "=", entry.modified if entry else 0) for name, entry in self._read.items()]
        return (await self._kv.txn(compare=unchanged, then=[*self._operations.values()])).succeeded


async def transacted(kv: KeyCalls, work: Callable[[Transaction], Awaitable[T]]) -> T:
    """Run `work` until it commits without a conflict. See `Store.transact`."""
    attempts = 0
    while True:
        await asyncio.sleep(pause_s(attempts))
        attempts += 1
        transaction = Transaction(kv)
        try:
            result = await work(transaction)
            if await transaction._commit():
                return result
        except Compacted:
            if not transaction._is_overtaken:
                raise


def pause_s(attempts: int) -> float:
    """Return the pause after this many attempts. Under contention, only one attempt at a time can succeed."""
    return 0.0 if attempts < _EAGER_ATTEMPTS else backoff_s(attempts - 1, _RANDOM)
