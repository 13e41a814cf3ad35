"""The processor time that a node needs until it has a leader, and that one `paxoskv get` needs in all.

Both checkouts should have their bytecode cached, as an installed package has.
"""

from __future__ import annotations

import asyncio
import resource
import statistics
import subprocess

from scripts.measure.clusters import processor_s, resident_mb
from scripts.measure.trio import Trio

COMMANDS = 3


async def measure(nodes: Trio) -> dict[str, float]:
    """Return the cost of nodes that have just started, of a command, and of the libraries that a command needs."""
    pids = [process.pid for process in nodes.processes.values()]
    figures = {"node_ms": 1000 * statistics.mean(map(processor_s, pids)), "node_mb": max(map(resident_mb, pids))}
    paxoskv = (nodes.python, "-P", "-m", "paxoskv", "--endpoints", nodes.endpoints[await nodes.leader()])
    await _run_ms(*paxoskv, "put", "key", "value")
    for name, command in {
        "get_ms": (*paxoskv, "get", "key"),
        "libraries_ms": (nodes.python, "-P", "-c", "import asyncio, click, json, msgpack, msgspec, os; os._exit(0)"),
    }.items():
        figures[name] = statistics.median([await _run_ms(*command) for _ in range(COMMANDS)])
    return figures


async def _run_ms(*command: str) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    await asyncio.to_thread(subprocess.run, command, stdout=subprocess.DEVNULL, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return 1000 * (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)
