"""How a state uses its quota: its estimated memory, and the room that each part of it has.

Keys and leases may fill seven eighths of the quota. The last eighth belongs to the sessions and the history, so that a
full store still takes deletes and serves watches. Both may use more while there is room, and give it back.

Nodes may have different quotas, so the result of a command never depends on one. The leader applies the quota to the
commands that it proposes.
"""

from __future__ import annotations

from typing import NamedTuple

# The memory of each object besides its key and record, as measured in CPython. A test compares them with allocations.
KEY_BYTES = 130
INDEX_BYTES = 60
"""For a key with a lease or a TTL. The index may also hold a copy of the key."""
GROUP_BYTES = 280
"""For each lease that has keys, and each name of a lock."""
LEASE_BYTES = 280
SESSION_BYTES = 380
REPLY_BYTES = 160
"""Each reference to a long key or value takes twice as much again."""

WARNING_SHARE = 0.8
"""From this use on, operators are warned."""

SESSIONS_BYTES_MAX = 128 << 20
"""The most room for sessions and their replies. Clients that confirm their replies need a small part of it."""


def megabytes(size_bytes: int) -> str:
    """Return a size for a message."""
    return f"{size_bytes / 1e6:,.1f} MB"


class Usage(NamedTuple):
    """The estimated memory of each part of a state, in bytes. sessions_bytes includes the kept replies."""

    quota_bytes: int
    keys_bytes: int
    leases_bytes: int
    sessions_bytes: int
    history_bytes: int

    @property
    def parts(self) -> dict[str, int]:
        """The size of each part, by its name."""
        return {name: getattr(self, f"{name}_bytes") for name in ("keys", "leases", "sessions", "history")}

    @property
    def room_bytes(self) -> int:
        """How much keys and leases may still grow. It is 0 or less in a full store."""
        return self.quota_bytes * 7 // 8 - self.keys_bytes - self.leases_bytes

    @property
    def is_full(self) -> bool:
        """Whether writes that add to the keys or leases are refused."""
        return self.room_bytes <= 0

    @property
    def used_bytes(self) -> int:
        """The sum of the parts. The last eighth counts in proportion to the rest, so a full store uses all of it."""
        data_bytes = self.keys_bytes + self.leases_bytes
        with_reserve = self.quota_bytes if self.is_full else data_bytes * 8 // 7
        return max(with_reserve, data_bytes + self.sessions_bytes + self.history_bytes)

    @property
    def free_bytes(self) -> int:
        """The part of the quota that nothing occupies. It is negative while a part has yet to give way."""
        return self.quota_bytes - self.keys_bytes - self.leases_bytes - self.sessions_bytes - self.history_bytes

    @property
    def sessions_room_bytes(self) -> int:
        """The size beyond which the leader closes sessions."""
        return min(self._share(self.keys_bytes + self.leases_bytes), SESSIONS_BYTES_MAX)

    @property
    def history_room_bytes(self) -> int:
        """The size beyond which the history forgets its oldest changes."""
        return self._share(self.keys_bytes + self.leases_bytes + self.sessions_bytes)

    def _share(self, others_bytes: int) -> int:
        """Return a sixteenth to a quarter of the quota. It gives way before it would cause a warning."""
        quota = self.quota_bytes
        return max(quota // 16, min(quota // 4, quota * 3 // 4 - others_bytes))
