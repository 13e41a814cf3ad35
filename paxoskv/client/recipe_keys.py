"""Tells the keys of recipes from a program's data. The layout is fixed, because all releases share these keys."""

from __future__ import annotations

import re

_KINDS = ("barrier", "election", "job", "job.done", "lock", "partitioner", "queue", "rate", "rwlock", "semaphore")
_DIRECTORY = re.compile(rb"/\.(?:%b)/" % b"|".join(re.escape(kind.encode()) for kind in _KINDS))


def is_recipe_key(key: bytes, prefix: bytes) -> bool:
    """Whether a full key lies in a directory `NAME/.KIND/`, and a reader of `prefix` has not asked for that by name."""
    found = _DIRECTORY.search(key)
    return found is not None and found.end() > len(prefix) + 1


def etcd_lock_name(key: bytes, lease: int) -> bytes | None:
    """Return NAME if a client of etcd holds or awaits the lock or election NAME with this key, and otherwise None.

    Such a key is `NAME/LEASE`, where LEASE is the hexadecimal number of the key's own lease.
    """
    name, _, last = key.rpartition(b"/")
    return name if lease and name and last == b"%x" % lease else None
