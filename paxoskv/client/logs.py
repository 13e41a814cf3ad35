"""Logging that never raises. An application's log filter or handler must not end a renewal, a schedule or a cleanup."""

from __future__ import annotations

import logging
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any


@contextmanager
def printing_errors() -> Iterator[None]:
    """Print the error of a check or a warning, as `logging` prints the errors of its own handlers, and go on."""
    try:
        yield
    except Exception:  # noqa: BLE001 - it is printed
        with suppress(OSError, ValueError):  # Standard error is broken or closed.
            traceback.print_exc()


class Log(logging.LoggerAdapter[logging.Logger]):
    """Writes to the logger of this name."""

    def __init__(self, name: str | None) -> None:
        super().__init__(logging.getLogger(name))

    def log(self, level: int, msg: object, *args: object, **options: Any) -> None:
        """Log a message with the file and line of the caller."""
        with printing_errors():
            self.logger.log(level, msg, *args, stacklevel=2, **options)
