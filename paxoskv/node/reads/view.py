"""The applied state as one caller may read it. Every read of every port goes through a `View`.

A view checks the permissions, finds a revision that has left the history, and counts what it has looked at. It never
waits: a method answers at once, or returns `Steps`. `paxoskv.node.reads.executor` decides when those run.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import NamedTuple, Protocol

from paxoskv.internal.memory_budget import SMALL_BYTES, MemoryBudget
from paxoskv.internal.time_budget import Steps
from paxoskv.kv.apply.execution import holds, holds_for
from paxoskv.kv.command_schema import Origin
from paxoskv.kv.history.recent_changes import Compacted
from paxoskv.kv.history.watch_skippable_revisions import STEP_KEYS_MAX, GapSearch
from paxoskv.kv.key_records import DEADLINE, Record, is_deadline, lend
from paxoskv.kv.operations import Compare
from paxoskv.kv.permissions import READ, WRITE, Interval, Need, Permissions
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.state.leases import LeaseView
from paxoskv.kv.state.range_queries import (
    PAGE_BYTES_MAX,
    PAGE_KEYS_MAX,
    Page,
    Query,
    Selection,
    Totals,
    contains,
    select,
)
from paxoskv.kv.state.wait_queue_index import WaitQueueIndex
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.node.keys.revision_times import Timekeeper
from paxoskv.node.replication.staleness import Freshness
from paxoskv.node.request_types import Caller, Refusal

KEY_BYTES = PAGE_BYTES_MAX // PAGE_KEYS_MAX
"""Sending this many bytes costs about as much as scanning one key."""
PAST_KEYS = 8
"""Reading one key at a past revision costs about as much as scanning this many current ones."""
LEASES_MAX = 1_000
"""The most leases in a page."""
_LISTS_MAX = 64
"""So many paged lists at a time cost no more than their pages. Each page of any other looks at all remaining keys."""


class Expiring(Refusal):
    """Many keys have expired and are not yet removed, so a read would have to visit them (P42)."""

    def __init__(self) -> None:
        super().__init__(protocol.OVERLOADED, "many keys have expired at once, and are being removed: try again")


class NoRoom(Exception):
    """The node has no memory for an answer of this size just now. The read has to be repeated when it has (H5)."""

    def __init__(self, size_bytes: int) -> None:
        self.size_bytes = size_bytes


class Unchanged(NamedTuple):
    """The keys of an interval were the same at a forgotten revision and at a later one."""

    interval: Interval
    revision: int
    later: int


class Denial(Protocol):
    """Writes the audit log for a read that is denied, and returns its refusal."""

    def __call__(self, caller: Caller, need: Need | None, *, lease: int = 0) -> Refusal:
        """need, lease: what the caller may not use. Without them, the read is for administrators."""


@dataclass(slots=True)
class Source:
    """What all views of a node share."""

    machine: Machine
    freshness: Freshness
    timekeeper: Timekeeper
    backlog: MemoryBudget
    denial: Denial
    totals: Totals = field(default_factory=lambda: deque(maxlen=_LISTS_MAX))
    line_orders: WaitQueueIndex = field(default_factory=WaitQueueIndex)
    unchanged: deque[Unchanged] = field(default_factory=lambda: deque(maxlen=_LISTS_MAX))


class View:
    """One read of one caller. Its methods raise Refusal, and those that take a revision Compacted or FutureRevision."""

    __slots__ = ("_held", "_moved", "caller", "looked_at", "machine", "source")

    def __init__(self, source: Source, caller: Caller) -> None:
        self.source = source
        self.machine = source.machine  # for the node's own modules; a port does not touch it
        self.caller = caller
        self.looked_at = 0  # the work that has not been spent from the time budget yet, in keys
        self._moved = 0  # the revision that `prepare` has found in place of a forgotten one
        self._held: list[tuple[list[int], int]] = []

    # Permissions, as they are at the moment of the answer

    def may_read(self, start: bytes, end: bytes) -> bool:
        """Return whether the caller may read all keys of an interval."""
        rights = self.machine.rights
        return not rights.is_enforced or rights.allows(self.caller.user_in(rights), READ, start, end)

    def check(self, start: bytes, end: bytes) -> None:
        """Raise Refusal unless the caller may read all keys of an interval."""
        if self.machine.rights.is_enforced and not self.may_read(start, end):
            raise self.source.denial(self.caller, (READ, start, end))

    def check_read_and_write(self, start: bytes, end: bytes) -> None:
        """Raise Refusal unless the caller may both read and write all keys of an interval."""
        rights = self.machine.rights
        if not rights.allows(self.caller.user_in(rights), WRITE, start, end):
            raise self.source.denial(self.caller, (WRITE, start, end))
        self.check(start, end)

    def check_admin(self) -> None:
        """Raise Refusal unless the caller may do everything."""
        rights = self.machine.rights
        if rights.is_enforced and not rights.is_admin(self.caller.user_in(rights)):
            raise self.source.denial(self.caller, None)

    def check_room(self, size_bytes: int) -> None:
        """Raise NoRoom unless an answer of this size may be built now."""
        if size_bytes > SMALL_BYTES and not self.source.backlog.has_room(size_bytes):
            raise NoRoom(size_bytes)

    # The past

    def hold(self, revision: int) -> None:
        """Keep a revision readable until `release`, as far as the quota has room."""
        holds = self.machine.store.history.holds  # the node may have replaced its state by the time of the release
        holds.append(revision)
        self._held.append((holds, revision))

    def release(self) -> None:
        """Let the history forget the revisions that this view has held."""
        while self._held:
            holds, revision = self._held.pop()
            holds.remove(revision)

    def prepare(self, start: bytes, end: bytes, revision: int) -> Steps[None]:
        """Make the next read of an interval at a past revision quick. That has to follow in the same step."""
        self.check(start, end)
        history, self._moved = self.machine.store.history, 0
        if history.client_compaction <= revision < history.dropped_revision:
            revision = self._moved = yield from self._unchanged_until(start, end, revision)
        if revision < self.machine.revision:
            yield from self.index(revision)

    def index(self, revision: int = 0) -> Steps[None]:
        """Index the history after a revision, or all that remains of it. A read would do that in one long step."""
        while self.machine.prepare_past(max(revision, self.machine.store.history.dropped_revision)):
            self.looked_at += PAGE_KEYS_MAX
            yield

    def _unchanged_until(self, start: bytes, end: bytes, revision: int) -> Steps[int]:
        """Return a readable revision at which the keys of an interval are still as they were at a forgotten one.

        A paged list then goes on at a node that has just restarted, and has only a short history.
        """
        later = self._known_unchanged(start, end, revision)
        if later is None:
            gap = GapSearch(self.machine, start, end)
            while not gap.is_done and gap.after <= revision:
                self.looked_at += STEP_KEYS_MAX if gap.step() else PAGE_KEYS_MAX
                yield
            if not gap.after <= revision <= gap.last:  # a state with a longer history may have been loaded meanwhile
                raise Compacted(revision, self.machine.compacted_revision)
            later = gap.last
            if self.machine.store.stored_count(start, end) > STEP_KEYS_MAX:
                self.source.unchanged.appendleft(Unchanged((start, end), revision, later))
        if self.machine.store.history.cutoff_at(later):  # an overdue key has expired without an event
            raise Compacted(revision, self.machine.compacted_revision)
        return later

    def _known_unchanged(self, start: bytes, end: bytes, revision: int) -> int | None:
        """Return the revision that an earlier page of the same list was read at, if it can still be read."""
        for known in self.source.unchanged:
            is_same = known.revision == revision and contains(known.interval, start, end)
            if is_same and known.later >= self.machine.compacted_revision:
                return known.later
        return None

    # Keys

    def record_at(self, key: bytes, revision: int) -> Steps[Record | None]:
        """Return the record that a key had at a revision. A large value is lent, not copied."""
        yield from self.prepare(key, key + b"\0", revision)
        self.check(key, key + b"\0")
        store, revision = self.machine.store, self._moved or revision
        store.history.check(revision, store.revision)
        self.looked_at += PAST_KEYS
        if (packed := store.packed_at(key, revision)) is None:
            return None
        return lend(packed)

    def keys_of(self, query: Query) -> int:
        """Return about how many keys a query looks at. It is an estimate for the node, and needs no permission."""
        store = self.machine.store
        keys = store.stored_count(query.start, query.end)
        return keys if query.scans_all or store.cutoff else min(keys, query.limit or keys)

    def is_expiring(self, start: bytes, end: bytes) -> bool:
        """Return whether a read of an interval should wait until expired keys have been removed."""
        return self.machine.store.has_many_overdue(start, end)

    def page(self, query: Query, line: bytes = b"", only_blockers: bool = False) -> Page:
        """Return the first page of a query. One of the past needs `prepare`. Raises: NoRoom.

        line: a kind of `wait_queues.KINDS`, to read only the waiters of that kind. only_blockers: see BLOCKERS.
        """
        self.check(query.start, query.end)
        store = self.machine.store
        if line:
            query = only_line(self.machine, query, line, self.source.line_orders if only_blockers else None)
        elif store.has_many_overdue(query.start, query.end):
            raise Expiring
        if self._moved:  # the client's next page has to name the revision that it knows
            page = replace(self.machine.query(replace(query, revision=self._moved)), revision=query.revision)
        else:
            page = self.machine.query(query)
        value_bytes = page.matches.value_bytes if page.has_values else 0
        if query.scans_all or query.revision or store.cutoff:  # it has skipped an unknown number of keys
            self.looked_at += PAGE_KEYS_MAX
        else:
            self.looked_at += len(query.parts) + len(page.matches.keys) + value_bytes // KEY_BYTES
        if page.count:
            self.check_room(page.matches.key_bytes + value_bytes)
        return page

    def select(self, query: Query) -> Steps[Selection]:
        """Return the whole answer to a query. Its revision is held until `release`."""
        self.check(query.start, query.end)
        if 0 < query.revision < self.machine.revision:
            self.hold(query.revision)
            yield from self.prepare(query.start, query.end, query.revision)
            query = replace(query, revision=self._moved) if self._moved else query
        self.hold(query.revision or self.machine.revision)
        steps = select(self.machine.store, query, self.source.totals)
        while (selection := next(steps)) is None:
            self.looked_at += PAGE_KEYS_MAX
            yield
        self.looked_at += min(selection.total if query.scans_all else len(selection.matches), PAGE_KEYS_MAX)
        return selection

    def all_hold(self, compares: Sequence[Compare]) -> Steps[bool]:
        """Evaluate the compares of a transaction at the present revision. Many keys are compared a page at a time."""
        store, revision = self.machine.store, self.machine.revision
        intervals = [(start, start + b"\0" if end is None else end) for _, _, start, end, _ in compares]
        for bounds in intervals:
            self.check(*bounds)
        if (keys := sum(store.stored_count(*bounds) for bounds in intervals)) <= PAGE_KEYS_MAX:
            self.looked_at += keys
            return all(holds(store, compare) for compare in compares)
        for (target, relation, _, _, operand), bounds in zip(compares, intervals, strict=True):
            found = (yield from self.select(Query(*bounds, revision=revision, is_running=True))).matches
            if not found and not holds_for(None, target, relation, operand):  # as an absent key does
                return False
            for part in found.parts(has_values=False):
                if not all(holds_for(packed, target, relation, operand) for packed in part.packed):
                    return False
                self.looked_at += len(part)
                yield
        return True

    # Leases. Those of our own clients belong to a user. Anybody may ask for those of etcd's, as in etcd.

    def lease(self, lease: int) -> LeaseView | None:
        """Return a lease with the time that it has left now, or None if it does not exist."""
        found = self.machine.lease(lease)
        return found and self._aged(found)

    def _aged(self, found: LeaseView) -> LeaseView:
        """Subtract the time since the last slot, in which log time has not advanced."""
        # A key exists until log time has passed its deadline, so its TTL must not be reported as over before that.
        key_exists = is_deadline(found.lease) and found.lease >= DEADLINE + self.machine.now_ms
        remaining_ms = max(int(key_exists), found.remaining_ms - self.source.freshness.since_applied_ms())
        return LeaseView(found.lease, found.ttl_ms, remaining_ms, found.keys)

    def own_lease(
        self, lease: int, after: bytes, limit: int, bytes_max: int
    ) -> tuple[LeaseView | None, list[bytes], bool]:
        """Return a lease of the caller, a page of its keys after a key, and whether more follow. Raises: NoRoom."""
        machine = self.machine
        user = self.caller.user_in(machine.rights)
        is_own = machine.may_use_lease(user, lease) and machine.rights.may_keep(user, machine.leased(lease))
        if not is_own and not is_deadline(lease):
            raise self.source.denial(self.caller, None, lease=lease)
        left = list(islice(machine.store.leased_from(lease, after + b"\0"), limit + 1)) if limit else []
        keys: list[bytes] = []
        size_bytes = 0
        for key in left[:limit]:
            size_bytes += len(key)
            if keys and size_bytes > bytes_max:
                break
            keys.append(key)
        self.looked_at += len(left)
        self.check_room(size_bytes)
        return self.lease(lease), keys, len(left) > len(keys)

    def leases(self, after: int, limit: int) -> tuple[list[LeaseView], bool]:
        """Return a page of the leases above a number to an administrator, and whether more follow."""
        self.check_admin()
        limit = min(limit or LEASES_MAX, LEASES_MAX)
        found = self.machine.list_leases(after, limit + 1)
        self.looked_at += PAGE_KEYS_MAX
        return list(map(self._aged, found[:limit])), len(found) > limit

    def owner(self, lease: int) -> str | None:
        """Return the user who was granted a lease to an administrator, or None if that client was not logged in."""
        self.check_admin()
        return self.machine.rights.owners.get((Permissions.LEASE, lease))

    def origin(self, lease: int) -> Origin | None:
        """Return the process that has asked for a lease to an administrator, if it is known."""
        self.check_admin()
        return self.machine.origin(lease)

    def some_leased(self, lease: int, limit: int) -> list[bytes]:
        """Return a few keys of a lease to an administrator."""
        self.check_admin()
        return list(islice(self.machine.leased(lease), limit))

    def leased(self, lease: int) -> Steps[list[bytes]]:
        """Return all keys of a lease in no particular order, to a caller who may read them."""
        keys = list(self.machine.leased(lease))
        for at in range(0, len(keys) if self.machine.rights.is_enforced else 0, PAGE_KEYS_MAX):
            for key in (page := keys[at : at + PAGE_KEYS_MAX]):
                self.check(key, key + b"\0")
            self.looked_at += len(page)
            yield
        return keys

    def lease_ids(self, after: int) -> Steps[list[int]]:
        """Return a page of the numbers of leases above one, to a caller who may read all their keys."""
        found = self.machine.lease_ids(after, PAGE_KEYS_MAX)
        self.looked_at += len(found)
        for lease in () if self.may_read(b"", b"") else found:
            yield from self.leased(lease)
        return found

    # Times

    def time_s(self, revision: int, now_s: float) -> float | None:
        """Return the Unix time of a revision, or None if this node does not know it."""
        return self.source.timekeeper.times.of(revision, now_s)


def only_line(machine: Machine, query: Query, kind: bytes, orders: WaitQueueIndex | None = None) -> Query:
    """Narrow a query of a name's interval to the line of one kind, and to etcd's waiters. orders: for BLOCKERS."""
    name = wait_queues.name_of(query.end)
    _, token = query.created
    if orders and (keys := orders.keys_for(machine.store, wait_queues.directory_of(name, kind), token)):
        return replace(query, parts=tuple((key, key + b"\0") for key in sorted([*keys, *machine.etcd_waiters(name)])))
    return replace(query, parts=wait_queues.parts_of(name, kind, machine.etcd_waiters(name)))
