"""Warnings about a slip in the application's code, which each further call would repeat."""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache, partial
from itertools import count
from types import CodeType

from paxoskv.client_process.safe_logging import Log


def warn_once(log: Log, message: str, subject: str) -> None:
    """Log a warning unless it is remembered. subject: a name, so that no class or function is kept alive."""
    if next(occurrences(message, subject)) == 0:  # It is counted first, because a log handler may repeat the slip.
        log.warning(message, subject)


@lru_cache(maxsize=1024)
def occurrences(*_warning: str) -> Iterator[int]:
    """Return the counter of a warning."""
    return count()


def place_of(function: object) -> str:
    """Return the name and the line of a function. Its `repr` could show the values that are bound to it."""
    if isinstance(function, partial):
        return place_of(function.func)
    if isinstance(code := getattr(function, "__code__", None), CodeType):
        return f"{getattr(function, '__qualname__', code.co_name)} ({code.co_filename}:{code.co_firstlineno})"
    return str(getattr(function, "__qualname__", type(function).__qualname__))
