"""A key under its own lease, on which locks, claims and registrations are built.

One write grants the lease and puts the key, and one ends both. The lease records the host and the process that have
asked for it.
"""

from __future__ import annotations

import asyncio
import os
import socket
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from logging import DEBUG
from typing import Any

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.arguments import Interval
from paxoskv.client.calls.keys import txn_parser
from paxoskv.client.lease import GIVE_UP_S, Lease
from paxoskv.client.lease_arguments import to_ttl_ms
from paxoskv.client.renewal.hold_limit import HoldLimit
from paxoskv.client.renewal.kept_lease import REPLACED, KeptLease, LeaseOwner, LeaseStage
from paxoskv.client.results import TxnResult
from paxoskv.client.steps import scoped
from paxoskv.client.store import Store
from paxoskv.client.transport import reply_validation
from paxoskv.client.transport.background_tasks import FOREVER_S
from paxoskv.client.transport.request import Parse
from paxoskv.client.transport.watch_events import WatchStream
from paxoskv.errors import ClientClosed, LeaseNotFound, OutcomeUnknown, PaxoskvError
from paxoskv.kv import commands, operations
from paxoskv.kv.command_schema import HOST_BYTES_MAX
from paxoskv.kv.replies import Reply
from paxoskv.net import protocol
from paxoskv.recipes.base import acquisition_log
from paxoskv.recipes.base.key_loss_detection import HeldKeys

_CHOSEN = 1 << 52
"""The client chooses a lease's number from here to twice this. JSON's numbers are exact in that range."""

_REVISION, _OUTCOME, _RESULTS = 1, 3, 4
"""The positions in the reply to a transaction."""

Txn = ops.Operation[TxnResult]


class LeasedKey:
    """A key that exists while its owner lives. Its lease goes through the stages of `LeaseStage`.

    The owner calls `put` or `transact`, then `hold`, and at last `release`, `abandon` or `delete`, also after an error.
    key: relative to the view. created: its revision of creation. seen: the latest revision at which it existed.
    """

    _limit: HoldLimit | None = None
    _acquired_s: float | None = None  # only if the log has a line about the acquisition

    def __init__(self, kv: Store, ttl_s: float, owner: LeaseOwner) -> None:
        self.key = b""
        self.created = self.seen = 0
        self._kv = kv
        self._ttl_s = ttl_s
        self._owner = owner
        self._exists = False
        self.lease = self._new_lease()

    @property
    def guard(self) -> ops.Compare:
        """A compare that the key still exists, so that nobody else can have acquired what it holds."""
        return ops.guard(self._kv.whole_key(self.key), self.created)

    @property
    def may_exist(self) -> bool:
        """Whether the key was put, and is not known to have gone. Its lease may count as lost all the same."""
        return self._exists

    @property
    def was_deleted(self) -> bool:
        """Whether `hold` has found a key missing. After any other loss, the store may still have the key."""
        return self.lease._entered().stage is LeaseStage.LOST_KEY

    @property
    def why_lost(self) -> str:
        """The reason for messages, once the key is lost. Programs match its text, so only a block adds to it."""
        kept = self.lease._entered()
        return _explain_loss(kept) if protocol.BLOCKED in kept.problem else _why_lost(kept)

    async def put(
        self, key_of: Callable[[int], bytes], value: bytes, line: bytes = b"", conditions: Sequence[ops.Compare] = ()
    ) -> list[bytes] | None:
        """Enter the lease and put the key. Return the earlier keys of its line, or None if they have to be read.

        key_of: returns the key for the lease's number. line: the directory of the line that the key joins, if any.
        conditions: if one fails, no key is put, so `may_exist` stays False. Another call then uses the same lease.
        Raises: LeaseNotFound if the lease expired before it was used; PaxoskvError.
        """
        scope = self._kv._prefix
        if not self.lease.is_entered:
            key = key_of(number := _new_number())
            put = scoped(ops.Operation(operations.txn(conditions, (operations.put(key, value, number),))), scope)
            parse = reply_validation.line_answer if line else reply_validation.reply_to(commands.ACQUIRE)
            reply = await self._acquire(number, put, line and scope + line, parse)
            if not reply[_OUTCOME]:
                return None
            self._on_put(key, reply[_REVISION])
            ahead = reply[_RESULTS][-1] if line else None
            return None if ahead is None else [other[len(scope) :] for other in ahead]
        key = key_of(self.lease.id)
        if conditions:
            await self.transact(key, lambda lease: ops.txn(conditions, [ops.put(key, value, lease=lease)]))
        else:
            self._on_put(key, (await self._kv.put(key, value, lease=self.lease)).revision)
        return None

    async def transact(self, key: bytes, txn_of: Callable[[int], Txn]) -> TxnResult:
        """Run a transaction that puts the key if it succeeds. This enters the lease if necessary. Raises: as `put`."""
        if self.lease.is_entered:
            _, compare, then, otherwise = txn_of(self.lease.id)
            done = await self._kv.txn(compare=compare, then=then, otherwise=otherwise)
        else:
            txn = txn_of(number := _new_number())
            reply = await self._acquire(number, scoped(txn, self._kv._prefix), b"", txn_parser(txn, self._kv._prefix))
            done = reply[_OUTCOME]
        if done.succeeded:
            self._on_put(key, done.revision)
        return done

    async def resume(self) -> bool:
        """Return whether the key may still exist, as `take_up`. If not, prepare a new lease for the next `put`."""
        if not await self.take_up():
            await self.abandon()
            self.lease = self._new_lease()
        return self._exists

    async def take_up(self) -> bool:
        """Return whether the key may still exist.

        A lease that counts as lost is taken up again if the store has it, because leases do not age during an outage.
        """
        if self._exists and self.lease.is_lost:
            try:
                self.lease = await self._new_lease(self.lease).__aenter__()
                self.lease._entered().stage = LeaseStage.HAS_KEY
            except LeaseNotFound:
                self._exists = False
        return self._exists

    async def wait_for_deletions(self, where: Iterable[Interval], is_enough: Callable[[set[bytes], int], bool]) -> None:
        """Pass the keys that are deleted after `seen`, and the revision, to a function until it returns True.

        This needs no task, because every turn of the event loop delays the next holder of a lock.
        Raises: LeaseLost, and the errors of a watch.
        """
        state = self._kv._state
        scope = self._kv._prefix
        whole = (Interval(scope + start, scope + end) for start, end in where)
        streams = [WatchStream(interval, protocol.NO_PUT, self.seen + 1, len(scope)) for interval in whole]
        news = streams[0].news
        self.lease._entered().on_end = news.set
        try:
            for stream in streams:
                stream.news = news
                state.keepalive.open(stream)
            while True:
                self.lease.check()
                news.clear()
                for stream in streams:
                    batches = list(iter(stream.pop, None))
                    if batches and is_enough(
                        {one.key for batch in batches for one in batch.events}, batches[-1].revision
                    ):
                        return
                    if stream.error is not None:
                        raise stream.error
                    state.channel.streams.refill(stream)
                await news.wait()
        finally:
            for stream in streams:
                state.keepalive.close_stream(stream)

    def hold(self, others: Collection[bytes] = (), revision: int = 0, *, is_lock: bool = True) -> None:
        """Count the lease as lost if the key or one of the others is deleted. revision: when all of them existed.

        is_lock: the keys keep others out, so the client's own `delete_range` must not remove them by accident.
        """
        held = HeldKeys(self._kv, self.lease, [self.key, *others], revision or self.seen, 0 if others else self.created)
        held.kept.describe_loss = _describe_loss
        if is_lock:
            held.protect()

    def log_loss(self, is_wanted: bool) -> None:
        """Choose whether a loss gets a warning. It does from `hold` on."""
        self.lease._entered().describe_loss = _describe_loss if is_wanted else None

    def confirm_loss(self) -> None:
        """Record that the key has gone, and log the warning that `log_loss` has held back, once."""
        self._exists = False
        self.log_loss(True)
        self._kv._state.keeper.warn_of_loss(self.lease._entered())

    def log_acquisition(self, asked_s: float) -> None:
        """Write a DEBUG line now, and another at the release. asked_s: when the wait began, in loop time."""
        if acquisition_log.level() <= DEBUG:
            self._acquired_s = self._kv._state.keeper.clock()
            waited_s = self._kv._state.now_s() - asked_s
            acquisition_log.debug("%s is acquired after a wait of %.3f s", self._owner.what, waited_s)

    def limit(self, limit_s: float) -> None:
        """Lose the key after this long without `extend`, and then revoke its lease."""
        self._limit = self._kv._state.keeper.limit(self.lease._entered(), limit_s)

    def lift_limit(self) -> None:
        """Undo `limit`. If it has passed, the lease is being revoked, so `resume` must not take that up again."""
        if self._limit is not None:
            self._limit.restart()  # Otherwise another thread could see it pass between the next lines.
            if self._limit.left_s:
                self._limit.cancel()
                self._limit = self.lease._entered().limit = None
            else:
                self._exists = False

    def extend(self) -> None:
        """Begin the count of `limit` again, unless the key is lost. Any thread may call this."""
        lease, limit = self.lease, self._limit
        if limit is not None and not lease.is_lost:
            limit.restart()

    def expect_deletion(self) -> None:
        """Undo `hold`, because the owner is about to delete the key."""
        self.lease._entered().on_end()
        self.log_loss(self.lease.is_lost)

    def mark_refused(self) -> None:
        """Record that the key was blocked in its line, and that its owner will not wait."""
        self.lease._entered().was_refused = True

    def mark_deleted(self) -> None:
        """Count the lease as lost, because a read has not found the key."""
        self._exists = False
        self._kv._state.keeper.lose_key(self.lease._entered())

    async def release(self, timeout_s: float | None = None) -> bool:
        """End the lease, and return whether the key was still held. timeout_s: as in `Lease.end`."""
        if not self.lease.is_entered:
            return True
        self._on_let_go()
        was_lost = self.lease.is_lost
        is_hopeless = timeout_s and (
            internals_for_recipes.why_closed(self._kv) or internals_for_recipes.is_down(self._kv)
        )
        if await self.lease._end(0 if is_hopeless else timeout_s):
            return True
        kept, keeper = self.lease._entered(), self._kv._state.keeper
        if kept.stage is LeaseStage.LOST_KEY and not keeper.is_closed:
            # A put may have detached the key, which would then never expire. After an error, the loss is reported.
            with suppress(PaxoskvError):
                kv = self._kv.with_timeout(GIVE_UP_S)
                if (await kv.txn(compare=[self.guard], then=[ops.delete(self.key)])).succeeded and not was_lost:
                    return True
        keeper.warn_of_loss(kept)
        return False

    async def release_if(self, *conditions: ops.Compare, then: Iterable[ops.Operation[Any]] = ()) -> bool:
        """Delete the key if the conditions hold, and return whether it did. `release` then has no write left to make.

        then: further operations of the same transaction.
        """
        done = await txn_and_revoke(self._kv, self.lease, ops.txn(conditions, [*then, ops.delete(self.key)]))
        return done.succeeded

    async def abandon(self) -> None:
        """End the lease, and wait only briefly for that."""
        if self.lease.is_entered:
            self._on_let_go()
            await self.lease.end(0 if internals_for_recipes.is_down(self._kv) else GIVE_UP_S)

    async def delete(self) -> None:
        """Like `abandon`, but also delete the key if a put has detached it. Nobody else may use the same key."""
        if not self.key or internals_for_recipes.why_closed(self._kv):
            await self.abandon()
            return
        deleting = internals_for_recipes.begin_cleanup(self._kv, self._delete_eventually)
        await asyncio.wait([deleting], timeout=0 if internals_for_recipes.is_down(self._kv) else GIVE_UP_S)

    async def _delete_eventually(self) -> None:
        """End the lease, and then delete the key, unless the answer shows that it went with the lease."""
        kv, lease = self._kv, self.lease
        with suppress(PaxoskvError, ClientClosed):  # The user has lost access, or the client was closed.
            had_key = lease.is_entered and await lease.end(GIVE_UP_S) and self._exists
            if not had_key or internals_for_recipes.is_revoking(kv, lease.id):
                await kv.with_timeout(FOREVER_S).delete(self.key)

    def _on_let_go(self) -> None:
        if self._limit is not None:
            self._limit.cancel()
            self._limit = None
        if self._acquired_s is not None:
            held_s, self._acquired_s = self._kv._state.keeper.clock() - self._acquired_s, None
            acquisition_log.debug("%s is released after %.3f s", self._owner.what, held_s)

    def _new_lease(self, existing: Lease | None = None) -> Lease:
        lease = self._kv.lease(self._ttl_s, existing=existing)
        lease._owner = self._owner
        return lease

    def _on_put(self, key: bytes, revision: int) -> None:
        self.key = key
        self.created = self.seen = revision
        self._exists = True
        self.lease._entered().stage = LeaseStage.HAS_KEY

    async def _acquire(self, number: int, txn: operations.Operation, line: bytes, parse: Parse) -> Reply:
        """Enter the lease together with a transaction, and return the reply.

        The lease is entered first. So it is also revoked after an unknown outcome, when its key might block others.
        """
        if internals_for_recipes.is_down(self._kv):
            await self._kv.sync()  # Otherwise every attempt of a long outage would leave a revocation to be retried.
        sent_s = self.lease._now_s_at_entry()
        state = self._kv._state
        ttl_ms = to_ttl_ms(self._ttl_s)
        origin = os.fsencode(socket.gethostname())[:HOST_BYTES_MAX], os.getpid(), time.time_ns() // 10**6
        command = (commands.ACQUIRE, *txn[1:], number, ttl_ms, origin, line)
        kept = self.lease._keep(number, ttl_ms / 1000, sent_s)
        kept.stage = LeaseStage.ASKED
        try:
            _, reply = await self._kv._write(parse, commands.write, command)
        except OutcomeUnknown:
            raise
        except PaxoskvError:
            self.lease._kept = None
            state.keeper.drop(kept)
            raise
        kept.stage = LeaseStage.GRANTED
        kept.renew(max(sent_s, state.writer.first_opened_s))  # With slow disks, a session takes seconds.
        state.keeper.schedule(kept)
        return reply


async def txn_and_revoke(kv: Store, lease: Lease, txn: Txn) -> TxnResult:
    """Run a transaction, and if it succeeds, revoke the lease with it. The caller ends the lease in any case."""
    kept = lease._entered()
    command = (commands.RELEASE, *scoped(txn, kv._prefix)[1:], kept.id)
    _, reply = await kv._write(txn_parser(txn, kv._prefix), commands.write, command)
    done: TxnResult = reply[_OUTCOME]
    if done.succeeded:
        kv._state.keeper.on_revoked(kept)
    return done


def _why_lost(kept: KeptLease) -> str:
    if kept.limit is not None and kept.is_overdue:
        return f"it was held for longer than max_hold_s={kept.limit.limit_s:g} without a call to `extend`"
    if kept.stage is LeaseStage.LOST_KEY:
        return "its key was deleted, or its lease was revoked, or its user lost access"
    if kept.was_resigned:
        return "its leader has resigned"
    if kept.was_lost_by_closing:
        return "its client was closed"
    return REPLACED if kept.was_replaced else f"its {kept.ttl_s:g} s lease expired or was revoked"


def _explain_loss(kept: KeptLease) -> str:
    return f"{_why_lost(kept)}. Its last renewal failed: {kept.problem}" if kept.problem else _why_lost(kept)


def _describe_loss(kept: KeptLease) -> str:
    return f"{kept.lease_owner.what} was lost: {_explain_loss(kept)}"


def _new_number() -> int:
    return _CHOSEN + int.from_bytes(os.urandom(8)) % _CHOSEN  # `random` repeats itself after a fork or a seed
