"""Builds the command line for a child process that uses the same interpreter and the same modules."""

from __future__ import annotations

import os
import sys
from pathlib import Path

_FOLDER = Path(__file__).resolve().parents[2]
"""The folder that contains the package `paxoskv`."""


def module_command(name: str) -> tuple[str, ...]:
    """Return the start of the command line that runs the module `name`.

    `python -m` searches the current folder first. A user's file such as `queue.py` would hide a standard module, and a
    checkout would hide the installed package. `-P` prevents that. It is omitted if this process was started from a
    checkout with `python -m paxoskv`, because the package may not be installed.
    """
    is_from_checkout = bool(sys.path) and not sys.flags.safe_path and Path(sys.path[0] or ".").resolve() == _FOLDER
    return _python() or sys.executable, *(() if is_from_checkout else ("-P",)), "-m", name


def why_no_python() -> str | None:
    """Return why `module_command` would not start a Python, and what to do. Return None if it would."""
    if getattr(sys, "frozen", False) or "__compiled__" in globals():  # the second is Nuitka's mark
        return (
            "this program is frozen, and contains no Python that can be started. Install it with pip or as a zipapp,"
            " or run `paxoskv node` beside it and use connect"
        )
    if _python() is None:
        return (
            f"{sys.executable or 'this program'} is not a Python, and there is none in {sys.exec_prefix}/bin. Set"
            " sys.executable to the Python that has the application's packages"
        )
    return None


def search_path() -> str:
    """Return a PYTHONPATH with which a child finds the modules of this process, also in a zipapp or an added folder.

    The standard modules come first, and the application's own folder last, so that its files hide no other module.
    """
    standard = os.path.dirname(os.__file__)
    folders = [os.path.abspath(entry) for entry in sys.path if isinstance(entry, str) and _can_be_passed(entry)]
    last = [one for one in folders if one in (folders[0], _current_folder()) and Path(one).resolve() != _FOLDER]
    middle = [one for one in folders if one not in last]
    return os.pathsep.join(dict.fromkeys([standard, f"{standard}/lib-dynload", *middle, str(_FOLDER), *last]))


def _can_be_passed(entry: str) -> bool:
    return os.pathsep not in entry and (os.path.isabs(entry) or _current_folder() is not None)


def _current_folder() -> str | None:
    try:
        return os.getcwd()
    except FileNotFoundError:  # a deploy has removed the folder of an old release
        return None


def _python() -> str | None:
    """Return the program of this Python. A server that embeds Python, such as uWSGI, is its own `sys.executable`."""
    if any(name in os.path.basename(sys.executable or "").lower() for name in ("python", "pypy")):
        return sys.executable
    name = f"python{sys.version_info.major}.{sys.version_info.minor}"
    for prefix in (sys.exec_prefix, sys.base_exec_prefix):
        if os.access(program := os.path.join(prefix, "bin", name), os.X_OK):
            return program
    return sys.executable if sys.executable and sys.orig_argv else None  # only a Python has parsed a command line
