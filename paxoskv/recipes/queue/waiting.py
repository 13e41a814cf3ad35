"""Waits until a queue has something ready. The node wakes one consumer for each item, and sends no item (P91)."""

import asyncio
from contextlib import suppress

from paxoskv.client import internals_for_recipes
from paxoskv.client.transport import reply_validation
from paxoskv.client.transport.request_multiplexer import TIMER_RESOLUTION_S
from paxoskv.errors import ClientClosed, Overloaded, PaxoskvError, Unavailable
from paxoskv.net import protocol
from paxoskv.recipes.base.retry import RETRY_S, is_over
from paxoskv.recipes.queue import fallback
from paxoskv.recipes.queue.clock_check import trusted_now_ms
from paxoskv.recipes.queue.mending import Mender
from paxoskv.recipes.queue.operations import Operations
from paxoskv.recipes.queue.sweep import Sweeper

ASK_AGAIN_S = 5.0
"""A consumer that hears nothing asks again, because its node may be paused or cut off, or its own clock was set."""


class _Answer(reply_validation.Read):
    is_ready: int


class Waiting:
    """Lets any number of consumers wait for one queue. While nothing happens, they sweep it."""

    def __init__(self, operations: Operations) -> None:
        self._kv = operations.kv
        self._base = operations.keys.base
        self._what = operations.what
        self._sweeper = Sweeper(self._kv, operations.keys)
        self.mender = Mender(operations)

    async def until_ready(self, until_s: float | None, room: int = 1, takes_suspect: bool = True) -> bool:
        """Return True once an item is free or a key is due, and False if none is at the loop time `until_s`.

        room: how many items the consumer would take. takes_suspect: one of them may be a suspect.
        Raises: PaxoskvError. Once the wait has begun, it outlasts any outage that ends before `until_s`.
        """
        loop, consumers = asyncio.get_running_loop(), internals_for_recipes.consumers(self._kv)
        ticket, is_last, has_begun = internals_for_recipes.new_ticket(self._kv), is_over(until_s), False
        try:
            while True:
                left_s = ASK_AGAIN_S if until_s is None else min(until_s - loop.time(), ASK_AGAIN_S)
                try:
                    if await self._look(ticket, 0 if is_last else room, takes_suspect, left_s):
                        return True
                except Unavailable, Overloaded:
                    if is_last or not has_begun or internals_for_recipes.why_closed(self._kv):
                        raise
                    await asyncio.sleep(RETRY_S)
                if reason := internals_for_recipes.why_closed(self._kv):
                    raise Unavailable(reason)
                if is_last:
                    return False
                has_begun, is_last = True, until_s is not None and loop.time() + TIMER_RESOLUTION_S >= until_s
        finally:
            if consumers.pop(ticket, None) is not None and not internals_for_recipes.why_closed(self._kv):
                internals_for_recipes.begin_background(self._kv, self._leave(ticket), "leaving a queue's line")

    async def _look(self, ticket: int, room: int, takes_suspect: bool, wait_s: float) -> bool:
        """Return whether anything is ready. With room, wait for that for up to `wait_s`, or until a reason to ask."""
        kv, loop = self._kv, asyncio.get_running_loop()
        self.mender.begin_if_due()
        until_s, now_ms = loop.time() + wait_s, await trusted_now_ms(kv, self._what)
        if await fallback.is_needed(kv):
            return await fallback.until_ready(kv, self._base, now_ms, max(wait_s, 0) if room else 0, takes_suspect)
        consumers = internals_for_recipes.consumers(kv)
        woken = consumers[ticket] = loop.create_future()
        if (is_ready := await self._ask(ticket, room, now_ms, takes_suspect)) or not room:
            consumers.pop(ticket, None)  # The node has taken it out of the line.
            return is_ready
        await self._sweeper.sweep_if_due(woken.done)
        await asyncio.wait([woken], timeout=max(until_s - loop.time(), 0))
        return woken.done() and woken.result()

    async def _ask(self, ticket: int, room: int, now_ms: int, takes_suspect: bool) -> bool:
        fields = self._kv.whole_key(self._base), ticket, room, now_ms, int(takes_suspect)
        answer: _Answer = await internals_for_recipes.read(
            self._kv, lambda raw: reply_validation.checked(raw, _Answer), protocol.AWAIT_ITEM, *fields
        )
        return bool(answer.is_ready)

    async def _leave(self, ticket: int) -> None:
        """Leave the line, so that no item waits for this consumer. If this fails, one may wait for a second."""
        with suppress(PaxoskvError, ClientClosed):
            await self._ask(ticket, 0, 0, False)
