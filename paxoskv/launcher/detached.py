"""Nodes that another command started. The lock of a data directory names the process that uses it."""

from __future__ import annotations

import os
import signal
from pathlib import Path

from paxoskv.storage.lockfile import holder


def send(directory: Path, signal_number: int) -> int | None:
    """Signal the node that uses a data directory and return its pid, or None if no node does.

    The lock is checked again after the pidfd is opened, so the signal cannot reach a process that reuses the pid.
    """
    pid = holder(directory)
    if pid is None:
        return None
    if not hasattr(os, "pidfd_open"):  # only Linux has it
        os.kill(pid, signal_number)
        return pid
    try:
        handle = os.pidfd_open(pid)
        try:
            if holder(directory) != pid:
                return None
            signal.pidfd_send_signal(handle, signal_number)
        finally:
            os.close(handle)
    except ProcessLookupError:
        return None
    return pid


def state_of(pid: int | None) -> str:
    """Return `down`, `running` or `paused`. Only Linux reports `paused`."""
    if pid is None:
        return "down"
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return "running"
    return "paused" if stat.rpartition(")")[2].split()[0] == "T" else "running"
