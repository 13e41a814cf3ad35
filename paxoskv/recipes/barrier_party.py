"""A party in a barrier's block that must finish: it keeps its key through outages, and is counted when it finishes.

A lock's holder must stop once its lease may have expired. A party excludes nobody, so only the store decides: the party
is in its round for as long as its key exists. It never puts that key again, because the others may have seen it gone.
"""

from __future__ import annotations

import asyncio
import weakref
from contextlib import suppress

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.client_process.caller_identity import Holder
from paxoskv.errors import OutcomeUnknown, PaxoskvError
from paxoskv.recipes.base.retry import through_outages, through_refusals
from paxoskv.recipes.base.wait_queue import QueuePosition

MUST_FINISH = b".f"
"""Ends the key of such a party. It finishes by putting the round again, whose version counts that."""


class FinishingParty(QueuePosition):
    """The place of such a party. Call `stay` when its round has begun, `finish` if its work succeeds, then `leave`."""

    def __init__(self, kv: Store, directory: bytes, ttl_s: float, what: str, holder: Holder, name: bytes) -> None:
        super().__init__(kv, directory, ttl_s, what, holder, name, MUST_FINISH)
        self._staying: asyncio.Task[None] | None = None

    async def enter(self) -> None:
        """Join the line, as `QueuePosition.enter`. If an outage swallows the answer, find out what the write has done.

        Giving up would break a round that has begun with this party. `persist` then takes the lease up.
        """
        try:
            await super().enter()
        except OutcomeUnknown:
            if not self.lease.is_entered:  # Only a lease was asked for.
                raise
            entry = await through_outages(self._kv, self._settled_entry, None, lambda: self.has_left)
            if entry is None:  # The key may have expired in its round, and then nobody would come for another one.
                raise
            self.mark_deleted()  # Nothing renews a lease whose grant had no answer, so it counts as lost in any case.
            self._on_put(entry.key, entry.created)

    def stay(self) -> None:
        """Take the lease up again after each outage, from now on."""
        self.log_loss(False)  # The clock cannot tell whether the key is lost, so the warning waits for the store.
        self._staying = internals_for_recipes.begin_background(self._kv, self._stay(weakref.ref(self)), "barrier")

    async def finish(self, round_entry: Entry) -> None:
        """Try once to exchange the key for a count in the round. Without the key, this changes nothing.

        So a party counts only once, even if it repeats this after an unknown outcome. Raises: PaxoskvError.
        """
        self._stop_staying()  # It would take the deletion of the key for a loss.
        await self.take_up()  # The write may have to wait for longer than the lease lasts, as in a full store.
        self.expect_deletion()
        self.log_loss(False)
        is_same_round = ops.created(round_entry.key, "=", round_entry.created)
        await self.release_if(self.guard, is_same_round, then=[ops.put(round_entry.key, round_entry.value)])

    async def leave(self, timeout_s: float | None = None) -> bool:
        """Give up the place, as `QueuePosition.leave`."""
        self._stop_staying()
        return await super().leave(timeout_s)

    async def _settled_entry(self) -> Entry | None:
        await self._kv.settle()
        return (await self._kv.get(self._key_of(self.lease.id))).entry

    def _stop_staying(self) -> None:
        # Closing the client ends the task too, and any thread may leave the block after that.
        if self._staying is not None and not internals_for_recipes.why_closed(self._kv):
            internals_for_recipes.check_loop(self._kv)
            self._staying.cancel()

    @staticmethod
    async def _stay(reference: weakref.ref[FinishingParty]) -> None:
        """The reference is weak, so that a party that nobody can leave any more expires, as a lock does."""
        while (party := reference()) is not None:
            lost = party.lease.lost
            del party
            await lost.wait()
            if (party := reference()) is not None and not await party._has_returned():
                return

    async def _has_returned(self) -> bool:
        """Wait until the cluster answers, and return whether the lease is renewed again. If not, log the loss."""
        with suppress(PaxoskvError):  # The lease has expired during a refusal, or the client was closed.
            if not self.was_deleted and await through_outages(self._kv, self._take_up_patiently, None):
                self.hold()  # finds out whether the key is still there too
                self.log_loss(False)
                return True
        if not internals_for_recipes.why_closed(self._kv):
            self.confirm_loss()
        return False

    async def _take_up_patiently(self) -> bool:
        """Unlike an outage, a refusal lets the lease age. So it is pointless to try for longer than the TTL."""

        async def unless_closed() -> bool:
            return not internals_for_recipes.why_closed(self._kv) and await self.take_up()

        return await through_refusals(unless_closed, self._ttl_s, lambda: self.has_left)
