"""What nodes without requests cost, and how soon they replace a leader that fails during that time."""

from __future__ import annotations

import asyncio
import signal
import time

from scripts.measure.clusters import processor_s
from scripts.measure.trio import Trio

SETTLE_S = 2.5
"""After this time, no node counts the stalls of its start or of a pause any more."""


async def measure(nodes: Trio, seconds: float) -> dict[str, float]:
    """Return the share of a processor that a node uses, and the failover times after SIGSTOP and SIGKILL."""
    await asyncio.sleep(SETTLE_S)
    leader = await nodes.leader()
    before = {node: processor_s(process.pid) for node, process in nodes.processes.items()}
    await asyncio.sleep(seconds)
    used = {node: 100 * (processor_s(nodes.processes[node].pid) - began) / seconds for node, began in before.items()}
    figures = {"leader_percent": used.pop(leader), "follower_percent": sum(used.values()) / len(used)}
    figures["silent_failover_ms"] = await _failover_ms(nodes, signal.SIGSTOP)
    await asyncio.sleep(SETTLE_S)
    figures["killed_failover_ms"] = await _failover_ms(nodes, signal.SIGKILL)
    return figures


async def _failover_ms(nodes: Trio, number: int) -> float:
    leader, began_s = await nodes.leader(), time.monotonic()
    nodes.processes[leader].send(number)
    await nodes.leader(without=leader)
    nodes.processes[leader].send(signal.SIGCONT)
    return 1000 * (time.monotonic() - began_s)
