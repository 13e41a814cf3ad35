"""Starts the programs of a command, and reaps what they leave behind if the command is a container's first process.

That process inherits every orphan. Each would keep its process ID, until the container has none left.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from asyncio.subprocess import Process
from contextlib import suppress
from typing import Any

_AGAIN_S = 0.01


class _Children:
    """The children that this process has started itself. Only asyncio may reap these, or their exit codes are lost."""

    def __init__(self) -> None:
        self._starting = 0  # their process IDs are not known yet
        self._started: list[Process] = []

    async def start(self, *command: str, **options: Any) -> Process:
        """Start a program as `asyncio.create_subprocess_exec` does. This needs asyncio's own event loop."""
        if os.getpid() != 1:
            return await asyncio.create_subprocess_exec(*command, **options)
        asyncio.get_running_loop().add_signal_handler(signal.SIGCHLD, self._reap_orphans)
        self._starting += 1
        try:
            process = await asyncio.create_subprocess_exec(*command, **options)
            self._started.append(process)
            return process
        finally:
            self._starting -= 1
            self._reap_orphans()

    def _reap_orphans(self) -> None:
        self._started = [process for process in self._started if process.returncode is None]
        with suppress(ChildProcessError):  # there are no children
            while not self._starting and (ended := _ended_child()):
                if any(process.pid == ended for process in self._started):
                    # It hides the others until asyncio has reaped it, which causes no further signal.
                    asyncio.get_running_loop().call_later(_AGAIN_S, self._reap_orphans)
                    return
                os.waitpid(ended, 0)


def _ended_child() -> int:
    """Return the process ID of a child that has ended, without reaping it, or 0. Raises: ChildProcessError."""
    ended = 0
    if sys.platform == "linux":  # Only Linux has such containers, and macOS may lack `waitid`.
        found = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        ended = found.si_pid if found else 0
    return ended


start_program = _Children().start
