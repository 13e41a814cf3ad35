"""Renews a client's leases, many per command, and decides by the client's own clock whether they are alive."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from paxoskv.client.renewal.background_warnings import BackgroundWarnings
from paxoskv.client.renewal.grantor import Grantor
from paxoskv.client.renewal.hold_limit import HoldLimit
from paxoskv.client.renewal.kept_lease import KeptLease, LeaseOwner, LeaseStage
from paxoskv.client.renewal.leases_in_use import LeasesInUse
from paxoskv.client.transport import reply_validation
from paxoskv.client.transport.background_tasks import FOREVER_S, BackgroundTasks, Cleanups
from paxoskv.client.transport.session import Writer
from paxoskv.client_process.safe_logging import Log, printing_errors
from paxoskv.errors import LeaseNotFound, OutcomeUnknown, PaxoskvError
from paxoskv.kv import commands

_EARLY = 0.1
"""A renewal also includes the leases that are due within this fraction of their TTL."""
_RETRY = 0.05
_AGAIN_S = 0.2
_BATCH_MAX = 1024
_DELETED_KEYS = 3
"""The position in the reply to a revocation."""

LOSS_LOGGER = "paxoskv.client.losses"
_loss_log = Log(LOSS_LOGGER)


class LeaseKeepalive:
    """Renews all leases of a client, in one task that runs while there are any.

    clock: monotonic seconds, including suspended time. is_closed: whether it accepts no more leases.
    client: returns the object whose garbage collection closes the client. The keeper refers to it while it has leases.
    in_use: the leases under which work runs.
    """

    def __init__(
        self,
        writer: Writer,
        clock: Callable[[], float],
        background: BackgroundTasks,
        cleanups: Cleanups,
        in_use: LeasesInUse,
    ) -> None:
        self.clock = clock
        self.in_use = in_use
        self.background = background
        self.warnings = BackgroundWarnings(cleanups)
        self._cleanups = cleanups
        self._writer = writer
        self._loop = asyncio.get_running_loop()
        self._kept: dict[KeptLease, None] = {}
        self._ending: dict[KeptLease, None] = {}
        self._revoking: set[int] = set()
        self._renewals: dict[asyncio.Task[None], list[KeptLease]] = {}
        self._wake = asyncio.Event()
        self._wakes_s = math.inf
        self._grantor = Grantor(writer)
        self._timer: asyncio.TimerHandle | None = None
        self._task: asyncio.Task[None] | None = None
        self.is_closed = False
        self.is_exiting = False
        self.client: Callable[[], object] = lambda: None
        self._client: object = None

    @property
    def has_leases(self) -> bool:
        """Whether any lease is renewed, or is about to be revoked."""
        return bool(self._kept or self._ending)

    def keep(self, id: int, ttl_s: float, sent_s: float, lease_owner: LeaseOwner) -> KeptLease:
        """Keep a lease alive that was granted by a request sent at `sent_s`."""
        kept = KeptLease(id, ttl_s, sent_s, self.clock, lease_owner)
        kept.grantor = self._grantor
        self._kept[kept] = None
        self._client = self.client()
        self.schedule(kept)
        return kept

    def schedule(self, kept: KeptLease) -> None:
        """Wake up for a lease's next renewal. The task starts only then, because most locks are held briefly."""
        if kept.renew_s >= self._wakes_s:  # otherwise every new lease would cause a scan of all
            return
        if self._timer is not None:
            self._timer.cancel()
        self._wakes_s = kept.renew_s
        self._timer = self._loop.call_later(kept.renew_s - self.clock(), self._look)

    def _look(self) -> None:
        """Renew what is due, and mark what has expired."""
        self._wakes_s = math.inf
        self._wake.set()
        if self._kept and self._task is None:
            self._task = self.background.begin(self._run(), "lease keeper")

    def on_revoked(self, kept: KeptLease) -> None:
        """Stop renewing a lease that has ended together with the work that it protected."""
        self.drop(kept)
        kept.stage = LeaseStage.RELEASED
        kept.expires_s = math.inf

    def limit(self, kept: KeptLease, limit_s: float) -> HoldLimit:
        """Lose and then revoke a lease after `limit_s`, unless the returned limit is restarted or cancelled."""
        kept.limit = HoldLimit(limit_s, self.clock, partial(self._end_overdue, kept))
        return kept.limit

    def _end_overdue(self, kept: KeptLease) -> None:
        self.lose(kept)  # first, because the holder must know before its successor starts (P27)
        if not self.is_closed:
            self.revoke(kept.id, kept)

    def drop(self, kept: KeptLease) -> None:
        """Stop renewing a lease."""
        if kept in self._kept:
            self._remove(kept)
        if not self._kept:
            self._wake.set()

    def lose(self, kept: KeptLease) -> None:
        """Stop renewing a lease that has ended or may have, and tell its holder and the log."""
        if kept in self._kept:
            if not kept.is_overdue:
                kept.limit = None
            self._remove(kept)
            kept.lost.set()
            self.warn_of_loss(kept)

    def warn_of_loss(self, kept: KeptLease) -> None:
        """Log the loss of a lease once, if a holder has relied on it. Closing the client is no loss."""
        if kept.describe_loss is not None and not kept.is_loss_logged and not kept.was_lost_by_closing:
            kept.is_loss_logged = True
            self.warnings.warn(_loss_log, "%s", kept.describe_loss(kept))

    def lose_key(self, kept: KeptLease) -> None:
        """Mark a lease as lost, because a key that its owner relies on was deleted."""
        if not kept.is_lost:  # otherwise the key went with the lease
            kept.stage = LeaseStage.LOST_KEY
        self.lose(kept)

    def resign(self, kept: KeptLease) -> None:
        """Tell the work under a lease to stop, and renew the lease no more. The end of that work revokes it."""
        kept.was_resigned = kept.is_loss_logged = True
        self.lose(kept)

    def close(self) -> None:
        """Stop renewing, and mark all remaining leases as lost."""
        self.is_closed = True
        if self._timer is not None:
            self._timer.cancel()
        self._wakes_s = math.inf
        for kept in self._kept:
            kept.was_lost_by_closing = not kept.is_lost
        self._lose_all()

    def on_founded_again(self) -> None:
        """Mark all leases as lost, and never revoke them, because their numbers may now be other clients'."""
        self._grantor = self._grantor.replace_by_copy()
        self.on_replaced()

    def on_replaced(self) -> None:
        """Mark all leases as lost, because a new cluster grants their locks again."""
        for kept in self._kept:
            kept.was_replaced = True
        self._lose_all()

    def _lose_all(self) -> None:
        for kept in list(self._kept):
            self.lose(kept)

    def begin_exit(self) -> None:
        """Begin to close, because the process ends."""
        self.is_exiting = True
        self.begin_closing()

    def begin_closing(self) -> None:
        """Close, and tell all holders of a loss, but renew their leases until `revoke_unused`.

        In between, the holders can stop and their large writes can finish, before any successor starts.
        """
        if self.is_closed:
            return
        told = list(self._kept)
        self.close()
        for kept in told:
            self._keep_unheld(kept)

    def begin_releasing(self, kept: KeptLease) -> None:
        """Do what `begin_closing` does, but for one lease. The other holders notice nothing yet."""
        if kept in self._kept:
            kept.was_lost_by_closing = not kept.is_lost
            self.lose(kept)
            self._keep_unheld(kept)

    def _keep_unheld(self, kept: KeptLease) -> None:
        """Renew a lease whose holder was told of a loss."""
        owner = LeaseOwner(self, kept.lease_owner.what, None)
        owner.undo = kept.lease_owner.undo
        unheld = self.keep(kept.id, kept.ttl_s, kept.expires_s - kept.ttl_s, owner)
        unheld.stage = kept.stage
        self._ending[unheld] = None  # It is revoked even if it counts as lost by then.

    def revoke_unused(self) -> None:
        """Close, and revoke the leases that no work uses, so that other clients need not wait for them to expire."""
        remaining, self._ending = self._kept | self._ending, {}
        self.close()  # first, because holders must stop before their successors start
        if self.is_exiting:  # All work ends with the process, also that under a lease which is no longer renewed.
            for lease in self.in_use.end_all() - {kept.id for kept in remaining}:
                self.revoke(lease)
        used = self.in_use.leave_to_work()
        for kept in remaining:
            if kept.id not in used:
                self.revoke(kept.id, kept)

    def revoke(self, lease: int, kept: KeptLease | None = None) -> asyncio.Task[bool]:
        """Start revoking a lease, with retries until that succeeds or the lease has ended.

        The task returns whether the lease still existed, as far as known. If not, others may have taken over.
        kept: learns whether the lease had the key that it needs.
        """
        if kept is None or not kept.was_refused:
            self._revoking.add(lease)
        task = self._cleanups.begin(partial(self._revoke, lease, kept))
        task.add_done_callback(lambda _: self._revoking.discard(lease))
        return task

    def is_revoking(self, lease: int) -> bool:
        """Whether `revoke_in_caller`, or a task of `revoke`, is still at work on a lease that was not refused."""
        return lease in self._revoking

    async def revoke_in_caller(self, kept: KeptLease, timeout_s: float) -> bool:
        """Revoke a lease like `revoke`, but start a task only if the first attempt fails or is cancelled.

        That saves three turns of the event loop, for which the next holder of a lock would wait.
        """
        deadline_s = self._loop.time() + timeout_s
        self._ending[kept] = None
        self._revoking.add(kept.id)
        try:
            try:
                await self._write_revoke(kept.id, kept, deadline_s)
            finally:
                # This must come before the handlers below, in which `revoke` adds the lease again for its own task.
                self._revoking.discard(kept.id)
        except LeaseNotFound:
            return self.is_closed  # Closing may have revoked it first.
        except PaxoskvError:
            await asyncio.wait([self.revoke(kept.id, kept)], timeout=deadline_s - self._loop.time())
        except asyncio.CancelledError:
            self.revoke(kept.id, kept)
            raise
        finally:
            self._ending.pop(kept, None)
        return True

    async def _revoke(self, lease: int, kept: KeptLease | None) -> bool:
        undo = kept.lease_owner.undo if kept is not None and kept.grantor is self._grantor else None
        if undo or (kept is not None and kept.stage is LeaseStage.ASKED):
            await self._outwait_abandoned()
        if undo:
            await undo(lease)
        was_tried = False
        while not self._writer.is_closed:
            try:
                await self._write_revoke(lease, kept, self._loop.time() + FOREVER_S)
                break
            except LeaseNotFound:
                return was_tried
            except OutcomeUnknown:
                was_tried = True
                await asyncio.sleep(_AGAIN_S)
            except PaxoskvError:  # not permitted, so the lease has to expire
                break
        return True

    async def _write_revoke(self, lease: int, kept: KeptLease | None, deadline_s: float) -> None:
        grantor = self._grantor if kept is None else kept.grantor
        if grantor is not self._grantor and not await self._grantor.continues(grantor, deadline_s):
            raise LeaseNotFound(f"lease {lease} has ended with the cluster that granted it")
        try:
            _, reply = await self._writer.write(
                deadline_s, reply_validation.reply_to(commands.REVOKE), commands.revoke, (lease,)
            )
        except LeaseNotFound:
            self._note_end(grantor, lease)
            raise
        self._note_end(grantor, lease)
        if kept is not None and kept.stage is LeaseStage.HAS_KEY and not reply[_DELETED_KEYS]:
            kept.stage = LeaseStage.LOST_KEY

    def _note_end(self, grantor: Grantor, lease: int) -> None:
        if self.is_closed:
            grantor.ended_by_closing.add(lease)

    async def _outwait_abandoned(self) -> None:
        """Make an empty write. It acknowledges an abandoned grant or claim, so that no late copy is applied."""
        if not self._writer.is_closed:
            with suppress(PaxoskvError):  # the revocation has the same trouble, and handles it
                await self._writer.settle(self._loop.time() + FOREVER_S)

    async def _run(self) -> None:
        while self._kept:
            now_s = self.clock()
            for kept in [kept for kept in self._kept if kept.is_lost]:
                kept.problem = kept.problem or self._writer.trouble  # its renewal may still wait for a connection
                self.lose(kept)
            self._cancel_useless()
            self._renew_due(now_s)
            self._wakes_s = self._next_s()
            await self._pause(self._wakes_s - now_s)
        self._cancel_useless()
        self._task, self._wakes_s = None, math.inf

    def _cancel_useless(self) -> None:
        """Stop retrying renewals of leases that are no longer kept. They would make the next holder wait."""
        for task, batch in self._renewals.items():
            if not any(kept in self._kept for kept in batch):
                task.cancel()

    def _granted(self) -> list[KeptLease]:
        """Return the leases that may be renewed. A renewal must not overtake the grant."""
        return [kept for kept in self._kept if kept.stage is not LeaseStage.ASKED]

    def _renew_due(self, now_s: float) -> None:
        granted = self._granted()
        if not any(kept.renew_s <= now_s for kept in granted):
            return
        due = [kept for kept in granted if kept.renew_s <= now_s + _EARLY * kept.ttl_s]
        for kept in due:
            with printing_errors():
                if kept.lease_owner.is_gone():
                    kept.is_loss_logged = True  # `is_gone` has given the reason.
                    self.lose(kept)
        due = sorted((kept for kept in due if kept in self._kept), key=lambda kept: kept.id)
        for first in range(0, len(due), _BATCH_MAX):
            batch = due[first : first + _BATCH_MAX]
            deadline_s = self._loop.time() + min(kept.awaited_s for kept in batch) - now_s
            for kept in batch:
                kept.on_sent(now_s)
            task = self.background.begin(self._renew(batch, now_s, deadline_s), "lease renewal")
            self._renewals[task] = batch
            task.add_done_callback(self._renewals.pop)

    async def _renew(self, batch: list[KeptLease], sent_s: float, deadline_s: float) -> None:
        """Renew leases with one command. Failed renewals are retried soon, until the lease expires."""
        try:
            command = commands.keep_alive(kept.id for kept in batch)
            _, (_, _, _, ttls_ms, *_) = await self._writer.write_freely(
                deadline_s, reply_validation.reply_to(commands.KEEP_ALIVE), command
            )
        except PaxoskvError as error:
            for kept in batch:
                kept.problem, kept.awaited_s = str(error), kept.expires_s
                kept.renew_s = self.clock() + _RETRY * kept.ttl_s
        else:
            for kept, ttl_ms in zip(batch, ttls_ms, strict=True):
                if ttl_ms:
                    kept.renew(sent_s)
                else:
                    self.lose(kept)
        finally:
            self._wake.set()

    def _remove(self, kept: KeptLease) -> None:
        del self._kept[kept]
        kept.report_end()
        if not self._kept:
            self._client = None

    def _next_s(self) -> float:
        """Return the time of the next renewal or expiry."""
        renewals = (kept.renew_s for kept in self._granted())
        expiries = (kept.expires_s for kept in self._kept)
        return min([*renewals, *expiries], default=self.clock())

    async def _pause(self, pause_s: float) -> None:
        self._wake.clear()
        try:
            async with asyncio.timeout(max(pause_s, 0.0)):
                await self._wake.wait()
        except TimeoutError:
            return
