"""Passes the niceness of a soak on to its nodes, and measures the processor time of all its processes.

So `nice -n -10 python -m scripts.soak ...` also applies to the nodes.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

_TICKS_A_SECOND = os.sysconf("SC_CLK_TCK")


def keep_niceness(pid: int) -> None:
    """Give the session of a process the niceness of this process.

    Linux shares the processors among sessions first (`man 7 sched`, autogroup). A process's niceness counts only within
    its session, and each node has its own.
    """
    with suppress(OSError):  # the kernel has no autogroups, or permission is denied
        Path(f"/proc/{pid}/autogroup").write_text(str(os.nice(0)))


def cpu_s() -> float:
    """Return the processor time of this process, and of its children, those that have ended included (Linux)."""
    children = [int(pid) for path in Path("/proc/self/task").glob("*/children") for pid in path.read_text().split()]
    return _used_s(os.getpid()) + sum(map(_used_s, children))


def _used_s(pid: int) -> float:
    """Return what a process has used, and its children that have ended."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:  # it has ended since
        return 0.0
    return sum(map(int, fields[11:15])) / _TICKS_A_SECOND
