"""Stands in for the operations on queues until an upgrade from 0.17.0 is finished. The next release deletes this file.

It runs the rules of the state machine on a copy of the keys that they ask for, and writes their decision in an ordinary
transaction, which compares all those keys. After a collision it begins again.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import count
from random import Random
from typing import Any

from msgspec.structs import replace

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.results import Entry, TxnResult
from paxoskv.client.store import Store
from paxoskv.client.transport.request import backoff_s
from paxoskv.errors import Compacted, QuotaExceeded, TooLarge, Unavailable
from paxoskv.kv.command_schema import Exchange, QueueOperation
from paxoskv.kv.key_records import DEADLINE, Record
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.operations import NO_SUSPECT, NUMBER_MAX
from paxoskv.kv.queues import rules
from paxoskv.kv.queues.keys import QueueKeys
from paxoskv.kv.recipe_keys.queue_keys import NUMBER_DIGITS, SUSPECT, TRIED, UNTRIED
from paxoskv.kv.replies import CLAIM_LOST
from paxoskv.net import protocol
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.base.leased_key import Txn
from paxoskv.recipes.base.retry import is_over, until

_PICK_KEYS = 14
"""No pick looks at more keys. Looks that only tidy up count too, or they could make a transaction too large."""
_PICKS_MAX = KvLimits().txn_operations_max // _PICK_KEYS
"""So many picks fit into a transaction by default. A cron key that did not fit would be late by `ttl_s`."""
_RANDOM = Random()

type _Send = Callable[[Callable[[int], Txn]], Awaitable[TxnResult]]


async def is_needed(kv: Store) -> bool:
    """Whether the log lacks the operations. A node announces them before it answers a read that follows them."""
    if not _has_operations(kv):
        await kv.sync()
    return not _has_operations(kv)


def _has_operations(kv: Store) -> bool:
    return internals_for_recipes.has_feature(kv, protocol.QUEUE_OPERATIONS)


async def carry_out(
    kv: Store,
    what: str,
    operation: QueueOperation,
    then: list[ops.Operation[Any]],
    send: _Send,
) -> tuple[Any, TxnResult | None]:
    """Do what `Operations.transact` does. Raises: Unavailable if a put or a removal collides until its timeout."""
    if isinstance(operation, Exchange):
        operation = replace(operation, count=0 if operation.ends else min(operation.count, _PICKS_MAX))
    until_s = until(internals_for_recipes.timeout_s(kv))
    refusal: QuotaExceeded | None = None
    for collisions in count(1):
        # Every second attempt leaves out the due keys, because one that is put all the time would stop all items.
        copy, sees_due = _Copy(kv, operation.key), bool(collisions % 2)
        result = await copy.decide(operation, sees_due)
        if refusal is not None and not sees_due:
            copy.keep_to_claims()
        if not copy.writes and isinstance(operation, Exchange) and copy.had_ready(operation.now_ms):
            return (*result[:-1], 1), None  # Others have taken the first ones since they were listed.
        if not copy.writes and not sees_due:
            if refusal is not None:
                raise refusal
            continue
        if not copy.writes or (then and CLAIM_LOST in result[0]):
            return result, None
        try:
            done = await copy.write(send, then)
        except QuotaExceeded as error:
            if not (sees_due and isinstance(operation, Exchange) and operation.count):
                raise
            refusal = error  # The store may still have room for the claims of items that exist.
            continue
        if done.succeeded:
            # The copy has only the first keys, so more may be ready.
            return (*result[:-1], 1) if isinstance(operation, Exchange) else result, done
        if is_over(until_s):
            if not isinstance(operation, Exchange):
                break
            if not operation.ends:  # The consumer asks again. An end goes on, or finished work would run twice.
                return ((), (), (), 1), None
        await asyncio.sleep(backoff_s(collisions, _RANDOM))
    raise Unavailable(f"not applied: others kept changing {what}. They take turns after `paxoskv upgrade finish`")


async def until_ready(kv: Store, base: bytes, now_ms: int, wait_s: float, takes_suspect: bool) -> bool:
    """Return whether a queue has anything ready. If not, first wait until it may have, for up to `wait_s`."""
    copy, revision = _Copy(kv, base), (await kv.sync()).revision
    await copy.list_ready(takes_suspect)
    if copy.had_ready(now_ms):
        return True
    if (due_ms := copy.first_due_ms()) is not None and now_ms:
        wait_s = min(wait_s, max(due_ms / 1000 - clock_periods.now_s(), 0) + 0.001)
    if wait_s:
        with suppress(TimeoutError, Compacted):
            async with asyncio.timeout(wait_s), kv.watch(base, revision=revision + 1) as events:
                await events.next()
    return False


class _Copy(QueueKeys):
    """Answers the rules with a guess where it has not read a key yet. They then run again, until nothing was guessed.

    writes: each key with its value or None to delete it, whether it has the lease, and its TTL in ms or 0.
    """

    def __init__(self, kv: Store, base: bytes) -> None:
        super().__init__(base)
        self._kv = kv
        self._read: dict[bytes, Entry | None] = {}
        self._asked: set[bytes] = set()
        self._asked_max = 0
        self._numbers, self._drawn = range(0), 0
        self._free: dict[bytes, int] = {}  # Each has its one of FREE_KINDS.
        self._waiting: list[bytes] = []
        self._written: dict[bytes, Record | None] = {}
        self.writes: list[tuple[bytes, bytes | None, int, int]] = []
        self._may_move = False

    async def list_ready(self, takes_suspect: bool) -> None:
        """Read the names of the free items and of the first waiting keys. A paused queue has none."""
        if (await self._kv.get(self.paused)).entry is not None:
            return
        listed = await asyncio.gather(*map(self._names, (self.claims, self.counters, self.suspects)))
        claimed, tried, marked = ({self.items + key[-NUMBER_DIGITS:] for key in names} for names in listed)
        kinds = dict.fromkeys(tried, TRIED) | dict.fromkeys(tried & marked, SUSPECT)
        barred = claimed if takes_suspect else claimed | (tried & marked)
        most = 2 * _PICKS_MAX
        items, self._waiting = await asyncio.gather(
            self._names(self.items, len(claimed | tried) + most), self._names(self.all_waiting, most)
        )
        self._free = {
            key: kinds.get(key, UNTRIED) for key in items if key not in barred and self.number_of(key) is not None
        }

    def first_due_ms(self) -> int | None:
        """Return the time of the first waiting key that was listed."""
        return self.split_waiting(self._waiting[0])[0] if self._waiting else None

    def had_ready(self, now_ms: int) -> bool:
        """Whether a free item or a due key was listed."""
        return bool(self._free) or ((due_ms := self.first_due_ms()) is not None and due_ms <= now_ms)

    async def decide(self, operation: QueueOperation, sees_due: bool) -> Any:
        """Run the rules, and return their result. `writes` then has their changes."""
        if isinstance(operation, Exchange):
            self._may_move = bool(operation.count or operation.periods)
            if operation.count:
                await self.list_ready(not operation.options & NO_SUSPECT)
                self._waiting *= sees_due
                self._asked_max = operation.count * _PICK_KEYS
        while True:
            self._written, self.writes, self._asked, self._drawn = {}, [], set(), 0
            result = rules.carry_out(self, operation)
            if unread := list(self._asked - self._read.keys()):
                found = await asyncio.gather(*map(self._kv.get, unread))
                self._read |= {key: one.entry for key, one in zip(unread, found, strict=True)}
            elif self._drawn > len(self._numbers):
                last = (await self._kv.incr(self.last, self._drawn)).value
                self._numbers = range(last - self._drawn + 1, last + 1)
            else:
                return result

    def keep_to_claims(self) -> None:
        """Leave out the records. Only a write of nothing but claims may use all of a full store's reserve."""
        left_out = self.turn, self.tallies, self.worker
        self.writes = [write for write in self.writes if not write[0].startswith(left_out)]

    async def write(self, send: _Send, then: list[ops.Operation[Any]]) -> TxnResult:
        """Send the decision, which fails if a key has changed since it was read."""
        try:
            return await send(lambda lease: self._transaction(lease, then))
        except TooLarge:
            if not then:
                raise
        # Two operations finish the item, so that its work has 126. A sweep deletes the rest after the upgrade.
        self.writes = [write for write in self.writes if self.number_of(write[0]) is not None]
        return await send(lambda lease: self._transaction(lease, then))

    def _transaction(self, lease: int, then: list[ops.Operation[Any]]) -> Txn:
        # This always holds. By such a comparison a node lets a due key use the reserve of a full store.
        compares = [ops.created(self.all_waiting, "<", NUMBER_MAX)] * self._may_move
        compares += [
            ops.modified(key, "=", entry.modified if entry else 0)
            for key, entry in self._read.items()
            if key in self._asked
        ]
        writes: list[ops.Operation[Any]] = [
            ops.delete(key)
            if value is None
            else ops.put(key, value, lease=lease if is_leased else None, ttl_s=ttl_ms / 1000 or None)
            for key, value, is_leased, ttl_ms in self.writes
        ]
        return ops.txn(compares, [*writes, *then])

    def get(self, key: bytes) -> Record | None:
        if key in self._written:
            return self._written[key]
        self._asked.add(key)
        if key not in self._read:
            return (b"", 0, 0, 0, 0) if key in self._free or key in self._waiting else None
        entry = self._read[key]
        return None if entry is None else (entry.value, entry.created, entry.modified, entry.version, entry.lease)

    def put(self, key: bytes, value: bytes, lease: int = 0) -> None:
        self._written[key] = value, 0, 0, 0, lease
        self.writes.append((key, value, lease, 0))

    def put_expiring(self, key: bytes, ttl_ms: int) -> None:
        self._written[key] = b"", 0, 0, 0, DEADLINE
        self.writes.append((key, b"", 0, ttl_ms))

    def delete(self, key: bytes) -> None:
        if self.get(key) is not None:
            self.writes.append((key, None, 0, 0))
        self._written[key] = None

    def draw(self, count: int) -> int:
        self._drawn += count
        return self._numbers.start + self._drawn - count if self._drawn <= len(self._numbers) else NUMBER_MAX

    def first_free(self, kind: int, start: bytes) -> bytes | None:
        lane = (key for key in self._free if self._kind_of(key) == kind and key >= start)
        if len(self._asked) > self._asked_max:
            return None
        return next((key for key in lane if self.get(key) and not self.get(self.claims + key[-NUMBER_DIGITS:])), None)

    def first_waiting(self) -> bytes | None:
        if len(self._asked) > self._asked_max:
            return None
        return next((key for key in self._waiting if self._written.get(key, True)), None)

    def _kind_of(self, item: bytes) -> int:
        return SUSPECT if self._written.get(self.suspects + item[-NUMBER_DIGITS:]) else self._free[item]

    async def _names(self, folder: bytes, limit: int | None = None) -> list[bytes]:
        return [entry.key async for entry in self._kv.scan(folder, limit=limit, keys_only=True)]
