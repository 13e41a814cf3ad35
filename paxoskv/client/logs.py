"""Logging that never raises. An application's log filter or handler must not end a renewal, a schedule or a cleanup."""

from __future__ import annotations

import logging
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partialmethod

from paxoskv.client.log_locks import share_log_locks


@contextmanager
def printing_errors() -> Iterator[None]:
    """Print the error of a check or a warning, as `logging` prints the errors of its own handlers, and go on."""
    try:
        yield
    except Exception:  # noqa: BLE001 - it is printed
        with suppress(OSError, ValueError):  # Standard error is broken or closed.
            traceback.print_exc()


class Log:
    """Calls the methods of the logger of this name, which an application or its tests may have replaced."""

    def __init__(self, name: str | None) -> None:
        self._logger = logging.getLogger(name)

    def _call(self, method: str, *args: object, **options: object) -> None:
        with printing_errors():
            share_log_locks()  # Under gevent, the blocking client's loop has a real thread.
            getattr(self._logger, method)(*args, stacklevel=2, **options)

    warning = partialmethod(_call, "warning")
    error = partialmethod(_call, "error")
    exception = partialmethod(_call, "exception")
