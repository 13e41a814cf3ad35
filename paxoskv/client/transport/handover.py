"""Lets a closing client end the terms of `Election.lead`, and wait for them before the next leader can start."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import NamedTuple

from paxoskv.client.native_threads import Outcome
from paxoskv.client.safe_logging import Log
from paxoskv.client.transport.lease_keepalive import KeptLease, LeaseKeepalive
from paxoskv.errors import LeaseLost

log = Log("paxoskv.client.recipes.terms")  # Users filter the lines of `lead` by this name.

_AROUND: ContextVar[tuple[Outcome[None], ...]] = ContextVar("paxoskv_terms", default=())
"""The ends of the terms that wait for the present code: their work, or a signal handler that has interrupted it."""


class _Term(NamedTuple):
    keeper: LeaseKeepalive
    lease: KeptLease
    ended: Outcome[None]


class Handover:
    """Joins one call of `lead`, which any thread may run, to the closing of its client.

    is_asked: the client is about to close, so no further term may begin.
    """

    def __init__(self, timeout_s: float) -> None:
        self.is_asked = False
        self._timeout_s = timeout_s
        self._until_s = math.inf
        self._term: _Term | None = None

    @contextmanager
    def term(self, keeper: LeaseKeepalive, lease: KeptLease) -> Iterator[None]:
        """Wrap a leader's work and its `stop`. Raises: LeaseLost instead of beginning, if the client is closing."""
        ended: Outcome[None] = Outcome()
        # The variable is never reset, because the garbage collector may end a coroutine in another context.
        _AROUND.set((*(outer for outer in _AROUND.get() if not outer.done()), ended))
        try:
            # `ask` writes and reads these two in the other order, so at least one side sees the other.
            self._term = _Term(keeper, lease, ended)
            if self.is_asked:
                raise LeaseLost("the client is closing")
            yield
        finally:
            self._term = None
            ended.set_result(None)

    def ask(self) -> _Term | None:
        """Tell the term to end, and return it, unless there is none that the caller could wait for."""
        self.is_asked = True
        term = self._term
        if term is None or term.ended in _AROUND.get() or term.keeper.is_closed:
            return None
        self._until_s = min(self._until_s, asyncio.get_running_loop().time() + self._timeout_s)
        term.keeper.begin_releasing(term.lease)
        return term

    async def wait(self, term: _Term) -> None:
        """Wait for the end of a term, until the timeout has passed since it was first asked for."""
        loop = asyncio.get_running_loop()
        woken: asyncio.Future[None] = loop.create_future()

        def wake(_: object) -> None:
            with suppress(RuntimeError):  # A late term can outlast the loop.
                loop.call_soon_threadsafe(woken.set_result, None)

        term.ended.add_done_callback(wake)
        await asyncio.wait([woken], timeout=self._until_s - loop.time())
        if not term.ended.done():
            message = "%s: the term has not ended within stop_timeout_s (%g s), so the next leader may start beside it"
            term.keeper.warnings.warn(log, message, term.lease.lease_owner.what, self._timeout_s)


async def hand_over(handovers: Iterable[Handover]) -> None:
    """End all terms at once, and wait for them. The client keeps working meanwhile, because stopping may need it."""
    asked = [(handover, term) for handover in handovers if (term := handover.ask()) is not None]
    for handover, term in asked:
        await handover.wait(term)
