"""Samples a node's activity, disk space and memory, for its status, its metrics and the charts on its page."""

from __future__ import annotations

import asyncio
import os
import resource
import shutil
import sys
from collections import Counter, deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from paxoskv.internal.histogram import Histogram
from paxoskv.kv.quota_usage import Usage
from paxoskv.storage.checkpoints import NEWEST
from paxoskv.storage.startup_checks import MARK_NAME

STEP_S = 2.0
SAMPLES = 300
"""Ten minutes."""

SYNC_SAMPLES = 30
SYNCS_MIN = 100
"""The fewest syncs in the last minute from which a percentile is meaningful."""


class Sample(NamedTuple):
    """The activity in one step, and the resource use at its end. A latency is None if there was no such operation.

    fsync_p99_ms: covers the last minute.
    """

    writes_per_s: float
    reads_per_s: float
    write_p50_ms: float | None
    write_p99_ms: float | None
    read_p50_ms: float | None
    read_p99_ms: float | None
    fsync_p99_ms: float | None
    memory_bytes: int
    disk_bytes: int
    disk_free_bytes: int
    quota_used_percent: float


class Times(NamedTuple):
    """The latencies so far of writes, linearizable reads and synced journal transactions."""

    writes: Histogram
    reads: Histogram
    syncs: Histogram


class Totals(NamedTuple):
    """The writes that a node has applied and the reads that it has answered so far, and the use of the quota now."""

    writes: int
    reads: int
    usage: Usage


class ActivitySamples:
    """The samples of one node. clock: seconds."""

    def __init__(self, directory: Path, totals: Callable[[], Totals], times: Times, clock: Callable[[], float]) -> None:
        self._directory = directory
        self._totals = totals
        self._clock = clock
        self._samples: deque[Sample] = deque(maxlen=SAMPLES)
        self._writes, self._reads, self._syncs = map(_Increase, times)
        self._minute: deque[Histogram] = deque(maxlen=SYNC_SAMPLES)
        self._former = self._now()

    async def run(self) -> None:
        """Take a sample after every step, until cancelled. The first step, in which the node catches up, is skipped."""
        await asyncio.sleep(STEP_S)
        self._former = self._now()
        while True:
            await asyncio.sleep(STEP_S)
            self.sample(await asyncio.to_thread(footprint, self._directory))

    def sample(self, taken: Footprint) -> None:
        """Take a sample of what happened since the last one."""
        now = self._now()
        step_s, writes, reads = (this - former for this, former in zip(now, self._former, strict=True))
        self._former, usage = now, self._totals().usage
        self._minute.append(self._syncs.since_last())
        write_p50_ms, write_p99_ms = _percentiles(self._writes.since_last())
        read_p50_ms, read_p99_ms = _percentiles(self._reads.since_last())
        self._samples.append(
            Sample(
                round(writes / step_s, 1),
                round(reads / step_s, 1),
                write_p50_ms,
                write_p99_ms,
                read_p50_ms,
                read_p99_ms,
                self._sync_p99_ms(),
                taken.memory_bytes,
                taken.disk_bytes,
                taken.free_bytes,
                round(100 * usage.used_bytes / usage.quota_bytes, 1),
            )
        )

    def charts(self) -> dict[str, Any]:
        """Return the time between two samples, and the samples by field name, oldest first."""
        series = {name: [getattr(sample, name) for sample in self._samples] for name in Sample._fields}
        return {"step_s": STEP_S, "series": series}

    def gauges(self) -> Mapping[str, Callable[[], Any]]:
        """Return the status fields for the latest sample. They are None before the first one."""
        return {name: partial(self._latest, name) for name in Sample._fields}

    def _latest(self, name: str) -> Any:
        return getattr(self._samples[-1], name) if self._samples else None

    def _now(self) -> tuple[float, int, int]:
        totals = self._totals()
        return self._clock(), totals.writes, totals.reads

    def _sync_p99_ms(self) -> float | None:
        minute = Histogram()
        for step in self._minute:
            minute.merge(step.counts, step.max_ns)
        return minute.percentile_ms(99) if minute.count >= SYNCS_MIN else None


class _Increase:
    """The values that a histogram has gained since it was last read."""

    def __init__(self, histogram: Histogram) -> None:
        self._histogram = histogram
        self._seen: Counter[int] = Counter()

    def since_last(self) -> Histogram:
        """Return the new values."""
        recent = self._histogram.since(self._seen)
        self._seen = self._histogram.copy().counts
        return recent


def _percentiles(recent: Histogram) -> tuple[float, float] | tuple[None, None]:
    """Return the median and the 99th percentile in ms, or None for both if there are no values."""
    return (recent.percentile_ms(50), recent.percentile_ms(99)) if recent.count else (None, None)


# The disk space and memory that a node uses. Measure them off the event loop, since a disk may be slow.


class Footprint(NamedTuple):
    """Bytes used on the disk, free on the disk, and in memory. A value is 0 if the system does not report it."""

    journal_bytes: int = 0
    checkpoint_bytes: int = 0
    free_bytes: int = 0
    memory_bytes: int = 0

    @property
    def disk_bytes(self) -> int:
        """The size of all files in the directory."""
        return self.journal_bytes + self.checkpoint_bytes


def footprint(directory: Path) -> Footprint:
    """Measure a node's directory and this process."""
    sizes = {True: 0, False: 0}
    for entry in os.scandir(directory):
        with suppress(FileNotFoundError):  # a file was renamed or removed meanwhile
            if entry.name != MARK_NAME:  # it is a second name of the write-ahead log
                sizes[entry.name.startswith(NEWEST)] += entry.stat().st_size
    return Footprint(sizes[False], sizes[True], shutil.disk_usage(directory).free, _memory_bytes())


def _memory_bytes() -> int:
    """Return the resident memory, or its peak on a system without /proc."""
    try:
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except FileNotFoundError:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
