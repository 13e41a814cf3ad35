"""Compiles the shim, tests that it works on this machine, and controls it through a page of shared memory."""

from __future__ import annotations

import mmap
import os
import shutil
import struct
import subprocess
import sys
import time
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path
from typing import NamedTuple

COMPILERS = ("cc", "gcc", "clang")
TIMEOUT_S = 300.0
"""The timeout for compiling and for probing. Each takes tenths of a second, but the machine may be very busy."""

_ENDS_OF_A_PATH = ":;$"
"""The dynamic linker gives these characters a special meaning, and cannot quote them."""

_compiled: dict[str, bytes] = {}
"""The library by compiler. A test run starts many clusters, and compiles it once."""

_PROBE_STEP_S = 1e6

_PROBE = """
import sqlite3, sys, time
connection = sqlite3.connect(sys.argv[1] + "/probe.db", isolation_level=None)
connection.execute("PRAGMA synchronous = FULL")
connection.execute("CREATE TABLE t(x)")
print(time.time())
"""
"""SQLite may have been built so that its calls of the C library cannot be intercepted."""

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


@dataclass(frozen=True, slots=True)
class Shim:
    """The compiled library, or why there is none. trouble: None if it works here."""

    shared_object: Path
    trouble: str | None

    def environment(self, page: Path, directory: Path, durable: Path | None = None) -> dict[str, str]:
        """Return the environment variables that preload the library.

        directory: holds the files that disk faults affect. durable: where to keep the data that would survive a power
        failure.
        A space ends a path in LD_PRELOAD, but not in LD_LIBRARY_PATH. So the first has only the name of the file, and
        the second has its directory.
        """
        if self.trouble is not None:
            return {}
        places = [str(self.shared_object.absolute().parent), os.environ.get("LD_LIBRARY_PATH", "")]
        chosen = {
            "LD_PRELOAD": self.shared_object.name,
            "LD_LIBRARY_PATH": ":".join(filter(None, places)),
            "PAXOSKV_SHIM_PAGE": str(page),
            "PAXOSKV_SHIM_DIRECTORY": str(directory),
        }
        return chosen if durable is None else {**chosen, "PAXOSKV_SHIM_DURABLE": str(durable)}


def prepare(directory: Path) -> Shim:
    """Compile the library into `directory` and test it, which takes some tenths of a second.

    A problem of the machine is reported in the result, and never raised.
    """
    library = directory / "shim.so"
    try:
        return Shim(library, _compile(library) or _probe(library, directory))
    except subprocess.TimeoutExpired as error:
        return Shim(library, f"this machine is too busy: {error}")


def _compile(library: Path) -> str | None:
    if (system := sys.platform) != "linux":
        return f"needs Linux, this is {system}"
    if any(character in str(library.absolute()) for character in _ENDS_OF_A_PATH):
        return f"{library.parent} has a character of {_ENDS_OF_A_PATH!r} in its name: set TMPDIR to another directory"
    compiler = next(filter(None, map(shutil.which, COMPILERS)), None)
    if compiler is None:
        return "needs a C compiler (cc), and none is installed"
    if compiler in _compiled:
        library.unlink(missing_ok=True)  # a process may have the old file mapped
        library.write_bytes(_compiled[compiler])
        return None
    source = files("paxoskv.verification.testbed.shim").joinpath("shim.c").read_text()
    command = [compiler, "-O2", "-shared", "-fPIC", "-x", "c", "-o", str(library), "-", "-ldl"]
    done = subprocess.run(command, input=source, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    if done.returncode:
        return f"shim.c does not compile here: {(done.stderr.strip().splitlines() or ['no reason given'])[0]:.200}"
    _compiled[compiler] = library.read_bytes()
    return None


def _probe(library: Path, directory: Path) -> str | None:
    files_of_probe = directory / "probe"
    files_of_probe.mkdir()
    page = Page(directory / "probe.page")
    page.step_wall_clock(_PROBE_STEP_S)
    orders = Shim(library, None).environment(page.path, files_of_probe)
    try:
        command = [sys.executable, "-P", "-c", _PROBE, str(files_of_probe)]
        environment = {**os.environ, **orders}
        done = subprocess.run(command, env=environment, capture_output=True, timeout=TIMEOUT_S, check=False)
        syncs = page.counters.syncs
    finally:
        page.close()
        page.path.unlink()
        shutil.rmtree(files_of_probe)
    if done.returncode:
        return f"a process fails with the library preloaded: {done.stderr.decode(errors='replace').strip()[-200:]}"
    if not syncs:
        return "SQLite's syncs cannot be intercepted here (it may be linked statically)"
    if abs(float(done.stdout) - time.time() - _PROBE_STEP_S) > _PROBE_STEP_S / 2:
        return "Python's clock cannot be intercepted here"
    return None


# The page of shared memory that controls one node's disk, clocks and name lookups. Its layout is that in shim.c.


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
