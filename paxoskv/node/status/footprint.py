"""The disk space and memory that a node uses. Measure them off the event loop, since a disk may be slow."""

from __future__ import annotations

import os
import resource
import shutil
import sys
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from paxoskv.storage.checkpoints import NEWEST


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
            sizes[entry.name.startswith(NEWEST)] += entry.stat().st_size
    return Footprint(sizes[False], sizes[True], shutil.disk_usage(directory).free, _memory_bytes())


def _memory_bytes() -> int:
    """Return the resident memory, or its peak on a system without /proc."""
    try:
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except FileNotFoundError:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
