"""The time since the last batch. It is not recorded in the log, but a new leader needs it (P26).

An idle leader sends it to its peers, which keep it in case they become leader. Without it, every failover would restore
the TTL of a lease that is not being renewed.
"""

from __future__ import annotations

from collections.abc import Callable

from paxoskv.kv.commands import extend, resume
from paxoskv.kv.machine import Machine
from paxoskv.paxos.ballot import Slot

FEATURE = "resume"
"""All members must announce this before the RESUME command enters the log, and before the time is sent to them (P35).
Once the command is in the log, a member without the feature has stopped, so members that are down need not be asked."""

TELL_S = 0.5

ELAPSED_MS_MAX = 10 * 365 * 86_400_000
"""Longer than any session or lease can last. A larger value from a clock or a peer never enters the log, whose time is
a 64-bit number that must not overflow (P35)."""


class LogTime:
    """The longest known time since the batch in the latest known slot.

    all_understand: whether all members have announced a feature. tell: sends a slot and the time since to all peers.
    """

    def __init__(
        self, machine: Machine, all_understand: Callable[[str], bool], tell: Callable[[Slot, int], None]
    ) -> None:
        self._machine = machine
        self.all_understand = all_understand
        self._tell = tell
        self._known: tuple[Slot, int] = (0, 0)

    def hear(self, slot: Slot, elapsed_ms: int) -> None:
        """Record that the log has been idle for at least this long since `slot`. Older reports are ignored."""
        self._known = max(self._known, (slot, min(elapsed_ms, ELAPSED_MS_MAX)))

    def say(self, slot: Slot, elapsed_ms: int) -> None:
        """Record the leader's own measurement, and send it to the peers. Any of them may lead next."""
        self.hear(slot, elapsed_ms)
        if self._is_understood():
            self._tell(slot, elapsed_ms)

    def first_command(self) -> bytes:
        """Return the first command of a new leader. Leases could not be renewed while there was no leader (P18)."""
        return resume(*self._known) if self._is_understood() else extend()

    def _is_understood(self) -> bool:
        return self._machine.has_resumed or self.all_understand(FEATURE)
