"""Where the holders and waiters of a name keep their keys, and whose turn it is.

Our recipes keep them in `NAME/.KIND/`. A client of etcd puts the key `NAME/LEASE`, where LEASE is the number of the
key's own lease, signed and in hexadecimal. A program's data may lie between these keys.

All take turns in the order in which their keys were created. A client of etcd waits for every older key under `NAME/`,
and our recipes wait for every older key of etcd's clients. Nobody waits for a newer key, so the two kinds exclude each
other (P27). An older key that stays, such as data, blocks etcd's client and all waiters behind it.

Programs of all releases share these lines, so neither the keys nor the rules may change.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

KINDS = (b"lock", b"election", b"rwlock", b"semaphore", b"job")
"""The recipes that wait for etcd's clients. A request names one by its position, so the order never changes."""

READER = b".r"
WRITER = b".w"
"""The endings of the keys of an RWLock. Those of a semaphore end with a dot and its limit."""

AHEAD_MAX = 64
"""The reply to ACQUIRE lists the earlier waiters only if there are at most this many."""

NEAR_MAX = 8
"""A waiter with at most this many ahead follows them all. The others watch only their blockers, so that a release wakes
few waiters however long the line is. A node may leave out keys beyond these, so a client must not raise the number."""

_END = b"/g"


def directory_of(name: bytes, kind: bytes) -> bytes:
    """Return the directory `NAME/.KIND/`."""
    return b"%b/.%b/" % (name, kind)


def split(directory: bytes) -> tuple[bytes, bytes]:
    """Return NAME and KIND of a directory `NAME/.KIND/`."""
    name, _, kind = directory[:-1].rpartition(b"/.")
    return name, kind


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


def end_of(directory: bytes) -> bytes:
    """Return the end of the interval of a directory's keys."""
    return directory[:-1] + b"0"


def parts_of(name: bytes, kind: bytes, etcd_keys: Iterable[bytes]) -> tuple[tuple[bytes, bytes], ...]:
    """Return the parts of a name's interval that contain only one recipe's keys and those of etcd, in order."""
    directory = directory_of(name, kind)
    return tuple(sorted([(directory, end_of(directory)), *((key, key + b"\0") for key in etcd_keys)]))


# The rules of waiting


def blockers(directory: bytes, ahead: Sequence[bytes], key: bytes) -> Sequence[bytes]:
    """Return keys of which one must be deleted before it is the turn of `key`, or none if it is its turn.

    ahead: the keys of the earlier waiters, in order of arrival. Those outside the directory belong to etcd's clients,
    each of which excludes everybody else. No waiter gets its turn before an earlier one.
    """
    if not ahead or not key.startswith(directory):
        return ahead[-1:]
    ours = [other for other in ahead if other.startswith(directory)]
    theirs = [other for other in ahead if not other.startswith(directory)]
    _, kind = split(directory)
    if kind == b"semaphore":
        ours = _blockers_in_semaphore(ours, key)
    elif kind == b"rwlock" and not key.endswith(WRITER):
        ours = [other for other in ours if other.endswith(WRITER)][-1:]
    else:
        ours = ours[-1:]
    return ours or theirs[-1:]


def count_holders(directory: bytes, line: Sequence[bytes]) -> int:
    """Return how many of the first keys of a line, which is in order of arrival, have their turn."""
    count = 0
    while count < len(line) and not blockers(directory, line[:count], line[count]):
        count += 1
    return count


def _blockers_in_semaphore(ahead: list[bytes], key: bytes) -> list[bytes]:
    """Return enough earlier waiters, including the strictest, that one of them must leave to make room."""
    limits = [limit_of(other) for other in ahead]
    # If no key states a limit, one holder is always safe.
    least = min((limit for limit in (limit_of(key), *limits) if limit), default=1)
    if len(ahead) < least:
        return []
    # Of several that are equally strict, the nearest counts. The oldest would wake all waiters when it leaves.
    strictest = len(ahead) - 1 - (limits[::-1].index(least) if least in limits else 0)
    others = [*ahead[:strictest], *ahead[strictest + 1 :]]
    return [ahead[strictest], *others[len(others) - least + 1 :]]


def limit_of(key: bytes) -> int | None:
    """Return the limit in a waiter's key, or None if it is not a semaphore's, or the key names none."""
    _, _, limit = key.rpartition(b".")
    return int(limit) or None if limit.isdigit() else None
