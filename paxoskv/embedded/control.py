"""The Unix socket between a node and the workers of its application.

A worker sends one line: the process id of its server's master, or 0. It leaves by closing its half of the connection.

The node sends lines. `Greeting` comes once, when the worker may go on. `STAYS` answers a worker that leaves, unless the
node stops. All other lines are the node's standard error, which goes to the oldest worker alone.
"""

from __future__ import annotations

import json
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

import msgspec

from paxoskv.embedded.options import Options

T = TypeVar("T")

SOCKET_NAME = "serve.sock"
LOCK_NAME = "serve.lock"
"""The worker that locks this file starts the node. The node inherits the lock, and so keeps it until it has ended."""

GREETING = b"greeting "
STAYS = b"stays"

STOP_S = 10.0
"""The longest time that a node takes to stop. After it, the node exits as if it had been killed."""

_PATH_BYTES_MAX = 100
"""macOS allows 104 bytes for the path of a socket, and Linux 108."""


class Greeting(msgspec.Struct, frozen=True):
    """options: those that the node was started with. listen_client, advertise_client: its settings of that name."""

    options: Options
    listen_client: str
    advertise_client: str


def to_json(message: Options | Greeting) -> str:
    """Return a message as one line of ASCII. The JSON of msgspec cannot hold a path that is not UTF-8."""
    return json.dumps(msgspec.to_builtins(message))


def from_json(line: str | bytes, kind: type[T]) -> T:
    """Return the message that `to_json` has written."""
    return msgspec.convert(json.loads(line), kind)


@contextmanager
def socket_path(directory: Path) -> Iterator[str]:
    """Yield a path of the directory's socket that is short enough to bind or connect to. Raises: OSError."""
    if len(os.fsencode(directory / SOCKET_NAME)) <= _PATH_BYTES_MAX:
        yield str(directory / SOCKET_NAME)
        return
    parent = tempfile.gettempdir()
    with tempfile.TemporaryDirectory(dir=parent if len(os.fsencode(parent)) < 60 else "/tmp") as folder:
        os.symlink(directory, f"{folder}/d")
        yield f"{folder}/d/{SOCKET_NAME}"
