"""A node whose output passes through a pipe, so that a fault can block it."""

from __future__ import annotations

import asyncio
import fcntl
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress

from paxoskv.launcher.process import Child, NodeProcess

PIPE_BYTES = 4096
"""The size of the pipe for a node's output. It is the smallest possible, so that it fills quickly when unread."""

_READ_BYTES = 1 << 16
_SET_PIPE_SIZE = getattr(fcntl, "F_SETPIPE_SZ", None)


class PipedProcess(NodeProcess):
    """The running event loop copies the output to the log. Call `dispose` after the process has ended."""

    def _spawn(self, command: Sequence[str], environment: Mapping[str, str], output: int) -> Child:
        self._loop = asyncio.get_running_loop()
        self._is_disposed = False
        self._output, write_end = os.pipe()
        try:
            os.set_blocking(self._output, False)
            if _SET_PIPE_SIZE is not None:
                fcntl.fcntl(self._output, _SET_PIPE_SIZE, PIPE_BYTES)
            child = super()._spawn(command, environment, write_end)
        except BaseException:
            os.close(self._output)
            raise
        finally:
            os.close(write_end)
        self.read_output()
        return child

    def read_output(self) -> None:
        """Start copying the output to the log."""
        self._loop.add_reader(self._output, self._on_output)

    def block_output(self) -> None:
        """Stop reading the output and fill the pipe, so that the node's next write blocks (R25)."""
        self._loop.remove_reader(self._output)
        with suppress(OSError):  # the pipe is full, or cannot be opened this way and fills with the node's own lines
            filler = os.open(f"/proc/self/fd/{self._output}", os.O_WRONLY | os.O_NONBLOCK)
            try:
                while os.write(filler, b"\n" * 256):
                    pass
            finally:
                os.close(filler)

    def dispose(self) -> None:
        """Copy the remaining output, and close the pipe."""
        if not self._is_disposed:
            self._is_disposed = True
            self._loop.remove_reader(self._output)
            self._collect()
            os.close(self._output)

    def output(self, bytes_max: int | None = None) -> str:
        """Return what this run has logged, including what is still in the pipe."""
        if not self._is_disposed:
            self._collect()
        return super().output(bytes_max)

    def _on_output(self) -> None:
        if not self._collect():
            self._loop.remove_reader(self._output)

    def _collect(self) -> bool:
        """Move what is in the pipe to the log; return False at the end of the output."""
        try:
            while data := os.read(self._output, _READ_BYTES):
                with self.log.open("ab") as log:
                    log.write(data)
        except BlockingIOError:
            return True
        except OSError:
            return False
        return False
