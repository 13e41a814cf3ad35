"""Builds the command line for a child process that uses the same interpreter and the same modules."""

from __future__ import annotations

import sys
from pathlib import Path

_FOLDER = Path(__file__).resolve().parents[1]
"""The folder that contains this package."""


def module_command(name: str) -> tuple[str, ...]:
    """Return the start of the command line that runs the module `name`.

    `python -m` searches the current folder first. A user's file such as `queue.py` would hide a standard module, and a
    checkout would hide the installed package. `-P` prevents that. It is omitted if this process was started from a
    checkout with `python -m paxoskv`, because the package may not be installed.
    """
    is_from_checkout = bool(sys.path) and not sys.flags.safe_path and Path(sys.path[0] or ".").resolve() == _FOLDER
    return sys.executable, *(() if is_from_checkout else ("-P",)), "-m", name
