"""Carries out any operation on a queue."""

from typing import Any

from paxoskv.kv.command_schema import Amend, Enqueue, Exchange, QueueOperation, Schedule, Unschedule
from paxoskv.kv.queues.amendments import amend
from paxoskv.kv.queues.exchange import exchange
from paxoskv.kv.queues.keys import QueueKeys
from paxoskv.kv.queues.schedules import ScheduledKey


def carry_out(keys: QueueKeys, operation: QueueOperation) -> Any:
    """Return the result, as `paxoskv.kv.command_schema` describes it. Raises: whatever the keys refuse."""
    match operation:
        case Exchange():
            return exchange(keys, operation)
        case Enqueue():
            first = keys.draw(len(operation.values) + operation.spare)
            keys.put_all([*map(keys.item, range(first, first + len(operation.values)))], operation.values)
            return first
        case Schedule():
            return ScheduledKey(keys, operation.item_key).put(operation)
        case Amend():
            return amend(keys, operation)
        case _:
            assert isinstance(operation, Unschedule), f"the rules lack the operation {operation.name}"
            return int(ScheduledKey(keys, operation.item_key).remove(operation.spared))
