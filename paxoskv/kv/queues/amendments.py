"""What an operator's change does to a queue: requeueing and discarding items, pausing and resuming.

A change names the keys that its sender has listed. Each may have changed since, so the rules look at it again.
"""

from typing import Final

from msgspec.structs import replace

from paxoskv.kv.command_schema import Amend
from paxoskv.kv.key_records import LEASE, is_deadline
from paxoskv.kv.operations import PAUSE, REQUEUE, UNPAUSE
from paxoskv.kv.queues.ends import remove
from paxoskv.kv.queues.keys import QueueKeys
from paxoskv.kv.queues.records import encode
from paxoskv.kv.queues.schedules import ScheduledKey

COPIED_BYTES_MAX: Final = 256 << 10
"""A change ends once it has copied so much, because a command must not take long (P42)."""


def amend(keys: QueueKeys, operation: Amend) -> tuple[int, int]:
    """Carry out a change. Return how many of its names it has dealt with, and how many things it has changed."""
    if operation.action in (PAUSE, UNPAUSE):
        return 0, _set_paused(keys, operation.action == PAUSE)
    handled = changed = copied_bytes = 0
    for name in operation.names:
        if copied_bytes >= COPIED_BYTES_MAX:
            break
        handled += 1
        if (value := keys.value(key := keys.base + name)) is None:
            continue
        if operation.action == REQUEUE:
            changed += _requeue(keys, key, value)
            copied_bytes += len(value)
        else:
            changed += _discard(keys, key)
    return handled, changed


def _set_paused(keys: QueueKeys, is_paused: bool) -> int:
    if (keys.get(keys.paused) is not None) == is_paused:
        return 0
    if is_paused:
        keys.put(keys.paused, b"")
        if keys.get(keys.last) is None:  # Without that key no list would show the queue, nor that it is paused.
            keys.draw(1)
    else:
        keys.delete(keys.paused)
    return 1


def _requeue(keys: QueueKeys, parked: bytes, value: bytes) -> bool:
    if (place := keys.split_parked(parked)) is None:
        return False
    number, _ = place
    for key in parked, *keys.past(number):
        keys.delete(key)
    keys.put(keys.item(number), bytes(value))
    if (origin := keys.origin_of(number)) is not None:
        keys.put(keys.origin(number), encode(replace(origin, is_replaced=False, has_left=True)))
        ScheduledKey(keys, origin.key.encode()).on_item_gone(number, origin)  # 0.17.0 may have left its record.
    return True


def _discard(keys: QueueKeys, key: bytes) -> bool:
    if key.startswith(keys.records):
        return ScheduledKey(keys, key.removeprefix(keys.records)).cancel()
    if (place := keys.split_parked(key)) is not None:
        parked, _ = place
        for one in key, keys.origin(parked), *keys.past(parked):
            keys.delete(one)
        return True
    if not key.startswith(keys.items) or (number := keys.number_of(key)) is None:
        return False
    if (claim := keys.get(keys.claim(number))) is not None and not is_deadline(claim[LEASE]):
        return False
    remove(keys, {number: keys.origin_of(number)})
    return True
