"""Lets a closing client end the terms of `Election.lead`, and wait for them while it still works."""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Iterable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field

from paxoskv.client.renewal.keepalive import LeaseKeepalive
from paxoskv.client.renewal.kept_lease import KeptLease
from paxoskv.client.renewal.leases_in_use import Use
from paxoskv.client_process.caller_identity import acting_thread, counts_here
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import LeaseLost

log = Log(__name__)

_POLL_S = 0.005


@dataclass(eq=False)
class _Term:
    keeper: LeaseKeepalive
    lease: KeptLease
    use: Use
    thread: threading.Thread = field(default_factory=acting_thread)

    @property
    def is_worth_a_wait(self) -> bool:
        """Whether it still runs, and no other closing has gone ahead without it."""
        return not (self.use.has_ended or self.keeper.is_closed)


_AROUND: ContextVar[tuple[_Term, ...]] = ContextVar("paxoskv_terms", default=())
"""The terms that wait for the present code, which is their work or a signal handler that has interrupted it."""


class Handover:
    """Joins one call of `lead`, which any thread may run, to the closing of its client.

    is_asked: the client is about to close, so no further term may begin.
    """

    def __init__(self, timeout_s: float) -> None:
        self.is_asked = False
        self._timeout_s = timeout_s
        self._until_s = math.inf
        self._term: _Term | None = None

    @property
    def delays_closing(self) -> bool:
        """Whether a closing has asked for its term, and has not gone ahead yet."""
        return self.is_asked and self._term is not None and not self._term.keeper.is_closed

    def begin_term(self, keeper: LeaseKeepalive, lease: KeptLease, use: Use) -> None:
        """Call this before a leader's work. The term ends with its use. Raises: LeaseLost if the client is closing."""
        term = _Term(keeper, lease, use)
        # The variable is never reset, because the garbage collector may end a coroutine in another context.
        _AROUND.set((*(outer for outer in _AROUND.get() if not outer.use.has_ended), term))
        # `ask` writes and reads these two in the other order, so at least one side sees the other.
        self._term = term
        if self.is_asked:
            raise LeaseLost("the client is closing")

    def ask(self) -> _Term | None:
        """Tell the term to end, and return it, unless there is none that the caller could wait for."""
        self.is_asked = True
        term = self._term
        if term is None or (term in _AROUND.get() and counts_here(term.thread)) or not term.is_worth_a_wait:
            return None
        self._until_s = min(self._until_s, asyncio.get_running_loop().time() + self._timeout_s)
        term.keeper.begin_releasing(term.lease)
        return term

    async def wait(self, term: _Term) -> None:
        """Wait for the end of a term, until the timeout has passed since it was first asked for."""
        with suppress(TimeoutError):
            async with asyncio.timeout_at(self._until_s):
                while term.is_worth_a_wait:  # noqa: ASYNC110 - another thread or greenlet may end it
                    await asyncio.sleep(_POLL_S)
        if term.is_worth_a_wait:
            message = "%s: the term has not ended within stop_timeout_s (%g s), so the client closes without it"
            term.keeper.warnings.warn(log, message, term.lease.lease_owner.what, self._timeout_s)


async def hand_over(handovers: Iterable[Handover]) -> None:
    """End all terms at once, and wait for them. The client keeps working meanwhile, because stopping may need it."""
    asked = [(handover, term) for handover in handovers if (term := handover.ask()) is not None]
    for handover, term in asked:
        await handover.wait(term)
