"""A lease that is alive while a block of code runs."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Self

from paxoskv.client.arguments import to_patience_s
from paxoskv.client.renewal.kept_lease import REPLACED, KeptLease, LeaseOwner, LeaseStage
from paxoskv.client.renewal.leases_in_use import GIVE_UP_S as GIVE_UP_S, Use
from paxoskv.client.results import LeaseNumber
from paxoskv.client.state import ClientState
from paxoskv.client.tracing.decorators import Subject, traced
from paxoskv.client.transport.request_multiplexer import IS_CLOSED
from paxoskv.client_process.caller_identity import BLOCKED
from paxoskv.errors import ClientClosed, LeaseLost, LeaseNotFound


class Lease:
    """A lease for use in `async with`, created by `lease`. It is granted on entry and revoked on exit.

    It is renewed in the background, through failovers and reconnections. It is lost if it is revoked, or if it expires
    during an outage or a pause of this program. `lost` is then set, and its keys are or will soon be deleted. Leaving
    the block raises LeaseLost, unless the block raised another error. Closing the client also ends the lease.

    begin: grants or finds the lease, and returns its number and TTL. timeout_s: for the lease's own calls.
    """

    _use: Use | None = None  # while the work of a recipe relies on it

    def __init__(
        self,
        wire: ClientState,
        begin: Callable[[], Awaitable[tuple[int, float]]],
        renew: Callable[[int], Awaitable[float]],
        timeout_s: float,
    ) -> None:
        self._state = wire
        self._begin = begin
        self._renew = renew
        self._timeout_s = timeout_s
        self._owner: LeaseOwner | None = None  # by default this object; a recipe may set another
        self._kept: KeptLease | None = None
        self._was_given_up = False

    def _subject(self) -> Subject:
        return getattr(self._renew, "__self__", None), b"", b"lease"  # A mock of `keep_alive` has no view.

    def __repr__(self) -> str:
        if self._kept is None:
            return "<Lease, not entered>"
        return f"<Lease {self._kept.id} of {self._kept.ttl_s:g} s{', lost' if self._kept.is_lost else ''}>"

    @traced("grant")
    async def __aenter__(self) -> Self:
        sent_s = self._now_s_at_entry()
        kept = self._keep(*await self._begin(), sent_s)
        if self._owner is None:  # A recipe reports the loss of what it holds.
            kept.describe_loss = _why_lost
        return self

    @traced("end")
    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._was_given_up:
            return
        if error is not None:
            await self.end(GIVE_UP_S)
        elif not await self.end():
            raise LeaseLost(_why_lost(self._entered()))

    @traced("end")
    async def end(self, timeout_s: float | None = None) -> bool:
        """Revoke the lease. Return whether it was still alive, as far as is known before the timeout.

        The client retries in the background until it succeeds, even if the caller is cancelled. timeout_s: a shorter
        wait than the client's own timeout.
        """
        was_given_up = self._was_given_up
        was_alive = await self._end(timeout_s)
        if not was_alive and not was_given_up:
            self._state.keeper.warn_of_loss(self._entered())
        return was_alive

    async def _end(self, timeout_s: float | None) -> bool:
        kept, patience_s = self._entered(), to_patience_s(timeout_s)
        keeper = self._state.keeper
        if not keeper.is_closed:  # The loop of a closed client may have ended, and nothing below needs it then.
            self._state.now_s()  # refuses another event loop
        was_lost = kept.is_lost
        if was_lost:
            keeper.lose(kept)  # After a pause, the keeper may not have noticed yet.
        else:
            kept.limit = None  # It must not pass while the revocation is under way.
        self._let_go(kept)
        try:
            if self._use is not None and not await self._use.end():
                return not was_lost
            if keeper.is_closed or kept.is_revoked:  # What a closed client has failed to revoke has to expire.
                return not was_lost
            # The usual case is a lease that is granted and alive. This task revokes it itself, which is quickest. The
            # answer may show that the lease had lost its key, so the stage is read again afterwards.
            if patience_s is None and not was_lost and kept.stage is not LeaseStage.ASKED:
                return await keeper.revoke_in_caller(kept, self._timeout_s) and kept.stage is not LeaseStage.LOST_KEY
            # Otherwise a background task revokes it, and goes on when this call stops waiting. Even a lost lease is
            # revoked: "lost" only means that it may have expired. After an outage the cluster may still have it, and
            # its keys would block others until it expires.
            revoking = keeper.revoke(kept.id, kept)
            done, _ = await asyncio.wait((revoking,), timeout=self._waits_s(patience_s, was_lost))
            # Without an answer in time, nothing says that the lease had ended, so it counts as alive.
            return not was_lost and kept.stage is not LeaseStage.LOST_KEY and (not done or revoking.result())
        finally:
            kept.lost.set()

    @traced("detach")
    async def detach(self) -> None:
        """Renew the lease one last time and leave it alive, so that another program can take it over.

        The block continues without the lease, and `lost` is set.
        Raises: LeaseLost; other errors of `keep_alive`, after which this client still renews the lease.
        """
        kept = self._entered()
        self.check()
        try:
            await self._renew(kept.id)
        except LeaseNotFound:
            raise LeaseLost(_why_lost(self._entered())) from None
        self._let_go(kept)
        kept.lost.set()

    @property
    def is_entered(self) -> bool:
        """Whether it was granted."""
        return self._kept is not None

    @property
    def id(self) -> int:
        """The number of the lease."""
        return LeaseNumber(self._entered().id)

    @property
    def ttl_s(self) -> float:
        """How long it lives without a renewal."""
        return self._entered().ttl_s

    @property
    def lost(self) -> asyncio.Event:
        """Set once the lease has ended, or may have."""
        return self._entered().lost

    @property
    def is_lost(self) -> bool:
        """Whether the lease has ended, or may have. This is accurate even right after a pause."""
        return self._entered().is_lost

    @property
    def left_s(self) -> float:
        """Seconds for which the lease is guaranteed to live, even if all renewals fail. 0 once it is lost."""
        return self._entered().left_s

    def check(self) -> None:
        """Raises: LeaseLost if the lease has ended, or may have."""
        if self.is_lost:
            raise LeaseLost(_why_lost(self._entered()))

    def _now_s_at_entry(self) -> float:
        """Return the keeper's time. Raises: RuntimeError if the lease cannot be entered."""
        if self._kept is not None:
            raise RuntimeError("a lease can only be entered once: create a new one")
        self._state.now_s()
        if self._state.keeper.is_closed:
            raise ClientClosed(IS_CLOSED)
        return self._state.keeper.clock()

    def _keep(self, id: int, ttl_s: float, sent_s: float) -> KeptLease:
        lease_owner = self._owner or LeaseOwner(self, f"lease {id}", BLOCKED.get())
        self._kept = self._state.keeper.keep(id, ttl_s, sent_s, lease_owner)
        self._use = self._state.keeper.in_use.of(id)  # A recipe may take up a lease that was in doubt.
        return self._kept

    def _let_go(self, kept: KeptLease) -> None:
        self._was_given_up = True
        self._state.keeper.drop(kept)

    def _waits_s(self, patience_s: float | None, was_lost: bool) -> float:
        """Return the longest time to wait for the revocation."""
        limit_s = GIVE_UP_S if was_lost else self._timeout_s
        return limit_s if patience_s is None else min(patience_s, limit_s)

    def _entered(self) -> KeptLease:
        if self._kept is None:
            raise RuntimeError("the lease is not entered: use `async with kv.lease(...) as lease`")
        self._state.refuse_fork()
        return self._kept


def _why_lost(kept: KeptLease) -> str:
    if kept.stage is LeaseStage.LOST_KEY:
        return f"lease {kept.id} was lost: its key was deleted, or it was revoked"
    if kept.was_lost_by_closing:
        return f"lease {kept.id} was lost: its client was closed"
    if kept.was_replaced:
        return f"lease {kept.id} was lost: {REPLACED}"
    lost = f"lease {kept.id} was lost: its {kept.ttl_s:g} s ran out without a renewal"
    return f"{lost} ({kept.problem})" if kept.problem else f"{lost}, or it was revoked"
