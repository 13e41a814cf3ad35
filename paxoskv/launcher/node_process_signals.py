"""Nodes that another command started. The lock of a data directory names the process that uses it."""

from __future__ import annotations

import errno
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from paxoskv.storage.lockfile import holder


def send(directory: Path, signal_number: int) -> int | None:
    """Signal the node that uses a data directory and return its pid, or None if no node does.

    The lock is checked again after the pidfd is opened, so the signal cannot reach a process that reuses the pid.
    """
    pid = holder(directory)
    if pid is None:
        return None
    try:
        with _signaller(pid) as send_signal:
            if holder(directory) != pid:
                return None
            send_signal(signal_number)
    except ProcessLookupError:
        return None
    return pid


@contextmanager
def _signaller(pid: int) -> Iterator[Callable[[int], None]]:
    """Yield a function that signals a process: through a pidfd, where the kernel offers one."""
    if sys.platform == "linux" and hasattr(os, "pidfd_open"):
        try:
            handle = os.pidfd_open(pid)
        except OSError as error:
            if error.errno not in (errno.ENOSYS, errno.EPERM):  # an old kernel or a sandbox; a seccomp filter
                raise
        else:
            try:
                yield partial(signal.pidfd_send_signal, handle)
            finally:
                os.close(handle)
            return
    yield partial(os.kill, pid)


def state_of(pid: int | None) -> str:
    """Return `down`, `running` or `paused`."""
    if pid is None:
        return "down"
    return "paused" if _state_letter(pid) == "T" else "running"


def lives(pid: int) -> bool:
    """Return whether a process exists and has not exited. Its parent need not have waited for it."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:  # it belongs to another user
        pass
    return _state_letter(pid) != "Z"


def _state_letter(pid: int) -> str:
    """Return the state of a process as `ps` shows it, or "" if it is unknown."""
    try:
        if sys.platform == "linux":
            state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2]
        else:
            state = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True).stdout
    except OSError:
        return ""
    return state.lstrip()[:1]
