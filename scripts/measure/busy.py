"""Refuses to measure on a machine that does other work. Such figures would say more about that work than about us."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import click

PROC = Path("/proc")
CORES_MAX = 0.25
"""A machine is busy if other programs use more than this many cores."""
SAMPLE_S = 0.4
SAMPLES_MAX = 8
"""The kernel needs a moment to remove a cluster's processes and files, so a busy sample is repeated."""
_KERNEL_THREAD = 0x00200000


class Process(NamedTuple):
    """A running program, and the processor time that it has used."""

    name: str
    used_s: float


def require_idle() -> None:
    """Check that the whole machine is idle now. That includes other containers. Raises: ClickException."""
    for _ in range(SAMPLES_MAX):
        began_s, used_s = time.monotonic(), _machine_s()
        time.sleep(SAMPLE_S)
        cores = (_machine_s() - used_s) / (time.monotonic() - began_s)
        if cores <= CORES_MAX:
            return
    raise _refusal(f"other programs use {cores:.2f} cores")


@contextmanager
def undisturbed() -> Iterator[None]:
    """Check that other programs stay idle during a block, which ends all that it starts. Raises: ClickException."""
    began_s, before = time.monotonic(), _processes()
    yield
    took_s = max(SAMPLE_S, time.monotonic() - began_s)
    require_idle()
    others = [
        Process(now.name, now.used_s - (before[pid].used_s if pid in before else 0))
        for pid, now in _processes().items()
    ]
    if (cores := sum(one.used_s for one in others) / took_s) > CORES_MAX:
        busiest = max(others, key=lambda one: one.used_s)
        raise _refusal(f"other programs used {cores:.2f} cores during the last step, most of all {busiest.name}")


def _refusal(cause: str) -> click.ClickException:
    return click.ClickException(f"the machine is busy: {cause}. At most {CORES_MAX} are allowed. Stop those programs")


def _machine_s() -> float:
    """Return the time for which the cores have worked, or which the host of a virtual machine has taken from them."""
    user, nice, system, _idle, _iowait, irq, softirq, steal = map(int, (PROC / "stat").read_text().split()[1:9])
    return (user + nice + system + irq + softirq + steal) / os.sysconf("SC_CLK_TCK")


def _processes() -> dict[int, Process]:
    """Return all other programs, by their process ids."""
    found = {}
    for path in PROC.glob("[0-9]*/stat"):
        with suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
            head, _, tail = path.read_text(errors="replace").rpartition(") ")
            pid, _, name = head.partition(" (")
            state, _, _, _, _, _, flags, _, _, _, _, user, system, *_ = tail.split()
            # The kernel's threads write our files, and a zombie is probably one of our nodes.
            if int(pid) != os.getpid() and state != "Z" and not int(flags) & _KERNEL_THREAD:
                found[int(pid)] = Process(name, (int(user) + int(system)) / os.sysconf("SC_CLK_TCK"))
    return found
