"""Limits how many passwords of a user can be tried while the queue of logins is full.

A node accepts a password that it knows to be right without queueing it. While the queue is full, it refuses any other
at once, which tells a guesser as much as the slow check would. A late answer would not help, because he need not wait
for it. So after each new guess, the node compares no password of that user for a while, not even the right one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from typing import NamedTuple

PAUSE_S = 1.0
REMEMBERED_MAX = 8
"""The most guesses that are remembered for one user. They are kept by user, so that no other name can displace them."""


class _Guesses(NamedTuple):
    """end_s: when the user's pause ends. digests: those of the latest guesses."""

    end_s: float
    digests: deque[bytes]


class GuessThrottle:
    """The pauses of the users whose passwords are being guessed."""

    def __init__(self) -> None:
        self._by_user: dict[str, _Guesses] = {}

    def is_paused(self, user: str, now_s: float) -> bool:
        """Return whether all passwords of a user must be refused alike."""
        return user in self._by_user and now_s < self._by_user[user].end_s

    def count(self, user: str, digest: bytes, now_s: float, users: Collection[str]) -> None:
        """Pause a user whose password was compared in vain. users: all that exist, since no other name has a password.

        A repeated guess starts no pause. It reveals nothing new, and programs repeat a password that was dropped.
        """
        digests = self._by_user[user].digests if user in self._by_user else deque[bytes](maxlen=REMEMBERED_MAX)
        if user not in users or digest in digests:
            return
        digests.append(digest)
        self._by_user[user] = _Guesses(now_s + PAUSE_S, digests)
        if len(self._by_user) > 2 * len(users):  # At least half of them have been removed.
            self._by_user = {name: guesses for name, guesses in self._by_user.items() if name in users}
