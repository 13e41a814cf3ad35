"""Warnings about a slip in the application's code, which each further call would repeat."""

from __future__ import annotations

from functools import lru_cache, partial
from types import CodeType

from paxoskv.client.safe_logging import Log


@lru_cache(maxsize=1024)
def warn_once(log: Log, message: str, subject: str) -> None:
    """Log a warning unless it is remembered. subject: a name, so that no class or function is kept alive."""
    log.warning(message, subject)


def place_of(function: object) -> str:
    """Return the name and the line of a function. Its `repr` could show the values that are bound to it."""
    if isinstance(function, partial):
        return place_of(function.func)
    if isinstance(code := getattr(function, "__code__", None), CodeType):
        return f"{getattr(function, '__qualname__', code.co_name)} ({code.co_filename}:{code.co_firstlineno})"
    return str(getattr(function, "__qualname__", type(function).__qualname__))
