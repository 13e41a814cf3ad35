"""The transactions that begin and end the claim of a queue's item. `queue.Claim` decides which of them to run."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from paxoskv.client import ops
from paxoskv.client.lease import Lease
from paxoskv.client.leased_key import LeasedKey, Txn, txn_and_revoke
from paxoskv.client.ops import Compare
from paxoskv.client.recipes import queue_records
from paxoskv.client.recipes.free_items import QueueKeys
from paxoskv.client.recipes.queue_records import Origin, Writes
from paxoskv.client.results import TxnResult
from paxoskv.client.safe_logging import Log
from paxoskv.errors import LeaseLost, PaxoskvError, QuotaExceeded, TooLarge

log = Log("paxoskv.client.recipes.queue")  # All parts of the queue share one logger.

SWEEP_ITEMS = 256
"""The claim of one item in this many removes counters whose items were taken by `get` or by a released consumer."""

REASON_CHARS_MAX = 1000


class Taken(NamedTuple):
    """An item that is claimed. attempts: including this one. created: the revision of the claim.

    origin: None unless it was put with a key or a time.
    """

    number: int
    value: bytes
    attempts: int
    created: int
    origin: Origin | None


class ClaimWriter:
    """Writes the claims of a queue. Ending a claim that was lost changes nothing. what: the queue's name in the log."""

    def __init__(self, keys: QueueKeys, what: str) -> None:
        self._kv = keys.kv
        self._keys = keys
        self._what = what

    async def take(self, number: int, leased: LeasedKey) -> Taken | int:
        """Claim an item. If another consumer was faster, return the number of failed claims since the last success.

        Raises: LeaseNotFound.
        """
        keys = self._keys
        name, claim = keys.item(number), keys.claim(number)
        losers, attempts = ops.incr(keys.losers), ops.incr(keys.attempts(number))
        origin = ops.get(keys.origin(number))
        with_claim: Writes = [ops.delete(keys.losers), attempts, origin, *self._sweep(number)]

        def claiming(lease_number: int) -> Txn:
            return ops.txn(
                compare=[ops.present(name), ops.absent(claim)],
                then=[ops.put(claim, b"", lease=lease_number), *with_claim],
                otherwise=[ops.put(keys.losers, "0", lease=lease_number, if_absent=True), losers],
            )

        done = await leased.transact(claim, claiming)
        if not done.succeeded:
            return done.of(losers)
        value = (await self._kv.get(name)).value
        if value is None and done.of(origin) is not None:  # Its key was removed, which is no concern of the consumer.
            return 1
        if value is None:
            raise LeaseLost("the claim was lost immediately: another consumer has processed the item")
        return Taken(number, value, done.of(attempts), done.revision, queue_records.decode(done.of(origin), Origin))

    def _sweep(self, number: int) -> list[ops.Operation[Any]]:
        """Return operations that delete counters, if all items that are well before this one have gone."""
        if number % SWEEP_ITEMS:
            return []
        keys, end = self._keys, number - SWEEP_ITEMS // 2
        counters = ops.delete_range(start=keys.counters, end=keys.attempts(end), limit=2 * SWEEP_ITEMS)
        return [ops.txn(compare=[ops.absent(ops.keys(start=keys.items, end=keys.item(end)))], then=[counters])]

    async def finish(self, taken: Taken, lease: Lease, then: Sequence[ops.Operation[Any]]) -> TxnResult:
        """Remove a claimed item, and run `then` in the same transaction. Raises: LeaseLost if the claim was lost."""
        is_claimed, then = [self._is_claimed(taken)], list(then)
        uncount, *deletes = queue_records.removal(self._keys, taken.number)
        tidying = [uncount, *queue_records.leftovers(self._keys, taken.number, taken.origin)]
        try:
            done = await txn_and_revoke(self._kv, lease, ops.txn(is_claimed, [*tidying, *deletes, *then]))
        except TooLarge:  # Tidying must not take the room of the program's operations, so the sweeps get it.
            done = await txn_and_revoke(self._kv, lease, ops.txn(is_claimed, [*deletes, *then]))
        else:  # programs find the results of their operations by position, after those of two deletes
            done = done._replace(results=done.results[len(tidying) :], operations=done.operations[len(tidying) :])
        if not done.succeeded:
            raise LeaseLost("the claim was lost before the block ended: another consumer may be processing the item")
        return done

    async def delay(self, taken: Taken, delay_s: float) -> None:
        """Replace a claim with one that has no holder and expires after the delay, if there is a delay."""
        if delay_s:
            claim = self._keys.claim(taken.number)
            # The delete gives the key a new revision of creation, so the guard of the failed claim stops holding.
            await self._while_claimed(taken, [ops.delete(claim), ops.put(claim, b"", ttl_s=delay_s)])

    async def uncount(self, number: int, lease: int, *, timeout_s: float) -> None:
        """Undo a claim and its attempt if they were written. This is safe to repeat."""
        claim = self._keys.claim(number)
        undo: list[ops.Operation[Any]] = [ops.incr(self._keys.attempts(number), -1), ops.delete(claim)]
        try:
            await self._kv.with_timeout(timeout_s).txn(compare=[ops.lease(claim, "=", lease)], then=undo)
        except (PaxoskvError, RuntimeError) as error:  # a closed client raises RuntimeError
            log.warning("%s: item %d may count an attempt that never began: %s", self._what, number, error)

    async def park(self, taken: Taken, attempts: int, reason: str) -> None:
        """Set a claimed item aside, with the number of its attempts that have failed, and why the last one has."""
        keys, number = self._keys, taken.number
        writes = [*queue_records.removal(keys, number), ops.put(keys.parked(number) + b"%d" % attempts, taken.value)]
        if taken.origin is not None:
            writes.append(queue_records.used_up(keys, number, taken.origin))
        explaining = ops.put(keys.reason(number), reason[:REASON_CHARS_MAX].encode(errors="backslashreplace"))
        try:
            done = await self._while_claimed(taken, [*writes, explaining])
        except (QuotaExceeded, TooLarge):  # Without the reason, parking needs no more room than the item had.
            done = await self._while_claimed(taken, writes)
        if done:
            log.warning("%s: item %d is parked after %d attempts", self._what, number, attempts)

    async def drop(self, taken: Taken) -> None:
        """Remove a claimed item that a put has replaced."""
        await self._while_claimed(taken, self._removal(taken))

    def _removal(self, taken: Taken) -> Writes:
        keys = self._keys
        return queue_records.removal(keys, taken.number) + queue_records.leftovers(keys, taken.number, taken.origin)

    async def _while_claimed(self, taken: Taken, then: Sequence[ops.Operation[Any]]) -> TxnResult:
        return await self._kv.txn(compare=[self._is_claimed(taken)], then=then)

    def _is_claimed(self, taken: Taken) -> Compare:
        return ops.created(self._keys.claim(taken.number), "=", taken.created)
