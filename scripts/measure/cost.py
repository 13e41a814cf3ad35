"""What one operation costs the client and three nodes, in processor time or in instructions.

Instructions are counted by callgrind, in user mode and in all threads. A program runs many times slower under it, so
timers would fire far more often per operation, and batches would be smaller. `slow_clock.c` slows the clocks down too.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import click

from scripts.measure.clusters import free_base, processor_s
from scripts.measure.counted_load import KEYS as KEYS

NODES = (1, 2, 3)
_HERE = Path(__file__).resolve().parent


class Stopwatch:
    """Reads the processor time of processes, in microseconds. wrapper: what their command lines begin with."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.wrapper: tuple[str, ...] = ()

    def start(self, pids: Sequence[int]) -> None:
        """Start counting. The kernel always counts processor time, so there is nothing to do."""

    def read(self, pid: int) -> float:
        """Return what a process has used so far."""
        return processor_s(pid) * 1e6


class Callgrind(Stopwatch):
    """Counts instructions instead."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        if not (shutil.which("valgrind") and shutil.which("cc")):
            raise click.ClickException("counting instructions needs valgrind and cc; Debian: apt install valgrind gcc")
        library, self._since = directory / "slow_clock.so", directory / "slow_since"
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, _HERE / "slow_clock.c"], check=True)
        self._since.write_bytes(bytes(8))
        self.wrapper = ("env", f"LD_PRELOAD={library}", f"SLOW_CLOCK_FILE={self._since}")
        self.wrapper += ("valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no")

    def start(self, pids: Sequence[int]) -> None:
        with self._since.open("r+b") as file:
            file.write((time.monotonic_ns() + 200_000_000).to_bytes(8, sys.byteorder))  # no clock may go back
        for pid in pids:
            self._ask(pid, "instrumentation", "on")

    def read(self, pid: int) -> float:
        return sum(map(int, re.findall(r"^events-\d+: (\d+)", self._ask(pid, "status", "internal"), re.MULTILINE)))

    def _ask(self, pid: int, *command: str) -> str:
        return subprocess.run(["vgdb", f"--pid={pid}", *command], check=True, capture_output=True, text=True).stdout


class Rig:
    """Three nodes and a client process of one checkout."""

    def __init__(self, meter: Stopwatch, nodes: Sequence[int], client: subprocess.Popen[str]) -> None:
        self._meter = meter
        self._client = client
        self._pids = [client.pid, *nodes]
        self._run("put", len(KEYS))
        self._run("get", len(KEYS))
        meter.start(self._pids)
        self._run("put", len(KEYS) // 8)

    def cost(self, op: str, count: int) -> dict[str, float]:
        """Carry out `count` operations; return the cost of one in the client, the leader, both followers, and all."""
        before = [self._meter.read(pid) for pid in self._pids]
        leader = self._run(op, count)
        used = [(self._meter.read(pid) - began) / count for pid, began in zip(self._pids, before, strict=True)]
        return {"client": used[0], "leader": used[leader], "followers": sum(used[1:]) - used[leader], "all": sum(used)}

    def _run(self, op: str, count: int) -> int:
        assert self._client.stdout is not None, "the client was started with pipes"
        print(op, count, file=self._client.stdin, flush=True)
        if leader := self._client.stdout.readline():
            return int(leader)
        raise click.ClickException(f"the client ended with exit code {self._client.wait()}")


@contextmanager
def rig(parent: Path, python: str, kind: type[Stopwatch], value_bytes: int, new_keys: bool) -> Iterator[Rig]:
    """Run the version of paxoskv that `python` has installed, with its data below `parent`."""
    base = free_base(len(NODES))
    with ExitStack() as stack:
        meter = kind(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix=".cost-", dir=parent))).resolve())

        def spawn(*arguments: str) -> subprocess.Popen[str]:
            command, pipe = [*meter.wrapper, python, "-P", *arguments], subprocess.PIPE
            process = subprocess.Popen(command, cwd=meter.directory, stdin=pipe, stdout=pipe, text=True)
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        members = ",".join(f"{node}=127.0.0.1:{base + 100 + node}" for node in NODES)
        endpoints = {node: f"127.0.0.1:{base + node}" for node in NODES}
        common = ["-m", "paxoskv", "node", "--bootstrap", f"--cluster={members}", "--listen-http=none"]
        common += ["--log-level=error", "--election-timeout-s=2"]
        nodes = [spawn(*common, f"--node={n}", f"--dir={n}", f"--listen-client={endpoints[n]}").pid for n in NODES]
        load = [str(_HERE / "counted_load.py"), ",".join(endpoints.values()), str(value_bytes)]
        yield Rig(meter, nodes, spawn(*load, *["new"] * new_keys))
