"""The name under which `paxoskv clients list` shows this program."""

from __future__ import annotations

import os
import sys

from paxoskv.errors import BadRequest
from paxoskv.net.client_identity import NAME_BYTES_MAX, Program

VARIABLE = "PAXOSKV_CLIENT_NAME"


def to_client_name(given: str | None) -> str:
    """Check the argument of `connect`, or else the variable. Without either, return "".

    Raises: BadRequest, TypeError.
    """
    source, name = (VARIABLE, os.environ.get(VARIABLE, "")) if given is None else ("client_name", given)
    if not isinstance(name, str):
        raise TypeError(f"client_name must be a string, not {type(name).__name__}")
    if "\0" in name or len(name.encode(errors="replace")) > NAME_BYTES_MAX:
        raise BadRequest(f"{source} must have at most {NAME_BYTES_MAX} bytes, and no NUL character")
    return name


def this_program(client_name: str, is_diagnostic: bool) -> Program:
    """Return what a hello states. client_name: "" for that of the process."""
    return Program(client_name or name_of_process(), os.getpid(), is_diagnostic)


def name_of_process() -> str:
    """Return the variable, or else the name of the script. Its arguments are left out, because they may be secret."""
    if name := os.environ.get(VARIABLE):
        return name
    folder, file = os.path.split(str(next(iter(getattr(sys, "argv", None) or ()), "")))
    if file == "__main__.py":
        file = os.path.basename(folder)
    return "python" if file in ("", "-", "-c", "-m") else file
