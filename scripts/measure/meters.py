"""What a process has used: memory, processor time or instructions. All of it needs Linux."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import click

QUIET_S = 0.05
QUIET_SHARE = 0.1
"""Processes are quiet if they use less than this share of one core, together, during `QUIET_S`."""
SETTLING_S_MAX = 3.0


def require_proc() -> None:
    """Stop a measurement before it starts on a system that cannot report its figures. Raises: ClickException."""
    if not Path("/proc/self/stat").exists():
        raise click.ClickException("this program needs Linux: it reads memory and processor time from /proc")


def resident_mb(pid: int, field: str = "VmRSS") -> float:
    """Return the resident memory of a process, or with the field VmHWM its peak."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    kilobytes = next(int(line.split()[1]) for line in lines if line.startswith(field))
    return round(kilobytes / 1024, 1)


def processor_s(pid: int) -> float:
    """Return the processor time that all threads of a process have used, in user and kernel mode."""
    return time.clock_gettime(~pid << 3 | 2)  # the clock that clock_getcpuclockid(3) names


def core_share(pids: Sequence[int], during_s: float) -> float:
    """Watch processes for a while, and return the share of a core that they have used together."""
    before_s = sum(map(processor_s, pids))
    time.sleep(during_s)
    return (sum(map(processor_s, pids)) - before_s) / during_s


def idle_share(pids: Sequence[int]) -> float:
    """Return the `core_share` of nodes that have no work. Their timers alone cost a slow machine several percent.

    The least of a few seconds counts, because the first may still hold the end of a start.
    """
    return min(core_share(pids, 1.0) for _ in range(3))


def written_bytes(pid: int) -> int:
    """Return what a process has passed to write(2) and writev(2), with which uvloop and Go send."""
    return int(dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())["wchar"])


def settle(pids: Sequence[int]) -> None:
    """Wait until processes have finished what a load left them, such as a checkpoint or a follower's backlog."""
    for _ in range(round(SETTLING_S_MAX / QUIET_S)):
        if core_share(pids, QUIET_S) < QUIET_SHARE:
            return


class Stopwatch:
    """Reads processor time, in microseconds. wrapper: what the command line of a measured process begins with."""

    wrapper: tuple[str, ...] = ()

    def start(self, pids: Sequence[int]) -> None:
        """Start counting. The kernel always counts processor time, so there is nothing to do."""

    def read(self, pid: int) -> float:
        """Return what a process has used so far."""
        return processor_s(pid) * 1e6


class Callgrind(Stopwatch):
    """Counts instructions instead, in user mode and in all threads.

    A program runs many times slower under callgrind, so timers would fire far more often per operation, and batches
    would be smaller. `slow_clock.c` slows the clocks down too.
    """

    def __init__(self, directory: Path) -> None:
        if not (shutil.which("valgrind") and shutil.which("cc")):
            raise click.ClickException("counting instructions needs valgrind and cc; Debian: apt install valgrind gcc")
        library, self._since = directory / "slow_clock.so", directory / "slow_since"
        source = Path(__file__).with_name("slow_clock.c")
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, source], check=True)
        self._since.write_bytes(bytes(8))
        self.wrapper = ("env", f"LD_PRELOAD={library}", f"SLOW_CLOCK_FILE={self._since}", "valgrind", "--quiet")
        self.wrapper += ("--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={directory}/callgrind.%p")

    def start(self, pids: Sequence[int]) -> None:
        with self._since.open("r+b") as file:
            file.write((time.monotonic_ns() + 200_000_000).to_bytes(8, sys.byteorder))  # no clock may go back
        for pid in pids:
            self._ask(pid, "instrumentation", "on")

    def read(self, pid: int) -> float:
        return sum(map(int, re.findall(r"^events-\d+: (\d+)", self._ask(pid, "status", "internal"), re.MULTILINE)))

    def _ask(self, pid: int, *command: str) -> str:
        return subprocess.run(["vgdb", f"--pid={pid}", *command], check=True, capture_output=True, text=True).stdout
