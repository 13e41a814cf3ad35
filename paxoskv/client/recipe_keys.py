"""Tells the keys of recipes from a program's data. The layout is fixed, because all releases share these keys."""

from __future__ import annotations

import re

_KINDS = ("barrier", "election", "job", "job.done", "lock", "partitioner", "queue", "rate", "rwlock", "semaphore")
_DIRECTORY = re.compile(rb"/\.(?:%b)/" % b"|".join(re.escape(kind.encode()) for kind in _KINDS))


def is_recipe_key(key: bytes, prefix: bytes) -> bool:
    """Whether a full key lies in a directory `NAME/.KIND/`, and a reader of `prefix` has not asked for that by name."""
    found = _DIRECTORY.search(key)
    return found is not None and found.end() > len(prefix) + 1
