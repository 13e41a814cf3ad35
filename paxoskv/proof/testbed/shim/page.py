"""The page of shared memory that controls one node's disk, clocks and name lookups. Its layout is that in shim.c."""

from __future__ import annotations

import mmap
import struct
from pathlib import Path
from typing import NamedTuple

MAGIC = 0x70786B76
TRUE_RATE_PPM = 1_000_000

_FIELDS = {
    "magic": ("=I", 0),
    "sync_errno": ("=i", 4),
    "write_errno": ("=i", 8),
    "sync_delay_ms": ("=I", 12),
    "sync_hangs": ("=I", 16),
    "rate_ppm": ("=I", 20),
    "wall_offset_ns": ("=q", 24),
    "kill_at_sync": ("=Q", 32),
    "lookup_ms": ("=Q", 40),
    "skipped_ns": ("=q", 48),
}
"""The format and offset of each field."""
_COUNTERS = struct.Struct("=5Q")
_COUNTERS_AT = 56


class Counters(NamedTuple):
    """What the library has done since the page was made, over all processes that used it."""

    syncs: int
    syncs_slow: int
    syncs_failed: int
    writes_failed: int
    clock_reads: int


class Page:
    """The faults of one node. A new page has none."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.write_bytes(bytes(mmap.PAGESIZE))
        with path.open("r+b") as file:
            self._memory = mmap.mmap(file.fileno(), mmap.PAGESIZE)
        self.reset()

    def close(self) -> None:
        """Unmap the page. The file is kept."""
        self._memory.close()

    @property
    def counters(self) -> Counters:
        """The counts of intercepted calls."""
        return Counters(*_COUNTERS.unpack_from(self._memory, _COUNTERS_AT))

    def reset(self) -> None:
        """Clear all faults and counters. No process may be using the page."""
        self._memory[:] = bytes(mmap.PAGESIZE)
        self._order("magic", MAGIC)
        self.heal()

    def heal(self) -> None:
        """Remove all faults. A skewed clock keeps the time that it has gained or lost."""
        self.sync(delay_ms=0, errno=0, hangs=False)
        self.fail_writes(0)
        self.set_rate(1.0)
        self.step_wall_clock(0.0)
        self.kill_at_sync(0)
        self.slow_lookups(0)

    def sync(self, *, delay_ms: int = 0, errno: int = 0, hangs: bool = False) -> None:
        """Make every fsync and fdatasync slow, fail without syncing, or hang until the next call."""
        self._order("sync_delay_ms", delay_ms)
        self._order("sync_errno", errno)
        self._order("sync_hangs", int(hangs))

    def fail_writes(self, errno: int) -> None:
        """Make every write fail with `errno`; 0 for none."""
        self._order("write_errno", errno)

    def set_rate(self, rate: float) -> None:
        """Let all clocks run at `rate` times their true speed; they never run backwards."""
        self._order("rate_ppm", round(rate * TRUE_RATE_PPM))

    def step_wall_clock(self, offset_s: float) -> None:
        """Set the wall clock, and no other clock, `offset_s` ahead."""
        self._order("wall_offset_ns", round(offset_s * 1e9))

    def skip_to(self, offset_s: float) -> None:
        """Set all clocks `offset_s` ahead, as if that time had passed. The offset must never shrink."""
        self._order("skipped_ns", round(offset_s * 1e9))

    def kill_at_sync(self, number: int) -> None:
        """Kill the process when it begins the sync with this number, counted from 1 by `counters.syncs`. 0 is never."""
        self._order("kill_at_sync", number)

    def slow_lookups(self, delay_ms: int) -> None:
        """Delay every lookup of a host name."""
        self._order("lookup_ms", delay_ms)

    def _order(self, name: str, value: int) -> None:
        code, offset = _FIELDS[name]
        struct.pack_into(code, self._memory, offset, value)
