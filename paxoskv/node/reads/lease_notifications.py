"""Tells a client when one of its leases loses a key, so that the holder of a lock needs no watch (P27)."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import Protocol
from weakref import WeakValueDictionary

from paxoskv.kv.key_records import CREATED, header
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.node.request_types import Caller

SEARCHED_KEYS_MAX = 16
"""At most this many keys of a lease are compared with a token (P42). A client checks a count of 0 by itself."""


def count_keys(machine: Machine, lease: int, token: int) -> int:
    """Return the number of a lease's keys that were created at the revision `token`, or with 0 of all."""
    if not token:
        return len(machine.leased(lease))
    records = machine.store.packed_of(list(islice(machine.leased(lease), SEARCHED_KEYS_MAX)))
    return sum(header(packed)[CREATED] == token for packed in records)


class LeaseSubscriber(Protocol):
    """The connection of a client."""

    caller: Caller

    def notify(self, news: bytes) -> None:
        """Send a notification. A closed connection discards it."""


class LeaseSubscribers:
    """The connection that has last asked about each lease.

    An entry ends with its notice or its connection. Only a lease with keys has one, and only one, so the quota bounds
    their memory (P33).
    """

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._of: WeakValueDictionary[int, LeaseSubscriber] = WeakValueDictionary()

    def follow(self, follower: LeaseSubscriber, leases: Iterable[int], tokens: Iterable[int]) -> list[int]:
        """Return the number of keys of each lease, and notify the follower when it next loses one."""
        machine, counts = self._machine, []
        user = follower.caller.user_in(machine.rights)
        for lease, token in zip(leases, tokens, strict=True):
            counts.append(count_keys(machine, lease, token) if machine.may_use_lease(user, lease) else 0)
            if counts[-1]:
                if (former := self._of.get(lease, follower)) is not follower:
                    # This may be a late request on a connection that the client has left. The client then asks again.
                    former.notify(protocol.encode(0, protocol.DETACHED, lease))
                self._of[lease] = follower
                machine.store.on_detached = self._on_detached  # the store may have been replaced since the last call
        return counts

    def _on_detached(self, lease: int) -> None:
        if (follower := self._of.pop(lease, None)) is not None:
            follower.notify(protocol.encode(0, protocol.DETACHED, lease))
        if not self._of:
            self._machine.store.on_detached = None  # so that this node may apply slots lazily again
