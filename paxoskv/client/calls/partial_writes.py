"""Lets work that is made of several writes say, in its error, what it has done."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress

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

    def __str__(self) -> str:
        done = f"{self.written} {'key was' if self.written == 1 else 'keys were'} written"
        which = ", which need not be the first" * (self.written > 0)
        return done + which + ". More may be written, because the outcome of a write is unknown" * self.is_in_doubt


@contextmanager
def reporting(work: str, tally: Tally, *kinds: type[Exception]) -> Iterator[None]:
    """Rewrite the text of an error that speaks of only one write, and keep its class.

    kinds: further errors that consist of a text. Any other error gets a note, because it may be the caller's own.
    """
    try:
        yield
    except Exception as error:
        tally.note([error])
        if tally.written or tally.is_in_doubt or isinstance(error, Unavailable | Overloaded):
            if isinstance(error, (PaxoskvError, *kinds)):
                error.args = (f"{work} is incomplete: {tally}. The step that failed: {cause_of(error)}",)
            else:
                with suppress(AttributeError):  # A frozen dataclass takes no note.
                    error.add_note(f"{work} is incomplete: {tally}")
        raise
