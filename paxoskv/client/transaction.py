"""Atomic read-modify-write over several keys, which etcd calls STM.

The work runs on a snapshot. Its writes are committed only if no key that it read has changed. Otherwise it runs again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any, Generic, TypeVar

from paxoskv.client import ops
from paxoskv.client.arguments import to_key
from paxoskv.client.calls.base import LeaseLike, Text
from paxoskv.client.calls.keys import KeyCalls
from paxoskv.client.codecs import Codec, decode_value, with_unknown_fields
from paxoskv.client.conflicts import Conflicts
from paxoskv.client.results import Entry
from paxoskv.client.safe_logging import Log
from paxoskv.client.steps import Operation
from paxoskv.client.warn_once import place_of, warn_once
from paxoskv.errors import Compacted, TooLarge
from paxoskv.kv.operations import KEEP_LEASE

T = TypeVar("T")
TransactionT = TypeVar("TransactionT")

log = Log(__name__)

_NOT_RUN = (
    "transact has written nothing, because its work %s returned a generator or a coroutine, which it does not run."
    " The work must write before it returns: use no `yield`, and no `async def` with the blocking client"
)

_AWAITED_NONE = ("object NoneType can't be used in 'await' expression", "'NoneType' object can't be awaited")
"""Python's message before version 3.14, and since."""


class Transaction:
    """The object through which the work of `transact` reads and writes.

    It sees one revision of the store, plus its own writes. Other clients see all of these writes or none.
    """

    def __init__(self, kv: KeyCalls) -> None:
        self._is_overtaken = False  # the revision was compacted, so the work must start again
        self._has_ended = False
        self._kv = kv
        self._revision: int | None = None
        self._read: dict[bytes, Entry | None] = {}
        self._written: dict[bytes, bytes | None] = {}
        self._operations: dict[bytes, Operation[Any]] = {}  # one for each key, because a node limits their number
        self._deleted: set[bytes] = set()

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
        _, name, content, *attachment = operation
        if attachment == [0, KEEP_LEASE] and name in self._operations:
            # The lease or TTL to keep is the one that the earlier write has left, and a delete leaves none.
            op, _, _, *attachment = ops.put(name, content) if self._written[name] is None else self._operations[name]
            operation = Operation((op, name, content, *attachment))
        self._write(name, operation, content)

    def delete(self, key: Text) -> None:
        """Remove `key` when the transaction commits."""
        name = to_key(key)
        self._write(name, ops.delete(name), None)
        self._deleted.add(name)

    def _write(self, name: bytes, operation: Operation[Any], content: bytes | None) -> None:
        if self._has_ended:
            raise RuntimeError(
                "not written: the transaction has ended. Its work must write before it returns, and cannot leave that"
                " to a generator, a task or a thread"
            )
        self._operations[name], self._written[name] = operation, content

    def _last_seen(self, name: bytes) -> bytes | None:
        """Return the present value of a key that the work has read from the store."""
        entry = self._read.get(name)
        return None if entry is None else self._written.get(name, entry.value)

    def _fail(self, error: BaseException) -> bool:
        """Refuse further writes, because the work has raised `error`. Return whether it must run again."""
        self._has_ended = True
        if type(error) is TypeError and self._operations and str(error) in _AWAITED_NONE:
            error.args = (f"{error}: use `async def` work, and no `await` for a transaction's `put` or `delete`",)
        return self._is_overtaken and isinstance(error, Compacted)

    def _end(self, work: object, result: object) -> None:
        """Refuse further writes, because `work` has returned `result`."""
        self._has_ended = True
        # This is no error, because a generator that only reads can still do so after the end.
        if not self._operations and type(result) in (GeneratorType, AsyncGeneratorType, CoroutineType):
            warn_once(log, _NOT_RUN, place_of(work))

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
        writes = [*self._operations.values()]
        # A key that is deleted and put again is a new key, as in `txn`. If the deletes do not fit, the puts alone give
        # the same values and TTLs, so the limit stays one of keys.
        if deletes := [ops.delete(name) for name in sorted(self._deleted) if self._written[name] is not None]:
            with suppress(TooLarge):
                return (await self._kv.txn(compare=unchanged, then=deletes + writes)).succeeded
        return (await self._kv.txn(compare=unchanged, then=writes)).succeeded


class TypedTransaction(Generic[T]):
    """A `Transaction` whose values are Python values. The work of a typed view's `transact` gets one."""

    def __init__(self, transaction: Transaction, codec: Codec[T]) -> None:
        self._transaction = transaction
        self._codec = codec

    async def get(self, key: Text) -> T | None:
        """Return the value of `key`, or None if it does not exist. Changes to it are stored only by `put`."""
        data = await self._transaction.get(key)
        return None if data is None else decode_value(self._codec, to_key(key), data)

    def put(
        self,
        key: Text,
        value: T,
        *,
        lease: LeaseLike | None = None,
        keep_lease: bool = False,
        ttl_s: float | None = None,
    ) -> None:
        """Set `key` to `value` when the transaction commits. The arguments are those of the client's `put`.

        If the work has read the key, stored fields that the class does not know are kept, as in `update`.
        """
        name, data = to_key(key), self._codec.encode(value)
        if (stored := self._transaction._last_seen(name)) is not None:
            data = with_unknown_fields(self._codec, stored, data)
        self._transaction.put(name, data, lease=lease, keep_lease=keep_lease, ttl_s=ttl_s)

    def delete(self, key: Text) -> None:
        """Remove `key` when the transaction commits."""
        self._transaction.delete(key)


async def transacted(
    kv: KeyCalls,
    work: Callable[[TransactionT], Awaitable[T]],
    timeout_s: float | None,
    wrap: Callable[[Transaction], TransactionT],
) -> T:
    """Run `work` until it commits without a conflict. See `Store.transact`. wrap: makes the argument of `work`."""
    conflicts = Conflicts(work, timeout_s, kv._timeout_s)
    await asyncio.sleep(0)  # Work that makes no request must not starve other tasks if it is called in a loop.
    while True:
        transaction = Transaction(kv)
        try:
            result = await work(wrap(transaction))
        except BaseException as error:
            if not transaction._fail(error):
                raise
        else:
            transaction._end(work, result)
            if await transaction._commit():
                return result
        await asyncio.sleep(conflicts.next_pause_s())
