"""How a state uses its quota: its estimated memory, and the room that each part of it has.

The data, which is keys, leases and users, may fill seven eighths of the quota. The last eighth belongs to the sessions
and the history, so that a full store still takes deletes and serves watches. Both may use more while there is room, and
give it back.

Nodes may have different quotas, so the result of a command never depends on one. The leader applies the quota to the
commands that it proposes.
"""

from __future__ import annotations

from itertools import chain
from typing import Any, NamedTuple

from paxoskv.kv.permissions import Interval, Permissions, User

# The memory of each object besides its key and record, as measured in CPython. A test compares them with allocations.
KEY_BYTES = 130
INDEX_BYTES = 60
"""For a key with a lease or a TTL. The index may also hold a copy of the key."""
GROUP_BYTES = 280
"""For each lease that has keys, and each name of a lock."""
LEASE_BYTES = 280
ORIGIN_BYTES = 150
"""For each lease that names its process, besides the name of the host."""
SESSION_BYTES = 480
REPLY_BYTES = 160
"""Each reference to a long key or value takes twice as much again."""
OWNER_BYTES = 200
"""For each lease or session that belongs to a user."""
USER_BYTES = 400
ROLE_BYTES = 400
MEMBERSHIP_BYTES = 100
"""For each role of a user."""
PERMISSION_BYTES = 170
"""For each interval of a role, besides its bounds."""

WARNING_SHARE = 0.8
"""From this use on, operators are warned."""

SESSIONS_BYTES_MAX = 128 << 20
"""The most room for sessions and their replies. Clients that confirm their replies need a small part of it."""

RESERVE_BYTES_MAX = 4 << 20
"""The most that essential writes add to a full store: see `paxoskv.kv.estimates.memory_growth.is_essential`."""

SPARSE_BYTES_MIN = 1 << 20
SPARSE_ENTRY_BYTES = 1024
"""A table is rebuilt when it takes the first amount, plus the second for each entry. A full one takes a twentieth."""


def shrink(*tables: dict[Any, Any]) -> None:
    """Rebuild the tables that deletes have almost emptied. A dict keeps its size, which the quota does not count."""
    for table in tables:
        if table.__sizeof__() > SPARSE_BYTES_MIN + SPARSE_ENTRY_BYTES * len(table):
            entries = table.copy()
            table.clear()
            table.update(entries)


def megabytes(size_bytes: int) -> str:
    """Return a size for a message."""
    return f"{size_bytes / 1e6:,.1f} MB"


def data_room_bytes(quota_bytes: int) -> int:
    """Return how much data fills a store with this quota."""
    return quota_bytes * 7 // 8


def is_too_small(quota_bytes: int, least_bytes: int, data_bytes: int) -> bool:
    """Whether the data would fill a new member. least_bytes: the smallest quota of the voters.

    A node that is about as large as those is never too small, or a dead member of a full store could not be replaced.
    """
    return data_room_bytes(quota_bytes) <= data_bytes and quota_bytes < least_bytes * 15 // 16


class Usage(NamedTuple):
    """The estimated memory of each part of a state, in bytes. sessions_bytes includes the kept replies."""

    quota_bytes: int
    keys_bytes: int
    leases_bytes: int
    sessions_bytes: int
    history_bytes: int
    users_bytes: int = 0
    is_short_of_memory: bool = False  # the real memory of a voter has run short before the quota was reached

    @property
    def data_bytes(self) -> int:
        """The size of the parts that only clients can reduce."""
        return self.keys_bytes + self.leases_bytes + self.users_bytes

    @property
    def parts(self) -> dict[str, int]:
        """The size of each part, by its name."""
        return {name: getattr(self, f"{name}_bytes") for name in ("keys", "leases", "users", "sessions", "history")}

    @property
    def room_bytes(self) -> int:
        """How much the data may still grow. It is 0 or less in a full store."""
        return 0 if self.is_short_of_memory else data_room_bytes(self.quota_bytes) - self.data_bytes

    @property
    def reserve_bytes(self) -> int:
        """How much essential writes may add to a full store."""
        return min(self.quota_bytes // 64, RESERVE_BYTES_MAX)

    @property
    def is_full(self) -> bool:
        """Whether writes that add to the data are refused."""
        return self.room_bytes <= 0

    @property
    def used_bytes(self) -> int:
        """The sum of the parts. The last eighth counts in proportion to the rest, so a full store uses all of it."""
        data_bytes = self.data_bytes
        with_reserve = self.quota_bytes if self.is_full else data_bytes * 8 // 7
        return max(with_reserve, data_bytes + self.sessions_bytes + self.history_bytes)

    @property
    def free_bytes(self) -> int:
        """The part of the quota that nothing occupies. It is negative while a part has yet to give way."""
        return self.quota_bytes - self.data_bytes - self.sessions_bytes - self.history_bytes

    @property
    def sessions_room_bytes(self) -> int:
        """The size beyond which the leader closes sessions."""
        return min(self._share(self.data_bytes), SESSIONS_BYTES_MAX)

    @property
    def history_room_bytes(self) -> int:
        """The size beyond which the history forgets its oldest changes."""
        return self._share(self.quota_bytes if self.is_short_of_memory else self.data_bytes + self.sessions_bytes)

    def _share(self, others_bytes: int) -> int:
        """Return a sixteenth to a quarter of the quota. It gives way before it would cause a warning."""
        quota = self.quota_bytes
        return max(quota // 16, min(quota // 4, quota * 3 // 4 - others_bytes))


class UsersSize:
    """Estimates the memory of users, roles and permissions.

    `Permissions` replaces a dictionary instead of changing it, so only the roles that have changed are measured again.
    """

    def __init__(self) -> None:
        self._users: dict[str, User] = {}
        self._roles: dict[str, tuple[dict[Interval, int], int]] = {}
        self._size_bytes = 0

    def of(self, rights: Permissions) -> int:
        """Return the size in bytes."""
        if not rights.changes:
            return 0
        if rights.users is not self._users:
            self._users = rights.users
            self._roles = {name: (role, self._of_role(name, role)) for name, role in rights.roles.items()}
            self._size_bytes = sum(USER_BYTES + MEMBERSHIP_BYTES * len(user.roles) for user in rights.users.values())
            self._size_bytes += sum(size for _, size in self._roles.values())
        return self._size_bytes

    def _of_role(self, name: str, intervals: dict[Interval, int]) -> int:
        measured, size = self._roles.get(name, (None, 0))
        if measured is intervals:
            return size
        return ROLE_BYTES + PERMISSION_BYTES * len(intervals) + sum(map(len, chain.from_iterable(intervals)))
