"""Runs a function at the end of the process, after every `atexit` handler, while threads still run."""

from __future__ import annotations

import atexit
import sys
from collections.abc import Callable


class _WhenReleased:
    """Calls a function when the last reference to this object goes."""

    def __init__(self, function: Callable[[], None]) -> None:
        self._function = function

    def __del__(self) -> None:
        self._function()


def call_at_exit(function: Callable[[], None]) -> None:
    """Call `function` when this process exits. A forked child inherits the call, so `function` must check its process.

    Handlers run in reverse order of registration, so a handler of ours would run before the program's earlier ones.
    But `atexit` releases the arguments of its handlers only after it has called them all.
    """
    if _skips_exit_handlers():
        from multiprocessing.util import Finalize

        Finalize(None, function, exitpriority=0)
    else:
        atexit.register(id, _WhenReleased(function))


def _skips_exit_handlers() -> bool:
    """Whether `multiprocessing` has forked this process, which then ends with `os._exit`."""
    multiprocessing = sys.modules.get("multiprocessing")
    if multiprocessing is None or multiprocessing.parent_process() is None:
        return False
    return bool(multiprocessing.get_start_method(allow_none=True) != "spawn")
