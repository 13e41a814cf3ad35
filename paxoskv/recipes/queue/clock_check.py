"""Notices that this machine's date is far ahead, before it starts everything that waits for a later time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any

from paxoskv.client import internals_for_recipes
from paxoskv.client.store import Store
from paxoskv.errors import PaxoskvError
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.base.retry import cancel_all
from paxoskv.recipes.queue.consumer_memory import ConsumerMemory

AHEAD_S_MAX = 60.0


async def seconds_ahead(kv: Store) -> float:
    """Return how far this clock is ahead of every node that answers, or 0 unless that is more than `AHEAD_S_MAX`.

    A node is asked once, and again only when the date jumps beyond what its answer allows. The other nodes are asked
    only if that one disagrees, because it may be the one that is wrong. Raises: PaxoskvError.
    """
    memory, loop = internals_for_recipes.shared(kv, ConsumerMemory), asyncio.get_running_loop()

    def ahead_s() -> float:
        return clock_periods.now_s() - (loop.time() + memory.date_offset_s)

    async def learn(status: Awaitable[dict[str, Any]]) -> None:
        asked_s = loop.time()  # With the time of the answer, a pause of this process would look like a wrong date.
        if isinstance(time_s := (await status).get("time_s"), int | float):
            memory.date_offset_s = max(memory.date_offset_s, time_s - asked_s)

    async def ask_other(endpoint: str) -> None:
        with suppress(PaxoskvError):  # A node that does not answer has no say.
            await learn(kv.status(endpoint))

    if ahead_s() > AHEAD_S_MAX:
        await learn(kv.status())
    if ahead_s() > AHEAD_S_MAX:
        others = [asyncio.create_task(ask_other(endpoint)) for endpoint in internals_for_recipes.endpoints(kv)]
        try:
            for answered in asyncio.as_completed(others):
                await answered
                if ahead_s() <= AHEAD_S_MAX:
                    break
        finally:
            await cancel_all(*others)
    return ahead_s() if ahead_s() > AHEAD_S_MAX else 0.0
