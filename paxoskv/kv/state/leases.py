"""Leases, which keep their keys alive while they are renewed. They expire by log time alone (P26)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, NamedTuple

from msgspec import Struct, convert
from sortedcontainers import SortedList

from paxoskv.kv.command_schema import Origin
from paxoskv.kv.digest import MASK, of_lease
from paxoskv.kv.key_records import CREATED, DEADLINE, LEASE, header, is_deadline
from paxoskv.kv.limits import BULK_KEYS_MAX
from paxoskv.kv.quota_usage import ORIGIN_BYTES, shrink
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.state.store import Store

REMAINDER_MS_MIN = 2000
"""The minimum time that a lease has left when a leadership begins, unless its TTL is shorter."""

_ID_BITS = 64
_WALK_LEASES = 1000
_PULSE_LEASES = 256


class LeaseView(NamedTuple):
    """A lease as readers see it. remaining_ms: an upper bound, because log time may lag. keys: their number."""

    lease: int
    ttl_ms: int
    remaining_ms: int
    keys: int


class _Lease(Struct, frozen=True, gc=False):
    """A lease. It is immutable, so that a snapshot only has to copy references."""

    ttl_ms: int  # how long it lives after a grant or a renewal
    expires_ms: int  # the last log time at which it is alive
    is_shared: int = 0
    origin: Origin | None = None  # no reply depends on it, so it is not in the digest


@dataclass
class _Walk:
    """A walk over the leases as they were at one moment. A copy of a million would stall the node (P42)."""

    after: int = 0  # the leases up to this id have been returned
    kept: dict[int, _Lease | None] = field(default_factory=dict)  # how the others were before they changed


class Leases:
    """The live leases, and their expiry.

    granted: the last id that was assigned here. An id is reused only if a client chooses it.
    contents: the digest of all leases. on_end: called for every lease that ends.
    paused_until_ms: no lease expires up to this log time. origin_bytes: the memory of all origins.
    A lease exists until `expire` or `revoke` removes it together with its keys, whatever the time (P18, P26).
    """

    __slots__ = (
        "_by_id",
        "_due",
        "_ids",
        "_on_end",
        "_shared",
        "_store",
        "_walk",
        "contents",
        "granted",
        "origin_bytes",
        "paused_until_ms",
    )

    def __init__(self, store: Store, on_end: Callable[[int], None]) -> None:
        self.granted = 0
        self.contents = 0
        self.paused_until_ms = 0
        self.origin_bytes = 0
        self._store = store
        self._on_end = on_end
        self._by_id: dict[int, _Lease] = {}
        self._ids: SortedList = SortedList()
        self._due: SortedList = SortedList()  # for each lease, its expiry and its id in one number
        self._shared = 0
        self._walk: _Walk | None = None

    def __len__(self) -> int:
        return len(self._by_id)

    def __contains__(self, lease: object) -> bool:
        return lease in self._by_id

    # Commands

    def grant(
        self, ttl_ms: int, now_ms: int, lease_id: int = 0, is_shared: int = 0, origin: Origin | None = None
    ) -> int:
        """Return the id of a new lease. lease_id: a free one, or 0 for the next."""
        while not lease_id or lease_id in self._by_id:
            self.granted += 1
            lease_id = self.granted
        self._keep(lease_id, None)
        self._add(lease_id, _Lease(ttl_ms, now_ms + ttl_ms, is_shared, origin))
        return lease_id

    def _add(self, lease_id: int, lease: _Lease) -> None:
        self._by_id[lease_id] = lease
        self._ids.add(lease_id)
        self._due.add(lease.expires_ms << _ID_BITS | lease_id)
        self._shared += lease.is_shared
        if lease.origin is not None:
            self.origin_bytes += origin_bytes(lease.origin)
        self.contents = (self.contents + _digest(lease_id, lease)) & MASK

    def renew(self, lease_id: int, now_ms: int) -> int:
        """Renew a lease for its full TTL. Return that in ms, or 0 if there is no such lease."""
        lease = self._by_id.get(lease_id)
        if lease is None:
            return 0
        self._prolong(lease_id, lease, now_ms + lease.ttl_ms)
        return lease.ttl_ms

    def renew_all(self, now_ms: int) -> int:
        """Renew every lease; return how many there are."""
        for lease_id in self._store.paced(self._ids):
            self.renew(lease_id, now_ms)
        return len(self._by_id)

    def keep_remainders(self, now_ms: int, may_pause: bool) -> int:
        """Give every lease at least `REMAINDER_MS_MIN`, or its TTL if that is less. Return the number of leases.

        may_pause: if that concerns very many, no lease at all expires for that long, which takes no time to note (P42).
        """
        until_ms = now_ms + REMAINDER_MS_MIN
        count = self._due.bisect_left(until_ms << _ID_BITS)
        if may_pause and count > BULK_KEYS_MAX:
            self.paused_until_ms = until_ms
        else:
            for due in self._store.paced(self._due[:count]):
                lease = self._by_id[due & MASK]
                self._prolong(due & MASK, lease, now_ms + min(lease.ttl_ms, REMAINDER_MS_MIN))
        return len(self._by_id)

    def _prolong(self, lease_id: int, lease: _Lease, expires_ms: int) -> None:
        """Set the expiry of a lease. It never moves backward."""
        if expires_ms > lease.expires_ms:
            self._keep(lease_id, lease)
            self._by_id[lease_id] = renewed = _Lease(lease.ttl_ms, expires_ms, lease.is_shared, lease.origin)
            self._due.remove(lease.expires_ms << _ID_BITS | lease_id)
            self._due.add(expires_ms << _ID_BITS | lease_id)
            self.contents = (self.contents + _digest(lease_id, renewed) - _digest(lease_id, lease)) & MASK

    def revoke(self, lease_id: int) -> int | None:
        """End a lease and delete its keys at one revision; return how many, None if there is no such lease."""
        lease = self._by_id.pop(lease_id, None)
        if lease is None:
            return None
        self._keep(lease_id, lease)
        self._ids.remove(lease_id)
        self._due.remove(lease.expires_ms << _ID_BITS | lease_id)
        self._shared -= lease.is_shared
        if lease.origin is not None:
            self.origin_bytes -= origin_bytes(lease.origin)
        self.contents = (self.contents - _digest(lease_id, lease)) & MASK
        self._on_end(lease_id)
        return self._store.remove_leased(lease_id)

    # Expiry

    @property
    def next_expiry_ms(self) -> int | None:
        """Log time at which the next lease is expired, None without one."""
        return max(self._due[0] >> _ID_BITS, self.paused_until_ms) + 1 if self._by_id else None

    def are_due(self, now_ms: int) -> bool:
        """Whether any lease has run out."""
        if self.paused_until_ms >= now_ms:
            return False
        return bool(self._by_id) and self._due[0] >> _ID_BITS < now_ms

    def expire(self, now_ms: int, ended_max: int) -> None:
        """End the leases that have run out, the earliest first.

        After `ended_max` leases and keys, the rest wait for the next slot. A lease may expire late but never
        early, and a large number of keys or leases must not stall a node (P42).
        """
        ended = 0
        for _ in self._store.paced(range(ended_max), every=_PULSE_LEASES):
            if ended >= ended_max or not self.are_due(now_ms):
                break
            ended += 1 + (self.revoke(self._due[0] & MASK) or 0)

    def shrink(self) -> None:
        """Free the room that ended leases have left in the table."""
        shrink(self._by_id)

    # Snapshots

    def held(self, with_origins: bool = False) -> Iterator[tuple[Any, ...]]:
        """Yield every lease as a snapshot has it, unaffected by later changes until `end_walk`."""
        self._walk = _Walk()
        return (_row(one, lease, with_origins) for one, lease in self._walked(self._walk) if lease is not None)

    def end_walk(self) -> None:
        """Stop keeping old leases for `held`."""
        self._walk = None

    def _walked(self, walk: _Walk) -> Iterator[tuple[int, _Lease | None]]:
        while ids := self.ids_after(walk.after, _WALK_LEASES):
            walk.after = ids[-1]
            yield from [(one, walk.kept.pop(one, self._by_id[one])) for one in ids]
        walk.after = MASK
        yield from walk.kept.items()  # those that have ended meanwhile

    def _keep(self, lease_id: int, lease: _Lease | None) -> None:
        """Save a lease for the walk, because it is about to change. None: it is about to be granted."""
        if (walk := self._walk) is not None and lease_id > walk.after:
            walk.kept.setdefault(lease_id, lease)

    def take(self, held: Iterable[tuple[Any, ...]]) -> None:
        """Add leases, each as `held` yields it."""
        for lease_id, *fields in held:
            origin = [convert(one, Origin) for one in fields[3:]]
            self._add(lease_id, _Lease(*fields[:3], *origin))

    # Reads

    def is_shared(self, lease_id: int) -> bool:
        """Whether a lease exists and was granted without an owner."""
        lease = self._by_id.get(lease_id)
        return lease is not None and bool(lease.is_shared)

    def origin(self, lease_id: int) -> Origin | None:
        """Return the process that has asked for a lease, if that is known."""
        lease = self._by_id.get(lease_id)
        return None if lease is None else lease.origin

    def etcd_waiters(self, name: bytes) -> Iterator[bytes]:
        """Yield the keys with which etcd's clients hold or await a name, in no particular order.

        etcd's API grants only shared leases. A key that is named after any other lease is a program's data.
        """
        store = self._store
        return (key for key in store.named_after_lease(name) if self.is_shared(header(store.stored(key) or b"")[LEASE]))

    def short_line(self, directory: bytes) -> tuple[bytes, ...] | None:
        """Return the keys of a line, with those of etcd's clients, in order of arrival. None if it may be long."""
        store, (name, _) = self._store, wait_queues.split(directory)
        keys = list(islice(store.stored_keys(directory, wait_queues.end_of(directory)), wait_queues.AHEAD_MAX + 1))
        count = len(keys) + len(store.named_after_lease(name))
        if not count or count > wait_queues.AHEAD_MAX:
            return None if count else ()
        found = [(store.packed(key), key) for key in (*keys, *self.etcd_waiters(name))]
        return tuple([key for _, key in sorted([(header(packed)[CREATED], key) for packed, key in found if packed])])

    def next_key(self, lease_id: int, start: bytes) -> bytes | None:
        """Return the first key of a lease from `start` on, None if there is none."""
        return next(self._store.leased_from(lease_id, start), None)

    def view(self, lease_id: int, now_ms: int) -> LeaseView | None:
        """Return a view of a lease, or None if it does not exist. A deadline counts as a lease with one key."""
        if is_deadline(lease_id):
            return LeaseView(lease_id, 0, max(0, lease_id - DEADLINE - now_ms), 1)
        lease = self._by_id.get(lease_id)
        if lease is None:
            return None
        remaining_ms = max(0, lease.expires_ms - now_ms, min(lease.ttl_ms, self.paused_until_ms - now_ms))
        return LeaseView(lease_id, lease.ttl_ms, remaining_ms, len(self._store.leased(lease_id)))

    def ids_after(self, after: int, limit: int) -> list[int]:
        """Return at most `limit` ids of leases above `after`, ascending."""
        return list(islice(self._ids.irange(after, inclusive=(False, True)), limit))


def origin_bytes(origin: Origin | None) -> int:
    """Return the memory that an origin adds to its lease."""
    return 0 if origin is None else ORIGIN_BYTES + len(origin.host)


def _row(lease_id: int, lease: _Lease, with_origin: bool) -> tuple[Any, ...]:
    """Return a lease without the last fields if they have their defaults."""
    row = lease_id, lease.ttl_ms, lease.expires_ms
    if with_origin and lease.origin is not None:
        return *row, lease.is_shared, lease.origin
    return (*row, 1) if lease.is_shared else row


def _digest(lease_id: int, lease: _Lease) -> int:
    return of_lease(lease_id, lease.ttl_ms, lease.expires_ms, lease.is_shared)
