"""Runs a command with a value on its standard input, and waits for the command but not for what it leaves behind."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Mapping
from contextlib import closing

from paxoskv.cli.locks.orphans import start_program

_WRITER = "import os, sys; rest = sys.stdin.buffer.read(); os.fork() or sys.stdout.buffer.write(rest)"
"""Takes all its input, and writes it in the background. It ends when the input is read, or the last reader is gone."""


async def run_with_input(command: str, value: bytes, environment: Mapping[bytes, bytes]) -> int:
    """Run `command` with sh, and return its exit code as a shell does."""
    reader, writer = os.pipe()
    with closing(_Pipe(writer, value)) as pipe:
        try:
            process = await start_program("sh", "-c", command, stdin=reader, env=environment)
        finally:
            os.close(reader)
        try:
            code = await process.wait()
        except asyncio.CancelledError:
            if process.returncode is None:
                process.terminate()
            await process.wait()
            raise
        await pipe.hand_over()
    return code if code >= 0 else 128 - code


class _Pipe:
    """Writes a value into a pipe as fast as it is read, and then closes the pipe."""

    def __init__(self, descriptor: int, value: bytes) -> None:
        self._descriptor = descriptor
        self._rest = memoryview(value)
        self._is_open = True
        self._loop = asyncio.get_running_loop()
        os.set_blocking(descriptor, False)
        self._loop.add_writer(descriptor, self._write)

    def _write(self) -> None:
        try:
            self._rest = self._rest[os.write(self._descriptor, self._rest) :]
        except BlockingIOError:
            return
        except BrokenPipeError:  # A command need not read its input.
            self.close()
        if not self._rest:
            self.close()

    async def hand_over(self) -> None:
        """Leave the rest to a separate process, if the pipe still has a reader. That may read after we have exited."""
        if self._is_open:
            self._write()  # This closes a pipe that has no reader.
        if self._is_open:
            self._loop.remove_writer(self._descriptor)
            os.set_blocking(self._descriptor, True)
            writer = await start_program(
                *(sys.executable, "-I", "-S", "-c", _WRITER),
                stdin=asyncio.subprocess.PIPE,
                stdout=self._descriptor,
                stderr=asyncio.subprocess.DEVNULL,
                start_new_session=True,
            )
            await writer.communicate(bytes(self._rest))

    def close(self) -> None:
        if self._is_open:
            self._is_open = False
            self._loop.remove_writer(self._descriptor)
            os.close(self._descriptor)
