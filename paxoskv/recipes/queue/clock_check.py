"""Notices that this machine's date is far ahead, before it starts everything that waits for a later time."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any

from paxoskv.client import internals_for_recipes
from paxoskv.client.store import Store
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import PaxoskvError
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.base.retry import ANSWER_S, cancel_all

log = Log(__name__)

AHEAD_S_MAX = 60.0
_DISTRUST_S = 1.0
"""A consumer whose clock is wrong asks the nodes no more often, so that it still runs plain items at full speed."""


class _Dates:
    """What a client has learned about its clock.

    date_offset_s: from the loop's time to the latest date that a node has reported.
    distrusted_s: the loop time at which the clock was last found to be ahead, or None if it was right since.
    """

    date_offset_s = -math.inf
    distrusted_s: float | None = None


async def trusted_now_ms(kv: Store, what: str) -> int:
    """Return the time by which keys are due for a consumer. It is 0, with one warning, while the clock is far ahead."""
    memory, loop = internals_for_recipes.shared(kv, _Dates), asyncio.get_running_loop()
    if memory.distrusted_s is not None and loop.time() < memory.distrusted_s + _DISTRUST_S:
        return 0
    if not (ahead_s := await seconds_ahead(kv)):
        memory.distrusted_s = None
        return max(int(clock_periods.now_s() * 1000), 0)
    if memory.distrusted_s is None:
        problem = f"this machine's clock is {ahead_s:.0f} s ahead of every node's: set the clocks"
        internals_for_recipes.warn(kv, log, "%s: no waiting item becomes due here: %s", what, problem)
    memory.distrusted_s = loop.time()
    return 0


async def seconds_ahead(kv: Store) -> float:
    """Return how far this clock is ahead of every node that answers, or 0 unless that is more than `AHEAD_S_MAX`.

    A node is asked once, and again only when the date jumps beyond what its answer allows. The other nodes are asked
    only if that one disagrees, because it may be the one that is wrong. Raises: PaxoskvError.
    """
    memory, loop = internals_for_recipes.shared(kv, _Dates), asyncio.get_running_loop()

    def ahead_s() -> float:
        return clock_periods.now_s() - (loop.time() + memory.date_offset_s)

    async def learn(status: Awaitable[dict[str, Any]]) -> None:
        asked_s = loop.time()  # With the time of the answer, a pause of this process would look like a wrong date.
        if isinstance(time_s := (await status).get("time_s"), int | float):
            memory.date_offset_s = max(memory.date_offset_s, time_s - asked_s)

    async def ask_other(endpoint: str) -> None:
        with suppress(PaxoskvError):  # A node that does not answer has no say.
            await learn(kv.with_timeout(ANSWER_S).status(endpoint))  # A worker's view has no timeout.

    if ahead_s() <= AHEAD_S_MAX:
        return 0.0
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
