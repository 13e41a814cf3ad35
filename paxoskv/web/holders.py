"""Lists leases, and the holders of locks, elections and semaphores, for the web page."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import nsmallest
from itertools import chain, islice
from typing import Any

from paxoskv.client.results import Entry
from paxoskv.kv.leases import LeaseView
from paxoskv.kv.lines import KINDS, blockers, count_holders, etcd_lock_name, interval_of, split
from paxoskv.kv.records import header, value_head
from paxoskv.kv.rights import Rights
from paxoskv.net.protocol import prefix_end
from paxoskv.scheduler import Steps
from paxoskv.web.entries import PREVIEW_BYTES, identity, name, readable, to_id, unrounded
from paxoskv.web.logins import LEASE_MS as LOGIN_LEASE_MS
from paxoskv.web.reading import State, Work

LOCKS = 50
LEASES = 100
FIRST_KEYS = 3
_CHUNK = 500
_KEYS_OF_A_PLACE = 16
"""Each waiter has its own lease. At most this many of a lease's keys are searched for the waiter's key."""
LINE_MAX = 200
"""At most this many waiters per line are examined. The holders are among the first."""
GONE_MAX = 50
"""At most this many former waiters per line are examined."""
SHOWN_MAX = 10
"""At most this many holders per line are shown."""


def leases(after: int) -> Work:
    """Return the work that lists the leases with numbers above `after`, except those of logins."""

    def work(state: State) -> Steps[dict[str, Any]]:
        view, owners = state.view, state.node.state.rights.owners
        logins = yield from _logins(state)
        found: list[LeaseView] = []
        last, more = after, True
        while more and len(found) <= LEASES:
            page, more = view.leases(last, LEASES + 1)
            found += [one for one in page if one.lease not in logins]
            last = page[-1].lease if page else last
            yield
        total, described = max(state.node.state.leases - len(logins), 0), []
        for one in found[:LEASES]:
            described.append(
                {
                    "lease": unrounded(one.lease),
                    "ttl_ms": one.ttl_ms,
                    "left_ms": one.remaining_ms,
                    "keys": one.keys,
                    "first": [{"key": name(key), **identity(key)} for key in view.some_leased(one.lease, FIRST_KEYS)],
                    "user": owners.get((Rights.LEASE, one.lease)),
                }
            )
            yield
        following = unrounded(found[LEASES - 1].lease) if len(found) > LEASES else None
        return {"leases": described, "next": following, "total": total, "mark": None}

    return work


def _logins(state: State) -> Steps[set[int]]:
    """Return the leases that stand for logins on the page."""
    found, last, more = set[int](), 0, bool(state.node.state.rights.users)
    while more:
        page, more = state.view.leases(last, _CHUNK)
        found.update(one.lease for one in page if one.ttl_ms == LOGIN_LEASE_MS and not one.keys)
        last = page[-1].lease if page else last
        yield
    return found


def locks(prefix: bytes, after: bytes, text: str) -> Work:
    """Return the work that lists the non-empty lines with a prefix, and their holders, starting at `after`.

    text: a case-insensitive filter on the names.
    """
    wanted = text.encode().lower()

    def work(state: State) -> Steps[dict[str, Any]]:
        found: set[bytes] = set()
        first: list[bytes] = []
        for lines in _all_lines(state):
            new = [line for line in lines - found if line.startswith(prefix) and wanted in split(line)[0].lower()]
            new = [line for line in new if state.readable.covers(line, prefix_end(line))]
            found.update(new)
            first = sorted([*first, *(line for line in new if line >= after)])[: LOCKS + 1]
            yield
        yield from state.view.index()
        described: list[dict[str, Any]] = []
        for line in first[:LOCKS]:
            described += _line(state, line)
            yield
        return {
            "locks": described,
            "next": to_id(first[LOCKS]) if len(first) > LOCKS else None,
            "total": len(found),
            "mark": None,
        }

    return work


def _all_lines(state: State) -> Iterator[set[bytes]]:
    """Yield the key prefixes of all lines, some at a time. A name that only etcd's clients use gets a line too."""
    ours: set[bytes] = set()
    lease = 0
    while ids := state.machine.lease_ids(lease, _CHUNK):
        lease = ids[-1]
        lines = _lines(state, ids)
        ours |= lines
        yield lines
    names = state.machine.store.names_with_leases()
    for first in range(0, len(names), _CHUNK):
        lines = set()
        for called in names[first : first + _CHUNK]:
            if not any(called + ending in ours for ending in _ENDINGS):
                for key in islice(_etcd_waiters(state, called), 1):
                    is_election = _entry(key, state.machine.store.packed(key)).value
                    lines.add(called + (b"/.election/" if is_election else b"/.lock/"))
        yield lines


def _etcd_waiters(state: State, called: bytes) -> Iterator[bytes]:
    """Yield the keys of etcd's clients that hold or await a name, if the visitor may read them."""
    if state.readable.covers(*interval_of(called)):
        yield from state.machine.etcd_waiters(called)


def _lines(state: State, leases: list[int]) -> set[bytes]:
    """Return the key prefixes of the lines that have a waiter with one of these leases."""
    held = state.machine.store.leased_by(leases)
    some: Iterable[Iterable[bytes]] = held
    if sum(map(len, held)) > _KEYS_OF_A_PLACE * len(held):
        some = [islice(keys, _KEYS_OF_A_PLACE) for keys in held]
    lines = {key[: key.rfind(b"/") + 1] for key in chain.from_iterable(some) if b"/." in key}
    return {line for line in lines if line.endswith(_ENDINGS)}


_ENDINGS = tuple(b"/.%b/" % kind for kind in KINDS)


def _line(state: State, line: bytes) -> Iterator[dict[str, Any]]:
    """Yield the description of a line, unless it is empty."""
    store, (called, kind) = state.machine.store, split(line)
    theirs = list(_etcd_waiters(state, called))
    keys = [*islice(store.keys_between(line, prefix_end(line)), LINE_MAX), *theirs]
    standing = nsmallest(LINE_MAX, (_entry(key, store.packed(key)) for key in keys), key=_arrival)
    holders = count_holders(line, [entry.key for entry in standing])
    if standing:
        gone = _gone(state, line)
        yield {
            "name": name(called),
            "kind": kind.decode(),
            **identity(called),
            "holders": [
                _holder(state, standing[:at], gone, standing[at], line) for at in range(min(holders, SHOWN_MAX))
            ],
            "holding": holders,
            "waiting": store.count(line, prefix_end(line)) + len(theirs) - holders,
        }


def _holder(
    state: State, before: list[Entry], gone: list[tuple[int, Entry]], holder: Entry, line: bytes
) -> dict[str, Any]:
    """Describe a holder. It has held the lock since its last blocker left."""
    view = state.machine.lease(holder.lease)
    ahead, since = [*before], holder.created
    for revision, entry in gone:
        if entry.created < holder.created < revision:
            ahead = sorted([*ahead, entry], key=_arrival)
            if blockers(line, [one.key for one in ahead], holder.key):
                since = revision
                break
    return {
        "key": name(holder.key),
        **identity(holder.key),
        "value": readable(holder.value, PREVIEW_BYTES),
        "since_s": state.time_s(since),
        "came_s": state.time_s(holder.created),
        "lease": unrounded(holder.lease),
        "left_ms": None if view is None else state.left_ms(view.remaining_ms),
    }


def _gone(state: State, line: bytes) -> list[tuple[int, Entry]]:
    """Return the former waiters that are still in the history, with the revisions of their exits, newest first."""
    store, (called, _), found = state.machine.store, split(line), []
    ours = islice(store.history.deleted_keys(line, prefix_end(line), descending=True), GONE_MAX)
    others = islice(store.history.deleted_keys(called + b"/1", interval_of(called)[1], descending=False), GONE_MAX)
    for key in chain(ours, others if state.readable.covers(*interval_of(called)) else ()):
        for revision, (_, _, before) in islice(store.history.changes_of(key, store.revision + 1), 1):
            entry = _entry(key, before)
            if key.startswith(line) or etcd_lock_name(key, entry.lease) == called:
                found.append((revision, entry))
    return sorted(found, reverse=True)


def _entry(key: bytes, packed: bytes | None) -> Entry:
    assert packed is not None, f"{key!r} was just found"
    _, created, modified, written, lease = header(packed)
    return Entry(key, value_head(packed, PREVIEW_BYTES + 1), created, modified, written, lease)


def _arrival(entry: Entry) -> int:
    return entry.created
