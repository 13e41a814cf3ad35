"""What each ending of a user's function means, for jobs, `lead` and a queue's worker. docs/jobs.md has the table."""

import asyncio
from typing import NamedTuple


class Ending(NamedTuple):
    """How work has ended. The error is a value, because SystemExit in a task would end the event loop.

    is_interrupt: the error may come from a signal handler or a `kill`, and is then meant for the program.
    was_cut_short: the work was cancelled, and may have hidden that. is_abandoned: the work goes on in a thread.
    """

    error: BaseException | None = None
    is_interrupt: bool = False
    was_cut_short: bool = False
    is_abandoned: bool = False


class Outcome(NamedTuple):
    """failure: why the work is not done, or "". error: what `run` raises. is_interrupt: the caller is to stop."""

    failure: str
    error: BaseException | None
    is_interrupt: bool = False


class SignalError(InterruptedError):
    """A signal's handler has ended the greenlet of a run, and its interrupt was passed on to the program."""


RETURNED = Ending()
_DONE = Outcome("", None)


def cancelled(*, is_abandoned: bool = False) -> Ending:
    """Return the ending of work that was cancelled before it began, or that nobody waits for any longer."""
    return Ending(asyncio.CancelledError(), was_cut_short=True, is_abandoned=is_abandoned)


def outcome_of(ending: Ending, told: BaseException | None) -> Outcome:
    """Return what an ending of the work means. told: why the work was to stop, if it has noticed that."""
    error = ending.error
    if error is not None and ending.is_interrupt:
        return Outcome(f"interrupted by {failure_of(error)}", error, is_interrupt=True)
    has_returned = error is None or (isinstance(error, SystemExit) and error.code in (None, 0))
    if told is not None and (has_returned or isinstance(error, asyncio.CancelledError)):
        return Outcome(failure_of(told), told, is_interrupt=isinstance(told, asyncio.CancelledError))
    if error is None:
        return _DONE
    if has_returned:
        return Outcome("", error)
    if isinstance(error, SystemExit):
        text = f"exit code {error.code:d}" if isinstance(error.code, int) else text_of(error.code)
        return Outcome(text or "exit code 1", error)
    return Outcome(failure_of(error), error)


def failure_of(error: BaseException) -> str:
    """Describe the error of a run. An exception group says nothing by itself, so its first leaf is named too."""
    text = f"{type(error).__name__}: {text_of(error)}".removesuffix(": ")
    leaf = error
    while isinstance(leaf, BaseExceptionGroup):
        leaf = leaf.exceptions[0]
    return text if leaf is error else f"{failure_of(leaf)}, in {text}"


def text_of(given: object) -> str:
    """Return the text of an error or an exit code of the user."""
    try:
        return str(given)
    except Exception as error:  # noqa: BLE001 - a faulty `__str__` of the user must not end a worker
        return f"(its text raised {type(error).__name__})"
