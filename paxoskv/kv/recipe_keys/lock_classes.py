"""One name is one lock: the classes of locks that refuse each other, and how each is recognized.

`Lock`, `RWLock` and `Semaphore` have separate lines (see `wait_queues`), so none would wait for another. A caller is
therefore refused if a lock of another class, a *rival*, has an older key with the same name. Of two rivals, the later
one always sees the key of the earlier one, so at most one of them holds the name (P27).

The lock of redis-py is the key NAME, which looks like any data. So it writes a *marker* together with that key, with
the same TTL. A program may free that lock by deleting only NAME, which leaves a stale marker.

Elections and jobs are no rivals of locks, because a leader or a job may take a lock with its own name.
"""

from __future__ import annotations

from enum import IntEnum

from paxoskv.kv.recipe_keys import wait_queues

LINE_CLASSES = {b"lock": "a Lock", b"rwlock": "an RWLock", b"semaphore": "a Semaphore"}
"""The kinds of lines that are rivals, and their names in messages."""

REDIS = b"redis"
"""The kind of directory that holds the marker."""


class Verdict(IntEnum):
    """All that a node tells a caller about the older keys of a name outside the caller's own line."""

    PROCEED = 0
    WAIT = 1  # for a client of etcd
    GIVE_UP = 2  # because of a rival


def rival_lines(directory: bytes) -> list[bytes]:
    """Return the directories in which any key is that of a rival. A recipe that is no lock has none."""
    name, kind = wait_queues.split(directory)
    if kind not in LINE_CLASSES and kind != REDIS:
        return []
    return [wait_queues.directory_of(name, other) for other in LINE_CLASSES if other != kind]


def redis_directory(name: bytes) -> bytes:
    """Return the directory of the marker. It stands for the lock of redis-py where a line's directory is expected."""
    return wait_queues.directory_of(name, REDIS)


def marker_of(name: bytes) -> bytes:
    """Return the key that marks the key `name` as a lock of redis-py."""
    return redis_directory(name) + b"lock"


def is_marked(key_created: int, marker_modified: int) -> bool:
    """Whether a marker is about the present key of its name. If the key is younger, the marker is stale."""
    return key_created <= marker_modified
