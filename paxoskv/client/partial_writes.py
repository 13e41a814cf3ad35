"""Lets work that is made of several writes say, in its error, what it has done."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from paxoskv.client.transport.request import cause_of
from paxoskv.errors import InternalError, OutcomeUnknown, Overloaded, PaxoskvError, Unavailable


class Tally:
    """written: the keys of the writes that have succeeded. is_in_doubt: the outcome of another write is unknown."""

    def __init__(self) -> None:
        self.written = 0
        self.is_in_doubt = False

    def note(self, errors: Iterable[BaseException | None]) -> None:
        """Record how writes have ended. Only one of their errors can be raised, and it may be a clear refusal."""
        self.is_in_doubt |= any(isinstance(error, OutcomeUnknown | InternalError) for error in errors)


@contextmanager
def reporting(work: str, tally: Tally) -> Iterator[None]:
    """Rewrite the text of an error that speaks of only one write, and keep its class."""
    try:
        yield
    except PaxoskvError as error:
        tally.note([error])
        if tally.written or tally.is_in_doubt or isinstance(error, Unavailable | Overloaded):
            done = f"{tally.written} {'key was' if tally.written == 1 else 'keys were'} written"
            which = ", which need not be the first" * (tally.written > 0)
            more = ". More may be written, because the outcome of a write is unknown" * tally.is_in_doubt
            error.args = (f"{work} is incomplete: {done}{which}{more}. The step that failed: {cause_of(error)}",)
        raise
