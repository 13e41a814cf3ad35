"""The time from a program's call of `serve` until its node has acknowledged a write, on an existing directory."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from pathlib import Path

from scripts.measure.clusters import free_base

PROGRAM = """
import json, sys, time
began_s = time.monotonic()
import paxoskv
with paxoskv.sync.serve(sys.argv[1], listen_peer=sys.argv[2], timeout_s=60) as kv:
    open_s = time.monotonic()
    kv.put("started", "yes")
    written_s = time.monotonic()
    if sys.argv[3] != "0":
        kv.put_all({f"keys/{number}": 256 * "v" for number in range(int(sys.argv[3]))})
    leaving_s = time.monotonic()
times = {"open_s": open_s - began_s, "first_write_s": written_s - began_s, "close_s": time.monotonic() - leaving_s}
print(json.dumps(times))
"""


def measure(parent: Path, keys: int, rounds: int) -> list[dict[str, float]]:
    """Fill a directory with keys of 256 bytes, and return the times of each later start. They include the imports."""
    with tempfile.TemporaryDirectory(dir=parent) as directory:
        command = [sys.executable, "-c", PROGRAM, directory, f"127.0.0.1:{free_base(1) + 101}"]
        subprocess.run([*command, str(keys)], stdout=subprocess.DEVNULL, check=True)
        return [json.loads(subprocess.check_output([*command, "0"])) for _ in range(rounds)]
