"""Starts and visits the servers that the manual shows."""

from __future__ import annotations

import os
import shlex
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from tests.manual import blocks
from tests.support import processes_with

MARK = "HOST_UNDER_TEST"


def shown(word: str) -> str:
    """Return the manual's block that contains a word."""
    (text,) = (block.text for block in blocks("docs/frameworks.md") if word in block.text)
    return text


def start(root: Path, command: str, endpoints: str, stack: ExitStack) -> subprocess.Popen:
    name, *arguments = shlex.split(command)
    environment = os.environ | {"PAXOSKV_ENDPOINTS": endpoints, MARK: str(root)}
    with (root / "log").open("w") as log:
        options = {"cwd": root, "env": environment, "stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
        process = subprocess.Popen([Path(sys.executable).with_name(name), *arguments], **options)

    @stack.callback
    def kill() -> None:
        process.kill()
        process.wait()
        for pid in processes_with(MARK, str(root)):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        print((root / "log").read_text()[-5000:])  # noqa: T201 - pytest shows it if the test has failed

    return process


def visit(port: int) -> bytes | None:
    with suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port), timeout=90) as connection:
        connection.sendall(b"GET / HTTP/1.0\r\nHost: localhost\r\n\r\n")
        return b"".join(iter(lambda: connection.recv(4096), b""))
    return None
