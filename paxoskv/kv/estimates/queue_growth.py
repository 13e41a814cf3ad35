"""The most that an operation on a queue adds to the data. It can be far more than the size of the command."""

from collections.abc import Callable, Iterable

from paxoskv.kv.command_schema import (
    Amend,
    Command,
    Delete,
    Enqueue,
    Exchange,
    QueueOperation,
    Schedule,
    Txn,
    Unschedule,
    queue_operations_in,
)
from paxoskv.kv.key_records import HEADER_BYTES
from paxoskv.kv.operations import CREATED, DONE, EQUAL, PAUSE, REQUEUE
from paxoskv.kv.queues.records import Record
from paxoskv.kv.queues.schedules import has_same_times
from paxoskv.kv.queues.tallies import TALLY_BYTES_MAX
from paxoskv.kv.quota_usage import GROUP_BYTES, INDEX_BYTES, KEY_BYTES
from paxoskv.kv.recipe_keys.queue_keys import KEYED_VALUE_BYTES_MAX, NUMBERED_BYTES_MAX, QueueLayout

_FIELDS_BYTES = 128
"""The most that a record or an origin takes besides its key, value, expression and zone."""
_FLAG_BYTES = 16
"""The most that one more flag adds to an origin."""


def of_all(commands: Iterable[Command]) -> int:
    """Return the most that the operations on queues in some commands add to any state."""
    return sum(most_bytes(one, lambda _: None) for command in commands for one in queue_operations_in(command))


def with_deletions(txn: Txn) -> Txn:
    """Spell out what a transaction frees by finishing an item, so that in a full store its result can take that room.

    That is certain only if the transaction begins with the end of a claim which it has compared.
    """
    match txn.then:
        case Exchange(key=base, ends=(end, *_)), *_ if end.how == DONE and end.claimed:
            keys = QueueLayout(base)
            if (CREATED, EQUAL, keys.claim(end.number), None, end.claimed) in txn.compares:
                freed = [Delete(key=key(end.number)) for key in (keys.item, keys.claim, keys.attempts, keys.origin)]
                return Txn(compares=txn.compares, then=(*freed, *txn.then), otherwise=txn.otherwise)
    return txn


def most_bytes(operation: QueueOperation, known_record: Callable[[bytes], Record | None]) -> int:
    """Return the most that an operation adds. known_record: returns the record that it will find in a key, if known."""
    key_bytes = KEY_BYTES + HEADER_BYTES + len(operation.key) + NUMBERED_BYTES_MAX  # It includes a counter's digits.
    match operation:
        case Enqueue(values=values):
            return (len(values) + 1) * key_bytes + sum(map(len, values))
        case Schedule(item_key=name, value=value, cron=cron, timezone=timezone):
            old = known_record(QueueLayout(operation.key).record(name))
            is_waiting = old is not None and old.look_ms is not None and not operation.is_immediate
            if old and is_waiting and old.value == value and has_same_times(old, cron, timezone, operation.due_s):
                return 0
            times = f"{cron or ''}{timezone or ''}".encode()
            # It may write `last`, the record, an origin, and an item or a waiting key.
            return 4 * key_bytes + 2 * (len(name) + len(value) + _FIELDS_BYTES) + len(times)
        case Exchange():
            return _of_exchange(operation, key_bytes, known_record)
        case Unschedule(spared=spared) if spared:
            return _FIELDS_BYTES  # The origin of the item gets a flag.
        case Amend(action=action, names=names):
            # A pause may write `last` too. A requeued item gets a shorter key, and only its origin can grow.
            return 2 * key_bytes * (action == PAUSE) + len(names) * _FLAG_BYTES * (action == REQUEUE)
        case _:
            return 0


def _of_exchange(exchange: Exchange, key_bytes: int, known_record: Callable[[bytes], Record | None]) -> int:
    """An end frees a claim, which makes up for its delay or for the longer key of a parked item."""
    size_bytes = sum(2 * key_bytes + len(end.note) + TALLY_BYTES_MAX for end in exchange.ends if end.needs_room)
    if not exchange.count and not exchange.periods:
        return size_bytes
    # A pick adds a claim with its index and a counter, and for an item that was tried a tally. A single time adds an
    # item instead of that, and trades its waiting key for an origin. A cron key keeps its waiting key and its value.
    pick_bytes = 3 * key_bytes + INDEX_BYTES + len(exchange.key) + NUMBERED_BYTES_MAX + _FIELDS_BYTES
    for period in exchange.periods:
        record = known_record(QueueLayout(exchange.key).record(period.item_key))
        value_bytes = KEYED_VALUE_BYTES_MAX if record is None else len(record.value)
        size_bytes += pick_bytes + key_bytes + len(period.item_key) + value_bytes
    return size_bytes + exchange.count * pick_bytes + 3 * key_bytes + GROUP_BYTES  # with `last`, `turn`, `worker`
