"""The stored form of a queue's keys and of the origins of their items. Clients of 0.17.0 read and write it too."""

import math
from typing import Annotated

import msgspec
from msgspec import Meta

from paxoskv.kv.queues.tallies import Tally
from paxoskv.kv.recipe_keys.queue_keys import KEY_BYTES_MAX, KEYED_VALUE_BYTES_MAX, TimeMs, TimeS
from paxoskv.kv.replies import Number

RECORD_BYTES_MAX = 2 * KEYED_VALUE_BYTES_MAX
"""Nothing that a queue writes is longer, except the value of an item."""


class Record(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """What is stored for a key.

    due_s: the time of its next item, or of its present one if `look_ms` is None.
    look_ms: the time in its waiting key. It is later than `due_s` while the key is postponed.
    value: that of its next item. number: of its latest item, which may have gone, or 0.
    serial: the number that the put of this value has drawn, or 0 if a client of 0.17.0 has written the record.
    parked: the number and the attempts of the last item of its cron expression that has given way, which may have gone.
    """

    due_s: TimeS
    look_ms: TimeMs | None = None
    value: Annotated[bytes, Meta(max_length=KEYED_VALUE_BYTES_MAX)] = b""
    cron: str | None = None
    timezone: str | None = None
    number: Number = 0
    serial: Number = 0
    parked: tuple[Number, Number] | None = None


class Origin(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """What an item was made for.

    is_replaced: a put, or a removal by its own work, came while it ran. That run may finish, but no other begins.
    has_left: it was parked and requeued, and no longer belongs to its key.
    serial: that of the put of its value. is_repeated: a cron expression has made it, so others share that serial.
    """

    key: Annotated[str, Meta(max_length=KEY_BYTES_MAX)]
    due_s: TimeS
    is_replaced: bool = False
    has_left: bool = False
    serial: Number = 0
    is_repeated: bool = False


def encode(stored: Record | Origin | Tally) -> bytes:
    """Return the stored form. It must stay the same byte for byte, because transactions compare it."""
    return msgspec.msgpack.encode(stored)


def decode[T](value: bytes | None, kind: type[T]) -> T | None:
    """Return a record, an origin or a tally, or None for a value that no queue has written."""
    try:
        return None if value is None else msgspec.msgpack.decode(value, type=kind)
    except msgspec.DecodeError, UnicodeDecodeError:
        return None


def used_up(number: int, origin: Origin) -> Record:
    """Return the record of a key that stands for nothing but this item."""
    return Record(origin.due_s, number=number)


def to_ms(time_s: float) -> int:
    """Return the time of a waiting key. It is rounded up, so that nothing is due early."""
    return max(math.ceil(time_s * 1000), 0)
