"""Where the holders and waiters of a name keep their keys.

Our recipes keep them in `NAME/.KIND/`. A client of etcd puts the key `NAME/LEASE`, where LEASE is the number of the
key's own lease, signed and in hexadecimal. A program's data may lie between these keys.
"""

from __future__ import annotations

from collections.abc import Iterable

KINDS = (b"lock", b"election", b"rwlock", b"semaphore", b"job")
"""The recipes that wait for etcd's clients. A request names one by its position, so the order never changes."""

_END = b"/g"


def etcd_lock_name(key: bytes, lease: int) -> bytes | None:
    """Return NAME if `key` is `NAME/LEASE` for this lease, and otherwise None."""
    name, _, last = key.rpartition(b"/")
    return name if lease and name and last == b"%x" % (lease - (lease >> 63 << 64)) else None


def is_random(lease: int) -> bool:
    """Whether a lease has a number such as etcd assigns. A key can match a small one by accident, as `jobs/7` does."""
    return lease >= 1 << 32


def interval_of(name: bytes) -> tuple[bytes, bytes]:
    """Return the interval that contains the keys of all holders and waiters of a name."""
    return name + b"/-", name + _END


def name_of(end: bytes) -> bytes:
    """Return the name whose interval has this end."""
    return end.removesuffix(_END)


def parts_of(name: bytes, kind: bytes, etcd_keys: Iterable[bytes]) -> tuple[tuple[bytes, bytes], ...]:
    """Return the parts of a name's interval that contain only one recipe's keys and those of etcd, in order."""
    directory = b"%b/.%b" % (name, kind)
    return tuple(sorted([(directory + b"/", directory + b"0"), *((key, key + b"\0") for key in etcd_keys)]))
