"""Requests that wait for an answer, from a client of this node or from a peer that forwarded them."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from msgspec import Struct

from paxoskv.net import protocol

RETRY_AFTER_MS = 20


class Sink(Protocol):
    """The destination of answers. A closed sink discards them.

    is_writable: whether the requester is reading its answers. If not, large answers are not even built (H5).
    """

    @property
    def is_writable(self) -> bool: ...

    def hold(self, work: Callable[[], object]) -> None:
        """Run `work`, which builds an answer, when the sink is writable again. Drop it if the sink closes first."""

    def answer(self, number: int, *fields: Any) -> None:
        """Answer the request with this number. The answer is sent at the end of this turn of the loop."""

    def flush(self) -> None:
        """Send the pending answers now."""


def denial(user: str | None) -> str:
    """Return the message for a denied request. user: None if the connection is not logged in."""
    return "this connection is not logged in" if user is None else f"no role of the user {user} allows that"


class Waiter(Struct):
    """One request that waits. A Struct is constructed in C, and there is one for every request."""

    sink: Sink
    number: int

    @property
    def user(self) -> str | None:
        """The user of the request, or None if the sink has no login."""
        return getattr(self.sink, "user", None)

    def deny(self) -> None:
        """Refuse the request for lack of permission."""
        self.fail(protocol.DENIED, denial(self.user), 0)

    def serve(self, work: Callable[[Waiter], object]) -> None:
        """Call `work` to answer a read, now or when there is room for its answer."""
        if self.sink.is_writable:
            work(self)
        else:
            self.sink.hold(partial(work, self))

    def fail(self, status: int, message: str, retry_after_ms: int = RETRY_AFTER_MS, *more: int) -> None:
        """Answer with an error of `paxoskv.net.protocol`."""
        self.sink.answer(self.number, status, message, retry_after_ms, *more)

    def unavailable(self, message: str) -> None:
        """Fail a request that was certainly not applied."""
        self.fail(protocol.UNAVAILABLE, message)

    def unknown(self, message: str) -> None:
        """Fail a request that may have been applied."""
        self.fail(protocol.OUTCOME_UNKNOWN, message)
