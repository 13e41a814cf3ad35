"""Sends the operations on a queue, each in a write of its own."""

from collections.abc import Awaitable, Callable
from typing import Any

from msgspec.structs import astuple, replace

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.results import TxnResult
from paxoskv.client.store import Store
from paxoskv.kv.command_schema import Amend, Enqueue, Exchange, Schedule, Unschedule
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from paxoskv.kv.replies import CLAIM_LOST
from paxoskv.recipes.base.leased_key import Txn
from paxoskv.recipes.queue import fallback

type Writes = list[ops.Operation[Any]]
type Send = Callable[[Callable[[int], Txn]], Awaitable[TxnResult]]
"""Runs the transaction that a function makes for the lease of new claims, or for 0 if there is no such lease."""


class Operations:
    """One queue in a view. what: its name in messages."""

    def __init__(self, kv: Store, base: bytes, what: str) -> None:
        self.kv = kv
        self.keys = QueueLayout(base)
        self.what = what

    async def apply(self, operation: Enqueue | Schedule | Unschedule | Amend) -> Any:
        """Carry out the operation of a producer or an operator, and return its result. Raises: PaxoskvError."""
        if await fallback.is_needed(self.kv):
            result, _ = await fallback.carry_out(self.kv, self.what, operation, [], self._send)
            return result
        # A transaction around the operation would cost the client and every node time.
        fields = await internals_for_recipes.write(self.kv, (operation.op, *astuple(operation)))
        return fields[0] if len(operation.reply) == 1 else fields

    async def transact(
        self, operation: Exchange, then: Writes | None = None, send: Send | None = None
    ) -> tuple[Any, TxnResult | None]:
        """Carry out an exchange. Return its result, and its transaction if it has needed one.

        then: the last operations of its transaction. With this list, even an empty one, the transaction fails
        unless the claims that it ends still hold.
        """
        send = send or self._send
        if await fallback.is_needed(self.kv):
            return await fallback.carry_out(self.kv, self.what, operation, then or [], send)
        ends = operation.ends if then is not None else ()
        are_claimed = [ops.created(self.keys.claim(end.number), "=", end.claimed) for end in ends]

        def with_lease(lease: int) -> Txn:
            leased = replace(operation, lease=lease) if lease else operation
            return ops.txn(are_claimed, [ops.Operation((leased.op, *astuple(leased))), *(then or ())])

        done = await send(with_lease)
        return done.results[0] if done.succeeded else ((CLAIM_LOST,) * len(ends), (), (), 1), done

    def _send(self, txn_of: Callable[[int], Txn]) -> Awaitable[TxnResult]:
        _, compare, then, _ = txn_of(0)
        return self.kv.txn(compare=compare, then=then)
