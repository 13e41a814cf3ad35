"""The retry logic of `Election.lead` in both clients: what ends a term, and when to campaign again."""

from __future__ import annotations

import inspect
import logging
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Protocol

from paxoskv.client.recipes.line import RETRY_S, TEMPORARY

log = logging.getLogger(__name__)

FIRST_S = 1.0
LONGEST_S = 60.0
"""Pause after work that has failed, in which somebody else may lead: the first one, and, doubled again and again, the
longest."""


Work = Callable[[], Coroutine[Any, Any, object]]
"""What somebody does who holds something: an `async def` function, cancelled when that is lost."""


def check_work(work: object, *, is_blocking: bool = False) -> None:
    """Refuse what would do nothing, and pass for done or fail for ever. Raises: TypeError."""
    if not callable(work):
        raise TypeError(f"the work must be a function, not {type(work).__name__}: pass it without calling it")
    if is_blocking and inspect.iscoroutinefunction(work):
        raise TypeError("the work is an `async def` function, which the recipes of `paxoskv.sync` cannot run")


class CanBeLost(Protocol):
    """What a leader holds, in either client."""

    @property
    def is_lost(self) -> bool:
        """Whether it is lost, or may be."""


class Terms:
    """The terms of one candidate. what: to call the election in the log. is_closed: whether the client was closed.

    is_over: whether there is no further term. pause_s: before the next one.
    """

    def __init__(self, what: str, is_closed: Callable[[], bool]) -> None:
        self.is_over = False
        self.pause_s = 0.0
        self._what = what
        self._is_closed = is_closed
        self._began_s = 0.0
        self._failure_s = FIRST_S

    @contextmanager
    def term(self) -> Iterator[None]:
        """Stand, lead and leave in the block. Raises: PaxoskvError, if it would be raised again and again."""
        self._began_s = 0.0
        self.pause_s = RETRY_S
        try:
            yield
        except Exception as error:
            if self._is_closed():
                self.is_over = True
            elif isinstance(error, TEMPORARY if self._began_s else (*TEMPORARY, TimeoutError)):
                log.warning("%s: not leading, campaigning again: %s", self._what, error)
            elif not self._began_s:
                log.error("%s: stopped campaigning: %s", self._what, error)
                raise
            else:
                self._pause(time.monotonic() - self._began_s)
                log.exception("%s: the leader's work failed, campaigning again", self._what)

    @contextmanager
    def work(self, lead: CanBeLost) -> Iterator[None]:
        """Do the work of the leader in the block: if it returns, and the lead is not lost, all is done."""
        self._began_s = time.monotonic()
        yield
        self.is_over = not lead.is_lost

    def pauses(self) -> Iterator[float]:
        """Yield for how long to sleep, again and again, before the next term: who closes the client may wait for us."""
        until_s = time.monotonic() + self.pause_s
        while not self.is_over and not self._is_closed() and (left_s := until_s - time.monotonic()) > 0:
            yield min(left_s, RETRY_S)

    def _pause(self, lasted_s: float) -> None:
        """Give others their turn, for longer each time, unless the work went well for long."""
        self.pause_s = FIRST_S if lasted_s > LONGEST_S else self._failure_s
        self._failure_s = min(2 * self.pause_s, LONGEST_S)
