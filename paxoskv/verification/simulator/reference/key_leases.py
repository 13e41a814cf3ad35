"""The leases of the model, and how each of them ended."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import count
from typing import NamedTuple


@dataclass(slots=True)
class KeyLease:
    """An existing lease.

    expires_ms: the last log time at which it is alive. renewed_slot: the slot of its last renewal.
    led_slot: the slot in which the leader that counts its time first saw it, or extended it.
    due_slot: the slot in which its time ran out, or 0. It exists until a slot has room to end it.
    """

    ttl_ms: int
    expires_ms: int
    renewed_slot: int
    led_slot: int
    due_slot: int = 0


class Expiry(NamedTuple):
    """A lease whose time ran out, with its slots as in `KeyLease`."""

    lease: int
    ttl_ms: int
    renewed_slot: int
    led_slot: int
    due_slot: int


class KeyLeases:
    """All leases. ended: the slot in which each former lease ended. expiries: those whose time ran out."""

    def __init__(self) -> None:
        self.alive: dict[int, KeyLease] = {}
        self.ended: dict[int, int] = {}
        self.expiries: list[Expiry] = []
        self.granted: dict[int, int] = {}
        self._counted = 0
        self._lives: dict[int, list[range]] = {}

    def grant(self, ttl_ms: int, now_ms: int, slot: int, lease: int) -> int:
        """Return the number of a new lease: the chosen one, or for 0 the next free one."""
        if not lease:
            lease = self._counted = next(one for one in count(self._counted + 1) if one not in self.alive)
        self.ended.pop(lease, None)
        self.granted[lease] = slot
        self.alive[lease] = KeyLease(ttl_ms, now_ms + ttl_ms, slot, slot)
        return lease

    def renew(self, lease: int, now_ms: int, slot: int) -> int:
        """Restart a lease's time; return its time to live, 0 if there is no such lease."""
        entry = self.alive.get(lease)
        if entry is None:
            return 0
        entry.expires_ms, entry.renewed_slot = now_ms + entry.ttl_ms, slot
        entry.led_slot, entry.due_slot = slot, 0
        return entry.ttl_ms

    def keep(self, now_ms: int, slot: int) -> int:
        """Keep each lease's remaining time, but at least two seconds or its whole time; return the number of leases."""
        for entry in self.alive.values():
            least_ms = now_ms + (2000 if entry.ttl_ms > 2000 else entry.ttl_ms)
            if entry.expires_ms < least_ms:
                entry.expires_ms = least_ms
            entry.led_slot, entry.due_slot = slot, 0
        return len(self.alive)

    def overdue(self, now_ms: int, slot: int) -> list[int]:
        """Return the leases whose time is over in a slot, the earliest first."""
        over = sorted((one.expires_ms, lease) for lease, one in self.alive.items() if one.expires_ms < now_ms)
        for _, lease in over:
            self.alive[lease].due_slot = self.alive[lease].due_slot or slot
        return [lease for _, lease in over]

    def expire(self, lease: int, slot: int) -> None:
        """The time of a lease has run out."""
        entry = self.end(lease, slot)
        self.expiries.append(Expiry(lease, entry.ttl_ms, entry.renewed_slot, entry.led_slot, entry.due_slot))

    def end(self, lease: int, slot: int) -> KeyLease:
        """A lease ends."""
        self.ended[lease] = slot
        self._lives.setdefault(lease, []).append(range(self.granted[lease], slot))
        return self.alive.pop(lease)

    def was_alive(self, lease: int, slot: int) -> bool:
        """Whether a lease existed after a slot."""
        in_this_life = lease in self.alive and self.granted[lease] <= slot
        return in_this_life or any(slot in life for life in self._lives.get(lease, ()))
