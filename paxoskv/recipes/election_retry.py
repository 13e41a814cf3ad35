"""The retry logic of `Election.lead` in both clients: what ends a term, and when to campaign again."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Protocol

from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import LeaseLost
from paxoskv.recipes.base.endings import Outcome
from paxoskv.recipes.base.retry import RETRY_S, WAIT_ERRORS

log = Log(__name__)

FIRST_S = 1.0
LONGEST_S = 60.0
"""The first and the longest pause after failed work. It doubles each time, and lets another candidate lead."""

AT_ONCE_S = 1.0
"""Work that returns within this time has probably only started something."""


class CanBeLost(Protocol):
    """What a leader holds, in either client."""

    @property
    def is_lost(self) -> bool:
        """Whether it is lost, or may be."""


def raise_failure(outcome: Outcome) -> None:
    """Raise what has kept a leader's work from succeeding, so that `Terms.term` passes on only an interrupt."""
    if outcome.error is None or not outcome.failure:
        return
    if outcome.is_interrupt or isinstance(outcome.error, Exception):
        raise outcome.error
    raise RuntimeError(f"the work has ended with {outcome.failure}") from outcome.error


class Terms:
    """The terms of one candidate. what: the election's name in the log. is_closed: whether the client was closed.

    clock: the one by which the caller sleeps. on_work: called before the work of each term.
    is_over: whether no further term follows. pause_s: the pause before the next one.
    """

    def __init__(
        self,
        what: str,
        is_closed: Callable[[], bool],
        clock: Callable[[], float],
        on_work: Callable[[], None] = lambda: None,
    ) -> None:
        self.is_over = False
        self.pause_s = 0.0
        self._what = what
        self._is_closed = is_closed
        self._clock = clock
        self._on_work = on_work
        self._began_s = 0.0
        self._is_loss_ours = False
        self._problem: type[Exception] | None = None
        self._failure_s = FIRST_S

    @contextmanager
    def term(self) -> Iterator[None]:
        """Wrap one campaign, leadership and resignation. Raises: a PaxoskvError that a retry cannot fix."""
        self._began_s, self._is_loss_ours = 0.0, False
        self.pause_s = RETRY_S
        try:
            yield
        except Exception as error:
            if self._is_closed():
                self.is_over = True
            elif isinstance(error, WAIT_ERRORS if self._began_s else (*WAIT_ERRORS, TimeoutError)):
                is_loss = self._is_loss_ours and isinstance(error, LeaseLost)  # That has its own warning.
                if not is_loss and type(error) is not self._problem:
                    self._problem = type(error)
                    log.warning("%s: not leading, campaigning again: %s", self._what, error)
            elif not self._began_s:
                log.error("%s: stopped campaigning: %s", self._what, error)
                raise
            else:
                self._pause(self._clock() - self._began_s)
                log.exception("%s: the leader's work failed, campaigning again", self._what)

    @contextmanager
    def work(self, lead: CanBeLost) -> Iterator[None]:
        """Wrap the leader's work. If it returns while still leading, no further term follows."""
        self._began_s, self._problem = self._clock(), None
        try:
            self._on_work()
            yield
        except LeaseLost:
            self._is_loss_ours = lead.is_lost
            raise
        self.is_over = not lead.is_lost
        self._is_loss_ours = True  # Only the resignation can still raise LeaseLost.
        if self.is_over and self._clock() - self._began_s < AT_ONCE_S:
            log.warning(
                "%s: the work returned at once, so the next candidate leads. If it has started something that keeps"
                " running, such as a scheduler, call `lead(start, stop)`",
                self._what,
            )

    @contextmanager
    def stopping(self) -> Iterator[None]:
        """Wrap the function that ends a term. Its error is logged here, because the term may be ending with another."""
        try:
            yield
        except Exception:
            log.exception("%s: the function that stops the leader's work failed, so that may still run", self._what)

    def pauses(self) -> Iterator[float]:
        """Yield short sleeps until the next term, so that closing the client is noticed soon."""
        until_s = self._clock() + self.pause_s
        while not self.is_over and not self._is_closed() and (left_s := until_s - self._clock()) > 0:
            yield min(left_s, RETRY_S)

    def _pause(self, lasted_s: float) -> None:
        """Set the pause for other candidates. It doubles each time, unless the work ran for a long time."""
        self.pause_s = FIRST_S if lasted_s > LONGEST_S else self._failure_s
        self._failure_s = min(2 * self.pause_s, LONGEST_S)
