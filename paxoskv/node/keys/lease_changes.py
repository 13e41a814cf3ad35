"""Knows the waiting commands that a renewal must not pass: those that grant or revoke one of its leases (P73)."""

from __future__ import annotations

from collections import Counter

from paxoskv.kv.command_schema import Acquire, Command, GrantLeaseWith, KeepAlive, Release, Revoke

_CHANGES = (GrantLeaseWith, Revoke, Acquire, Release)


def changed_lease(command: Command) -> int:
    """Return the lease that a command may grant or revoke, or 0. Nobody can renew a lease before it has a number."""
    return command.lease if isinstance(command, _CHANGES) else 0


class LeaseChanges(Counter[int]):
    """How many waiting commands grant or revoke each lease."""

    def add(self, lease: int) -> None:
        """Count a command by its `changed_lease`."""
        if lease:
            self[lease] += 1

    def remove(self, lease: int) -> None:
        """Take back one `add`."""
        if self[lease] > 1:
            self[lease] -= 1
        elif lease:
            del self[lease]

    def concern(self, renewal: KeepAlive) -> bool:
        """Whether one of the commands changes a lease of this renewal."""
        return not self.keys().isdisjoint(renewal.leases)
