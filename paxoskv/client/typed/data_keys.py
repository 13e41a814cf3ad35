"""Tells the keys of a program from those that recipes, and the locks of etcd's clients, keep under the same prefix."""

import re
from functools import partial

from paxoskv.client.arguments import Text, to_bytes
from paxoskv.client.calls.watches import WatchCalls
from paxoskv.client.results import Entry
from paxoskv.client.transport.watch_events import Event
from paxoskv.client.typed.codecs import Codec
from paxoskv.kv.recipe_keys.wait_queues import etcd_lock_name

_KINDS = (
    *("barrier", "election", "job", "job.done", "lock", "partitioner"),
    *("queue", "rate", "redis", "rwlock", "semaphore"),
)
_RECIPE_DIRECTORY = re.compile(rb"/\.(?:%b)/" % b"|".join(re.escape(kind.encode()) for kind in _KINDS))
"""`NAME/.KIND/`. The layout is fixed, because all releases share these keys."""


def is_of_recipe(kv: WatchCalls, prefix: Text | None, key: bytes) -> bool:
    """Whether a key under `prefix` is in the directory of a recipe, and the reader has not asked for that by name."""
    found = _RECIPE_DIRECTORY.search(kv._prefix + key)
    return found is not None and found.end() > len(kv._prefix + to_bytes("prefix", prefix or b"")) + 1


def may_be_etcd_lock(kv: WatchCalls, entry: Entry) -> bool:
    """Whether a key is empty and named after its lease. Programs announce themselves with such keys too."""
    return not entry.value and etcd_lock_name(kv._prefix + entry.key, entry.lease) is not None


def is_etcd_lock[T](kv: WatchCalls, entry: Entry | None, codec: Codec[T]) -> bool:
    """Whether a typed view takes a key for a lock of etcd's clients, because it looks like one and cannot be decoded.

    This runs the program's codec, so the blocking client must ask on its caller's thread.
    """
    if entry is None or not may_be_etcd_lock(kv, entry):
        return False
    try:
        codec.decode(entry.value)
    except Exception:  # noqa: BLE001 - a codec need not expect an empty value, and `pickle` raises EOFError for it
        return True
    return False


class LockChanges[T]:
    """Finds the changes of the locks of etcd's clients among those of one watch. This runs the program's codec.

    has_previous: the watch has asked for old values. Otherwise that of an expired key is empty, whatever it held.
    """

    def __init__(self, kv: WatchCalls, codec: Codec[T], *, has_previous: bool) -> None:
        self._is_lock = partial(is_etcd_lock, kv, codec=codec)
        self._has_previous = has_previous
        self._held: set[bytes] = set()

    def includes(self, event: Event) -> bool:
        """Whether the next change writes a lock, or deletes a key that has never been anything else."""
        was_lock = event.key in self._held
        self._held.discard(event.key)
        if event.entry is None:
            old = event.previous if self._has_previous else None
            return was_lock or (old is not None and old.version == 1 and self._is_lock(old))
        is_lock = self._is_lock(event.entry)
        if is_lock and (was_lock or event.entry.version == 1):
            self._held.add(event.key)
        return is_lock
