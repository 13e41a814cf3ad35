"""The effect of replacing a member on clients: puts at half load before, during and after.

The new node's process is started beforehand and waits to be admitted. Otherwise its startup would take processor time
from the other nodes, which it would not on a machine of its own.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from paxoskv.cli.common import member_changes
from paxoskv.cli.local import layout as files
from paxoskv.client import Client, connect
from paxoskv.client.admin import members
from paxoskv.launcher.process import NodeProcess
from scripts.measure.clusters import Cluster, free_base
from scripts.measure.half_load import half_load, quantile_ms


async def run(made: Cluster, keys: int, value_bytes: int, rest_s: float) -> dict[str, Any]:
    """Replace a follower at half load, with `rest_s` of load before and after."""
    base_port = free_base(1)
    address = f"127.0.0.1:{base_port + 101}"
    with _newcomer(made, base_port):
        async with half_load(made.endpoints, keys, value_bytes) as load, connect(made.endpoints) as kv:
            follower = 1 + made.verb("status")["leader"] % 3
            replacing = asyncio.create_task(_replace(kv, follower, address, rest_s))
            puts = await load.put(replacing)
            began_s, ended_s = await replacing
    during = [put.took_s for put in puts if put.at_s + put.took_s >= began_s and put.at_s <= ended_s]
    without = [put.took_s for put in puts if put.at_s + put.took_s < began_s or put.at_s > ended_s]
    p99_ms = {"during": quantile_ms(during, 0.99), "without": quantile_ms(without, 0.99)}
    return {
        "put_per_s": round(load.per_s),
        "took_s": round(ended_s - began_s, 3),
        "p99_ms": p99_ms,
        "p99_ratio": round(p99_ms["during"] / p99_ms["without"], 2),
        "longest_ms": round(max(during) * 1000, 3),
    }


@contextmanager
def _newcomer(made: Cluster, base_port: int) -> Iterator[None]:
    """Run a node that waits to be let in."""
    peer = f"127.0.0.1:{files.read(made.directory).peer_port(1)}"
    clients, peers = f"127.0.0.1:{base_port + 1}", f"127.0.0.1:{base_port + 101}"
    where = ["--listen-client", clients, "--listen-peer", peers, "--listen-http", "none"]
    directory = Path(made.directory) / "newcomer"
    process = NodeProcess(["--join", peer, *where, "--dir", str(directory)], directory.with_suffix(".log"))
    try:
        yield
    finally:
        process.send(signal.SIGTERM)
        process.join()


async def _replace(kv: Client, node: int, address: str, rest_s: float) -> tuple[float, float]:
    """Return when the replacement began and ended."""
    await asyncio.sleep(rest_s)
    began_s = time.monotonic()
    found = await members.change(kv, members.ADD, 0, address, node)
    await member_changes.promote(kv, found.node, node, member_changes.PATIENCE_S)
    ended_s = time.monotonic()
    await asyncio.sleep(rest_s)
    return began_s, ended_s
