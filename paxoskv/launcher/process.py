"""One run of `paxoskv node` as a child process."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol

from paxoskv.internal.python_command import module_command
from paxoskv.node.config import settings

Build = tuple[str, ...]
"""The command that runs some version of `paxoskv`."""

THIS: Build = module_command("paxoskv")

_POLL_S_MIN, _POLL_S_MAX = 0.001, 0.025
_TAIL_BYTES = 4096
_TAIL_LINES = 5


class Child(Protocol):
    """The part of `subprocess.Popen` that `NodeProcess` uses."""

    pid: int

    def poll(self) -> int | None: ...

    def wait(self) -> int: ...

    def send_signal(self, number: int, /) -> None: ...


class NodeProcess:
    """Starts a node in its own session, so that neither Ctrl-C nor a closed terminal reaches it.

    The output is appended to `log`. The node inherits our environment, without the variables that would override its
    settings, and with `environment` added.
    """

    def __init__(
        self, arguments: Sequence[str], log: Path, build: Build = THIS, environment: Mapping[str, str] | None = None
    ) -> None:
        self.log = log
        overriding = {setting.variable for setting in settings().values()}
        inherited = {name: value for name, value in os.environ.items() if name not in overriding}
        with log.open("ab") as output:
            self._log_offset = output.tell()
            command = [*build, "node", *arguments]
            self._child = self._spawn(command, {**inherited, **(environment or {})}, output.fileno())
        self.pid = self._child.pid

    def _spawn(self, command: Sequence[str], environment: Mapping[str, str], output: int) -> Child:
        return subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment, start_new_session=True
        )

    @property
    def exit_code(self) -> int | None:
        """The exit code: negative for a signal, None while the process runs."""
        return self._child.poll()

    @property
    def runs(self) -> bool:
        """Whether the process exists. A paused process counts as running."""
        return self.exit_code is None

    def send(self, number: int) -> None:
        """Signal the process, unless it has ended."""
        self._child.send_signal(number)

    async def wait(self, timeout_s: float | None = None) -> int:
        """Wait for the process to end and return its exit code. Raises: TimeoutError."""
        pause_s = _POLL_S_MIN
        async with asyncio.timeout(timeout_s):
            # An asyncio subprocess would need no polling, but it cannot outlive its event loop.
            while (code := self.exit_code) is None:
                await asyncio.sleep(pause_s)
                pause_s = min(2 * pause_s, _POLL_S_MAX)
        return code

    def join(self) -> int:
        """Block until the process has ended and return its exit code."""
        return self._child.wait()

    async def kill(self) -> None:
        """Kill the process and wait until it is gone."""
        self.send(signal.SIGKILL)
        await self.wait()

    def output(self, bytes_max: int | None = None) -> str:
        """Return what this run has logged, or only the last `bytes_max` bytes of it."""
        try:
            with self.log.open("rb") as stream:
                end = stream.seek(0, os.SEEK_END)
                stream.seek(self._log_offset if bytes_max is None else max(self._log_offset, end - bytes_max))
                return stream.read().decode(errors="replace")
        except FileNotFoundError:  # removing a node deletes its log
            return ""

    def tail(self) -> list[str]:
        """Return the last lines that this run has logged."""
        return [line for line in self.output(_TAIL_BYTES).splitlines() if line.strip()][-_TAIL_LINES:]

    def last_words(self) -> str:
        """Return `tail` as one line, for error messages."""
        return " | ".join(line.strip() for line in self.tail())


def config_text(values: Mapping[str, object]) -> str:
    """Return settings as the text of a TOML configuration file, in ASCII."""
    text = "".join(f"{key} = {json.dumps(value, ensure_ascii=False)}\n" for key, value in values.items())
    # JSON's own escapes would write a character beyond U+FFFF as two surrogates, which TOML forbids.
    return "".join(char if char <= "~" else f"\\U{ord(char):08x}" for char in text)
