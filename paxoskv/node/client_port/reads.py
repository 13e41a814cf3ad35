"""Answers a client's reads of keys, leases and folders, at the current or a past revision, in the requested mode."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any, Protocol

from msgspec import ValidationError, convert

from paxoskv.kv import lines
from paxoskv.kv.history import Compacted, FutureRevision
from paxoskv.kv.leases import LeaseView
from paxoskv.kv.machine import Machine
from paxoskv.kv.operations import KEYS_ONLY
from paxoskv.kv.queries import PAGE_BYTES_MAX, PAGE_KEYS_MAX, Page, Query
from paxoskv.kv.records import DEADLINE, VALUE, is_deadline, numbers_of, value_of
from paxoskv.kv.schema import RangeWith
from paxoskv.net import protocol
from paxoskv.net.checks import blob, items, lease_number, number
from paxoskv.net.protocol import ProtocolError, prefix_end
from paxoskv.net.shapes import Columns
from paxoskv.net.stream import Act
from paxoskv.node.answers import Caller, Refusal, Sink, Waiter
from paxoskv.node.api import NodeApi, Scan, Subscriber
from paxoskv.node.browsing import Change, Child, Expiring, children, versions
from paxoskv.paxos.ballot import Ballot, Slot

KEY_BYTES = PAGE_BYTES_MAX // PAGE_KEYS_MAX
"""Sending this many bytes costs about as much as scanning one key."""
PAST_KEYS = 8
"""Reading one key at a past revision costs about as much as scanning this many current ones."""
LEASES_MAX = 1_000
SEEK_KEYS = 10
"""Finding or counting the keys of an interval costs about as much as scanning this many."""

Request = Sequence[Any]
"""`[kind, number, ...]` as it was decoded. Its handler validates the other fields, and names them."""


class Connection(Sink, Subscriber, Protocol):
    """The connection of a client."""

    reads_columns: bool
    reads_crc: bool


class ReadRequests:
    """The handlers of GET, RANGE, LEASE, LEASES, LS and HISTORY. No answer costs more than a page of a range (P42)."""

    def __init__(self, api: NodeApi) -> None:
        self._api = api
        self._machine = api.state
        self._key_bytes_max = api.config.key_bytes_max

    def header(self, revision: int | None = None) -> tuple[int, Ballot, int, Slot]:
        """Return the first fields of every answer. revision: the one that was read, if it is not the current one."""
        machine = self._machine
        at = machine.revision if revision is None else revision
        return (protocol.OK, self._api.leadership.ballot, at, machine.applied_slot)

    def age(self, mode: int) -> Sequence[int | None]:
        """Return the last field of a stale read's answer, and nothing for other modes."""
        return (self._api.freshness.age_ms(),) if mode in (protocol.STALE, protocol.AT_LEAST) else ()

    # One key

    def get(self, request: Request, waiter: Waiter, connection: Connection) -> Act | None:
        """Read one key."""
        if len(request) == 4:  # as nearly always
            (_, _, mode, key), revision, least = request, 0, 0
        else:
            mode, key, *optional = fields_of(request, 4, 6)
            revision, least = map(number, optional)
        if not 0 < len(blob(key)) <= self._key_bytes_max:
            status = protocol.TOO_LARGE if key else protocol.BAD_REQUEST
            waiter.fail(status, f"a key has 1 to {self._key_bytes_max} bytes, not {len(key)}", 0)
            return None
        if revision:
            serve = partial(self._serve_past, key, revision, mode, connection.caller)
            return partial(self._api.scan, mode, least, serve, waiter, revision)
        return partial(self._api.read, mode, least, partial(self.serve_get, key, mode, connection.caller), waiter)

    def _may_read(self, caller: Caller, start: bytes, end: bytes, waiter: Waiter) -> bool:
        """Return whether a caller may read an interval at the moment of the answer, and refuse the request if not."""
        if not (is_allowed := self._api.may_read(caller, start, end)):
            waiter.refuse(self._api.denial(caller))
        return is_allowed

    def serve_get(self, key: bytes, mode: int, caller: Caller, waiter: Waiter) -> None:
        """Answer a get from the state as it is now."""
        machine = self._machine
        if machine.rights.is_enforced and not self._may_read(caller, key, key + b"\0", waiter):
            return
        waiter.sink.answer(waiter.number, *self.header(), machine.get(key), *self.age(mode))

    def _serve_past(self, key: bytes, revision: int, mode: int, caller: Caller, waiter: Waiter) -> int:
        if not self._may_read(caller, key, key + b"\0", waiter):
            return 0
        try:
            record = self._machine.get_at(key, revision)
        except (Compacted, FutureRevision) as error:
            waiter.refuse(Refusal.of_revision(error))
        else:
            waiter.sink.answer(waiter.number, *self.header(), record, *self.age(mode))
        return PAST_KEYS

    # Many keys

    def range(self, request: Request, waiter: Waiter, connection: Connection) -> Act | None:
        """Read a page of keys, or count them."""
        mode, start, end, limit, options, revision, least, *bounds = fields_of(request, 7, 13)
        if max(len(blob(start)), len(blob(end))) > self._key_bytes_max + 1:
            waiter.fail(protocol.TOO_LARGE, f"a bound of a range has at most {self._key_bytes_max} bytes", 0)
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
        serve = partial(self._serve_range, query, kind, mode, connection.caller, connection.reads_columns)
        return partial(self._api.scan, mode, number(least), serve, waiter, query.revision)

    def _serve_range(
        self, query: Query, kind: bytes, mode: int, caller: Caller, has_columns: bool, waiter: Waiter
    ) -> int:
        if not self._may_read(caller, query.start, query.end, waiter):
            return 0
        if kind:
            query = only_line(self._machine, query, kind)
        elif self._machine.store.has_many_overdue(query.start, query.end):
            waiter.fail(protocol.OVERLOADED, "many keys have expired at once, and are being removed: try again")
            return 0
        try:
            page = self._machine.query(query)
        except (Compacted, FutureRevision) as error:
            waiter.refuse(Refusal.of_revision(error))
            return 0
        header = self.header(page.revision)
        found = _columns(page) if has_columns else page.records
        waiter.sink.answer(waiter.number, *header, found, page.count, page.resume, *self.age(mode))
        return PAGE_KEYS_MAX if self._machine.store.cutoff else _looked_at(query, page)

    # Leases

    def lease(self, request: Request, waiter: Waiter, connection: Connection) -> Act:
        """Read a lease, and some of its keys."""
        mode, lease, after, limit, least = fields_of(request, 4, 7)
        found, bound, most = lease_number(lease), blob(after or b""), min(number(limit), PAGE_KEYS_MAX)
        return partial(
            self._api.scan,
            mode,
            number(least),
            partial(self._serve_lease, found, bound, most, mode, connection.caller),
            waiter,
        )

    def _serve_lease(self, lease: int, after: bytes, limit: int, mode: int, caller: Caller, waiter: Waiter) -> int:
        machine = self._machine
        rights, user, held = machine.rights, self._api.user_of(caller), machine.leased(lease)
        is_own = machine.may_use_lease(user, lease) and rights.may_keep(user, held)
        if not is_own and not is_deadline(lease):
            waiter.refuse(self._api.denial(caller))
            return 0
        view = machine.lease(lease)
        keys: list[bytes] = []
        left = list(islice(machine.store.leased_from(lease, after + b"\0"), limit + 1)) if limit else []
        size_bytes = 0
        for key in left[:limit]:
            size_bytes += len(key)
            if keys and size_bytes > PAGE_BYTES_MAX:
                break
            keys.append(key)
        described = None if view is None else self._described(view)
        more = int(len(left) > len(keys))
        waiter.sink.answer(waiter.number, *self.header(), described, keys, more, *self.age(mode))
        return len(left)

    def leases(self, request: Request, waiter: Waiter, connection: Connection) -> Act:
        """Read a page of leases."""
        mode, after, limit, least = fields_of(request, 5, 6)
        first, most = lease_number(after), min(number(limit) or LEASES_MAX, LEASES_MAX)
        return partial(
            self._api.scan,
            mode,
            number(least),
            partial(self._serve_leases, first, most, mode, connection.caller),
            waiter,
        )

    def _serve_leases(self, after: int, limit: int, mode: int, caller: Caller, waiter: Waiter) -> int:
        if not self._api.admin.allows(caller):
            waiter.refuse(self._api.denial(caller))
            return 0
        views = self._machine.list_leases(after, limit + 1)
        described, more = [self._described(view) for view in views[:limit]], int(len(views) > limit)
        waiter.sink.answer(waiter.number, *self.header(), described, more, *self.age(mode))
        return PAGE_KEYS_MAX

    def _described(self, view: LeaseView) -> tuple[int, int, int, int]:
        # A key exists until log time has passed its deadline, so its TTL must not be reported as over before that.
        key_exists = is_deadline(view.lease) and view.lease >= DEADLINE + self._machine.now_ms
        remaining_ms = max(int(key_exists), view.remaining_ms - self._api.freshness.since_applied_ms())
        return view.lease, view.ttl_ms, remaining_ms, view.keys

    # Folders, and the history of a key

    def ls(self, request: Request, waiter: Waiter, connection: Connection) -> Act | None:
        """Read a page of the keys and folders directly below a prefix."""
        _, _, mode, prefix, start, limit = items(request, 6)
        serve = partial(self._serve_ls, blob(prefix), blob(start), number(limit), connection.caller)
        return self._admit(mode, max(len(prefix), len(start) - 1), serve, waiter)

    def history(self, request: Request, waiter: Waiter, connection: Connection) -> Act | None:
        """Read a page of the versions of a key."""
        _, _, mode, key, before, limit = items(request, 6)
        serve = partial(self._serve_history, blob(key), number(before), number(limit), connection.caller)
        return self._admit(mode, len(key), serve, waiter)

    def _admit(self, mode: Any, key_bytes: int, scan: Scan, waiter: Waiter) -> Act | None:
        if key_bytes > self._key_bytes_max:
            most = self._key_bytes_max
            waiter.fail(protocol.TOO_LARGE, f"a key or a prefix has at most {most} bytes, not {key_bytes}", 0)
            return None
        return partial(self._api.scan, self._api.without_lease(mode), 0, scan, waiter)

    def _serve_ls(self, prefix: bytes, start: bytes, limit: int, caller: Caller, waiter: Waiter) -> int:
        machine = self._machine
        try:
            readable = self._api.readable(caller, prefix, prefix_end(prefix))
        except Refusal as refusal:
            waiter.refuse(refusal)
            return 0
        found: list[Child] = []
        resume, cost, size_bytes = None, 0, 0
        try:
            for child in children(machine.store, readable, prefix, start):
                cost += SEEK_KEYS
                if child is None:
                    continue
                size_bytes += len(child.name)
                if found and (len(found) == limit or cost > PAGE_KEYS_MAX or size_bytes > PAGE_BYTES_MAX):
                    resume = child.name
                    break
                found.append(child)
        except Expiring as error:
            waiter.fail(protocol.OVERLOADED, str(error))
            return cost
        waiter.sink.answer(waiter.number, *self.header(), found, resume)
        return PAGE_KEYS_MAX if machine.store.cutoff else cost

    def _serve_history(self, key: bytes, before: int, limit: int, caller: Caller, waiter: Waiter) -> int:
        machine = self._machine
        if not self._may_read(caller, key, key + b"\0", waiter):
            return 0
        if machine.store.history.prepare(machine.compacted_revision):
            self._api.scan(protocol.STALE, 0, partial(self._serve_history, key, before, limit, caller), waiter)
            return PAGE_KEYS_MAX
        self._api.timekeeper.sample()  # so that the newest change keeps its time in later answers
        found: list[tuple[Change, int | None]] = []
        more, size_bytes, now_s = False, 0, time.time()
        for change in versions(machine.store, key, before):
            size_bytes += 0 if change.record is None else len(change.record[VALUE])
            is_full = len(found) in (limit, PAGE_KEYS_MAX // PAST_KEYS) or size_bytes > PAGE_BYTES_MAX
            if more := bool(found) and is_full:
                break
            time_s = self._api.timekeeper.times.of(change.revision, now_s)
            found.append((change, None if time_s is None else round(time_s * 1000)))
        rows = [(*change, time_ms) for change, time_ms in found]
        waiter.sink.answer(waiter.number, *self.header(), rows, more, machine.compacted_revision)
        return PAGE_KEYS_MAX


def only_line(machine: Machine, query: Query, kind: bytes) -> Query:
    """Narrow a query of a name's interval to the line of one kind, and to etcd's waiters."""
    name = lines.name_of(query.end)
    return replace(query, parts=lines.parts_of(name, kind, machine.etcd_waiters(name)))


def fields_of(request: Request, least: int, most: int) -> list[Any]:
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
