"""Serves a client's reads of keys and leases, at the current or a past revision, in the requested mode."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Any

from msgspec import ValidationError, convert

from paxoskv.kv import lines
from paxoskv.kv.history import Compacted, FutureRevision
from paxoskv.kv.leases import LeaseView
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.machine import Machine
from paxoskv.kv.operations import KEYS_ONLY
from paxoskv.kv.queries import PAGE_BYTES_MAX, PAGE_KEYS_MAX, Page, Query
from paxoskv.kv.records import DEADLINE, is_deadline, numbers_of, value_of
from paxoskv.kv.rights import READ
from paxoskv.kv.schema import RangeWith
from paxoskv.net import protocol
from paxoskv.net.checks import blob, lease_number, number
from paxoskv.net.protocol import ProtocolError
from paxoskv.net.shapes import Columns
from paxoskv.net.stream import Act
from paxoskv.node.answers import RETRY_AFTER_MS, Waiter, denial
from paxoskv.node.keys.read_gates import ReadGate, RevisionWaits, Scan, Serve, queue_scan
from paxoskv.node.replication.engine import Engine
from paxoskv.node.replication.freshness import Freshness
from paxoskv.scheduler import Budget
from paxoskv.untrusted import shown

KEY_BYTES = PAGE_BYTES_MAX // PAGE_KEYS_MAX
"""Sending this many bytes costs about as much as scanning one key."""
PAST_KEYS = 8
"""Reading one key at a past revision costs about as much as scanning this many current ones."""
LEASES_MAX = 1_000

LEASES_ARE_OFF = (
    "this cluster does not support lease reads: use linearizable or stale reads. Lease reads need a cluster created"
    " with lease_reads (--lease-reads), and clocks that stay within clock_drift_max"
)

Request = tuple[Any, ...]


class Reads:
    """Answers GET, RANGE, LEASE and LEASES from the applied state, when it is fresh enough for their mode."""

    def __init__(
        self,
        engine: Engine,
        gate: ReadGate,
        waits: RevisionWaits,
        scans: Budget,
        freshness: Freshness,
        limits: KvLimits,
    ) -> None:
        self._engine = engine
        self._gate = gate
        self._waits = waits
        self.queue_scan = partial(queue_scan, scans)
        self._freshness = freshness
        self._limits = limits

    def read(self, mode: Any, least: int, serve: Serve, waiter: Waiter) -> None:
        """Call `serve(waiter)` when the state is fresh enough for `mode`, or fail the waiter."""
        if self._engine.distrusted is not None:
            waiter.unavailable(self._engine.distrusted)
        elif mode == protocol.LINEARIZABLE:
            self._gate.submit(serve, waiter)
        elif mode == protocol.STALE:
            waiter.serve(serve)
        elif mode == protocol.LEASE_READ and self._engine.replica.grants_leases:
            self._gate.submit_leased(serve, waiter)
        elif mode == protocol.LEASE_READ:
            waiter.fail(protocol.BAD_REQUEST, LEASES_ARE_OFF, 0)
        elif mode == protocol.AT_LEAST:
            self._waits.submit(least, serve, waiter)
        else:
            waiter.fail(protocol.BAD_REQUEST, f"unknown read mode {shown(mode)}", 0)

    def header(self, revision: int | None = None) -> tuple[Any, ...]:
        """Return the first fields of every answer. revision: the one that was read, if it is not the current one."""
        machine = self._engine.machine
        at = machine.revision if revision is None else revision
        return (protocol.OK, self._engine.replica.ballot, at, machine.applied_slot)

    def age(self, mode: int) -> tuple[Any, ...]:
        """Return the last field of a stale read's answer, and nothing for other modes."""
        return (self._freshness.age_ms(),) if mode in (protocol.STALE, protocol.AT_LEAST) else ()

    # One key

    def get(self, request: Request, waiter: Waiter, _: object) -> Act | None:
        """Read one key."""
        if len(request) == 4:  # as nearly always
            (_, _, mode, key), revision, least = request, 0, 0
        else:
            mode, key, revision, least = _fields(request, 4, 6)
        if not 0 < len(blob(key)) <= self._limits.key_bytes_max:
            status = protocol.TOO_LARGE if key else protocol.BAD_REQUEST
            waiter.fail(status, f"a key has 1 to {self._limits.key_bytes_max} bytes, not {len(key)}", 0)
            return None
        if number(revision):
            serve = partial(self._serve_past, key, revision, mode, waiter.user)
            return partial(self._scan, mode, number(least), serve, waiter, revision)
        return partial(self.read, mode, number(least), partial(self.serve_get, key, mode, waiter.user), waiter)

    def may_all(self, waiter: Waiter) -> bool:
        """Whether the waiter currently has all permissions. If not, refuse its request."""
        rights = self._engine.machine.rights
        if not rights.is_enforced or rights.is_admin(waiter.user):
            return True
        waiter.deny()
        return False

    def may_copy(self, waiter: Waiter) -> bool:
        """Whether the waiter may currently copy the whole state. If not, refuse its request."""
        if self._engine.machine.rights.may_copy(waiter.user):
            return True
        waiter.deny()
        return False

    def _may_read(self, user: str | None, start: bytes, end: bytes, waiter: Waiter) -> bool:
        """Whether a user may read an interval at the moment of the answer. If not, refuse the request."""
        rights = self._engine.machine.rights
        if not rights.is_enforced or rights.allows(user, READ, start, end):
            return True
        waiter.fail(protocol.DENIED, denial(user), 0)
        return False

    def serve_get(self, key: bytes, mode: int, user: str | None, waiter: Waiter) -> None:
        """Answer a get from the state as it is now."""
        machine = self._engine.machine
        if machine.rights.is_enforced and not self._may_read(user, key, key + b"\0", waiter):
            return
        waiter.sink.answer(waiter.number, *self.header(), machine.get(key), *self.age(mode))

    def _serve_past(self, key: bytes, revision: int, mode: int, user: str | None, waiter: Waiter) -> int:
        if not self._may_read(user, key, key + b"\0", waiter):
            return 0
        try:
            record = self._engine.machine.get_at(key, revision)
        except (Compacted, FutureRevision) as error:
            fail_for_revision(error, waiter)
        else:
            waiter.sink.answer(waiter.number, *self.header(), record, *self.age(mode))
        return PAST_KEYS

    # Many keys

    def range(self, request: Request, waiter: Waiter, _: object) -> Act | None:
        """Read a page of keys, or count them."""
        mode, start, end, limit, options, revision, least, *bounds = _fields(request, 7, 13)
        if max(len(blob(start)), len(blob(end))) > self._limits.key_bytes_max + 1:
            waiter.fail(protocol.TOO_LARGE, f"a bound of a range has at most {self._limits.key_bytes_max} bytes", 0)
            return None
        order, options = divmod(number(options), 1 << protocol.ORDER_SHIFT)
        line, others = divmod(options, 1 << protocol.LINE_SHIFT)
        kind = lines.KINDS[line - 1] if 0 < line <= len(lines.KINDS) and not order and others in (0, KEYS_ONLY) else b""
        if kind and (name := lines.name_of(end)) != end and start >= lines.interval_of(name)[0]:
            options = others  # otherwise they are refused as unknown
        try:
            asked = convert((RangeWith.op, start, end, number(limit), options, order, *map(number, bounds)), RangeWith)
        except ValidationError:
            waiter.fail(protocol.BAD_REQUEST, f"unknown options {options} or order {order}: is the client newer?", 0)
            return None
        query = Query.of(asked, revision=number(revision), bytes_max=PAGE_BYTES_MAX, scan_max=PAGE_KEYS_MAX)
        serve = partial(self._serve_range, query, kind, mode, waiter.user)
        return partial(self._scan, mode, number(least), serve, waiter, query.revision)

    def _serve_range(self, query: Query, kind: bytes, mode: int, user: str | None, waiter: Waiter) -> int:
        if not self._may_read(user, query.start, query.end, waiter):
            return 0
        if kind:
            query = only_line(self._engine.machine, query, kind)
        elif self._engine.machine.store.has_many_overdue(query.start, query.end):
            waiter.fail(protocol.OVERLOADED, "many keys have expired at once, and are being removed: try again")
            return 0
        try:
            page = self._engine.machine.query(query)
        except (Compacted, FutureRevision) as error:
            fail_for_revision(error, waiter)
            return 0
        header = self.header(page.revision)
        found = _columns(page) if getattr(waiter.sink, "reads_columns", False) else page.records
        waiter.sink.answer(waiter.number, *header, found, page.count, page.resume, *self.age(mode))
        return PAGE_KEYS_MAX if self._engine.machine.store.cutoff else _looked_at(query, page)

    # Leases

    def lease(self, request: Request, waiter: Waiter, _: object) -> Act:
        """Read a lease, and some of its keys."""
        mode, lease, after, limit, least = _fields(request, 4, 7)
        found, bound, most = lease_number(lease), blob(after or b""), min(number(limit), PAGE_KEYS_MAX)
        return partial(
            self._scan, mode, number(least), partial(self._serve_lease, found, bound, most, mode, waiter.user), waiter
        )

    def _serve_lease(self, lease: int, after: bytes, limit: int, mode: int, user: str | None, waiter: Waiter) -> int:
        machine = self._engine.machine
        rights, held = machine.rights, machine.leased(lease)
        is_own = machine.may_use_lease(user, lease) and rights.may_keep(user, held)
        if not is_own and not is_deadline(lease):
            waiter.fail(protocol.DENIED, denial(user), 0)
            return 0
        view = machine.lease(lease)
        keys: list[bytes] = []
        left = sorted(key for key in held if key > after) if limit else []
        size_bytes = 0
        for key in left[:limit]:
            size_bytes += len(key)
            if keys and size_bytes > PAGE_BYTES_MAX:
                break
            keys.append(key)
        told = None if view is None else self._told(view)
        more = int(len(left) > len(keys))
        waiter.sink.answer(waiter.number, *self.header(), told, keys, more, *self.age(mode))
        return len(left)

    def leases(self, request: Request, waiter: Waiter, _: object) -> Act:
        """Read a page of leases."""
        mode, after, limit, least = _fields(request, 5, 6)
        first, most = lease_number(after), min(number(limit) or LEASES_MAX, LEASES_MAX)
        return partial(
            self._scan, mode, number(least), partial(self._serve_leases, first, most, mode, waiter.user), waiter
        )

    def _serve_leases(self, after: int, limit: int, mode: int, user: str | None, waiter: Waiter) -> int:
        rights = self._engine.machine.rights
        if rights.is_enforced and not rights.is_admin(user):
            waiter.fail(protocol.DENIED, denial(user), 0)
            return 0
        views = self._engine.machine.list_leases(after, limit + 1)
        told, more = [self._told(view) for view in views[:limit]], int(len(views) > limit)
        waiter.sink.answer(waiter.number, *self.header(), told, more, *self.age(mode))
        return PAGE_KEYS_MAX

    def _told(self, view: LeaseView) -> tuple[int, int, int, int]:
        # A key exists until log time has passed its deadline, so its TTL must not be reported as over before that.
        key_exists = is_deadline(view.lease) and view.lease >= DEADLINE + self._engine.machine.now_ms
        remaining_ms = max(int(key_exists), view.remaining_ms - self._freshness.since_applied_ms())
        return view.lease, view.ttl_ms, remaining_ms, view.keys

    def _scan(self, mode: Any, least: int, scan: Scan, waiter: Waiter, revision: int = 0) -> None:
        """Queue a scan, or a read of the past at `revision`. It waits until its mode allows it, and then for its turn.

        A lease read waits in the opposite order, because nothing may come between checking the lease and reading (P24).
        """
        if revision:
            self.queue_scan(lambda waiter: self._prepare(mode, least, scan, waiter, revision), waiter)
        elif mode == protocol.LEASE_READ:
            self.queue_scan(lambda waiter: self._scan_leased(scan, waiter), waiter)
        else:
            self.read(mode, least, lambda waiter: self.queue_scan(scan, waiter), waiter)

    def _prepare(self, mode: Any, least: int, scan: Scan, waiter: Waiter, revision: int) -> int:
        """Index one piece of the history in this turn. Continue with the read once all of it is indexed."""
        if self._engine.machine.prepare_past(revision):
            self._scan(mode, least, scan, waiter, revision)
            return PAGE_KEYS_MAX
        self._scan(mode, least, scan, waiter)
        return 0

    def _scan_leased(self, scan: Scan, waiter: Waiter) -> int:
        self.read(protocol.LEASE_READ, 0, scan, waiter)
        return PAGE_KEYS_MAX


def only_line(machine: Machine, query: Query, kind: bytes) -> Query:
    """Narrow a query of a name's interval to the line of one kind, and to etcd's waiters."""
    name = lines.name_of(query.end)
    return replace(query, parts=lines.parts_of(name, kind, machine.etcd_waiters(name)))


def fail_for_revision(error: Compacted | FutureRevision, waiter: Waiter) -> None:
    """Answer that a revision cannot be read, and name the nearest one that can."""
    if isinstance(error, Compacted):
        waiter.fail(protocol.COMPACTED, str(error), 0, error.compacted_revision)
    else:
        waiter.fail(protocol.FUTURE_REVISION, str(error), RETRY_AFTER_MS, error.current)


def _fields(request: Request, least: int, most: int) -> list[Any]:
    """Return the fields after kind and number of a request with `least` to `most` items. Omitted ones are 0."""
    if not least <= len(request) <= most:
        raise ProtocolError(f"a request of kind {request[0]} has {least} to {most} items, not {len(request)}")
    return [*request[2:], *[0] * (most - len(request))]


def _columns(page: Page) -> Columns:
    """Return the matches of a page without making a tuple or a number for any of them."""
    keys, packed = page.matches.keys, page.matches.packed
    values = list(map(value_of, packed)) if page.has_values else [b""] * len(keys)
    return Columns(keys, values, b"".join(map(numbers_of, packed)))


def _looked_at(query: Query, page: Page) -> int:
    """Estimate the cost of a page in keys. KEY_BYTES of values count as one more key.

    A filter or a past revision skips an unknown number of keys, so such a page counts as the maximum.
    """
    if query.scans_all or query.revision:
        return PAGE_KEYS_MAX
    return len(query.parts) + len(page.matches) + (page.matches.value_bytes // KEY_BYTES if page.has_values else 0)
