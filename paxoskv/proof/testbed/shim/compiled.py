"""Compiles the shim, and tests in a Python process that it works on this machine."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path

from paxoskv.proof.testbed.shim.page import Page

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
    source = files("paxoskv.proof.testbed.shim").joinpath("shim.c").read_text()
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
