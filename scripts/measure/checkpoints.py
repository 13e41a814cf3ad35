"""The effect of a checkpoint on clients: puts at half load, while one is written and while none is.

The nodes are restarted first, so that their event loop figures cover only this load.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Any, NamedTuple

from paxoskv import node_status
from paxoskv.storage.checkpoints import DRAFT
from scripts.measure.clusters import Cluster
from scripts.measure.half_load import Put, half_load, quantile_ms
from scripts.measure.restarts import Nodes

LOOK_S = 0.02


class Look(NamedTuple):
    """Whether a checkpoint was under way on any node, and the memory of each node."""

    at_s: float
    is_writing: bool
    memory_mb: tuple[float, ...]


async def run(made: Cluster, nodes: Nodes, keys: int, value_bytes: int, seconds: float) -> dict[str, Any]:
    """Find the maximum put rate of a cluster that holds `keys` keys, then run at half of it for `seconds`."""
    async with half_load(made.endpoints, keys, value_bytes) as load:
        looking = asyncio.create_task(_look(nodes, seconds))
        puts = await load.put(looking)
        looks = await looking
    told = [await node_status(endpoint) for endpoint in nodes.layout.endpoints]
    return {"put_per_s": round(load.per_s), "loop_late_max_ms": [one["loop_late_max_ms"] for one in told]} | compared(
        puts, looks
    )


def compared(puts: Sequence[Put], looks: Sequence[Look]) -> dict[str, Any]:
    """Return the figures during checkpoints and outside them, and their ratio.

    A ratio is None if no checkpoint was written. Use a longer run or fewer keys then.
    """
    during: list[float] = []
    without: list[float] = []
    number = 0
    for put in sorted(puts):
        while number + 1 < len(looks) and looks[number + 1].at_s <= put.at_s:
            number += 1
        (during if looks and looks[number].is_writing else without).append(put.took_s)
    during_ms, without_ms = quantile_ms(during, 0.999), quantile_ms(without, 0.999)
    is_complete = bool(during and without)
    return {
        "p999_ms": {"during": during_ms, "without": without_ms},
        "p999_ratio": round(during_ms / without_ms, 2) if is_complete and without_ms else None,
        "memory_ratio": _memory_ratio(looks),
        "puts": {"during": len(during), "without": len(without)},
    }


def _memory_ratio(looks: Sequence[Look]) -> float | None:
    """Return the highest ratio of a node's memory during a checkpoint to its memory just before."""
    before: tuple[float, ...] = ()
    ratios = [0.0]
    for look in looks:
        if not look.is_writing:
            before = look.memory_mb
        ratios += [now / then for now, then in zip(look.memory_mb, before, strict=False) if look.is_writing and then]
    return round(max(ratios), 2) or None


async def _look(nodes: Nodes, seconds: float) -> list[Look]:
    looks = []
    end_s = time.monotonic() + seconds
    drafts = [nodes.layout.data(node) / DRAFT for node in nodes.numbers]
    while time.monotonic() < end_s:
        memory = tuple(nodes.memory_mb(node) or 0.0 for node in nodes.numbers)
        looks.append(Look(time.monotonic(), any(draft.exists() for draft in drafts), memory))
        await asyncio.sleep(LOOK_S)
    return looks
