"""Says what a key of a queue stands for. Its name is hexadecimal, and its value is often binary or empty."""

from typing import Any

from paxoskv.kv.key_records import LEASE, VALUE, Record as Stored, is_deadline
from paxoskv.kv.queues.records import RECORD_BYTES_MAX, Record, decode
from paxoskv.kv.recipe_keys.queue_keys import DIRECTORY, NUMBER_DIGITS, QueueLayout, is_number


def role_of(key: bytes, stored: Stored) -> tuple[bytes, dict[str, Any]] | None:
    """Return the name of a key's queue and its ROLE, which `page` describes, or None if it belongs to no queue."""
    if (at := key.find(DIRECTORY)) <= 0:
        return None
    keys = QueueLayout(key[: at + len(DIRECTORY)])
    part, _, rest = key.removeprefix(keys.base).partition(b"/")
    role: dict[str, Any] = {"part": part.decode(errors="replace")}
    if key.startswith(keys.records):
        role["key"] = rest.decode(errors="replace")
        if (record := decode(bytes(stored[VALUE][:RECORD_BYTES_MAX]), Record)) is not None:
            role |= {"due_s": record.due_s, "cron": record.cron, "timezone": record.timezone}
    elif key.startswith(keys.all_waiting):
        role["key"] = keys.split_waiting(key)[1].decode(errors="replace")
    elif len(number := rest.partition(b"/")[0]) == NUMBER_DIGITS and is_number(number):
        role |= {"number": str(int(number, 16)), "is_delay": is_deadline(stored[LEASE])}
    return key[:at], role
