"""Finds the locks and other recipes that are held, and describes their holders. The state may change between steps."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Iterator
from heapq import nlargest, nsmallest
from itertools import chain, islice
from typing import NamedTuple

from paxoskv.internal.letter_case import folded
from paxoskv.internal.time_budget import Steps
from paxoskv.kv.key_records import CREATED, HEADER_BYTES, LEASE, header, is_deadline, value_head
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.recipe_keys.lock_holders import VALUE_BYTES, HolderOrWaiter, WaitQueueInfo
from paxoskv.kv.state.range_queries import PAGE_BYTES_MAX
from paxoskv.net.protocol import prefix_end
from paxoskv.node.reads.ls_and_history import Listing

GROUPS = (b"barrier", b"partitioner/members", b"queue/claims")
"""The directories, after `NAME/.`, in which every key with a lease holds something."""

PARTIES_MAX = 200
"""At most this many parties of a line are described."""
DATED_MAX = 10
GONE_MAX = 200
"""The turns of the first DATED_MAX holders are dated, from the GONE_MAX earlier waiters that left last."""
SCANNED_KEYS_MAX = 200_000
"""Among more keys than this, lines are found through the leases. That misses a key that a put has detached."""

_CHUNK = 500
_KEYS_OF_A_PLACE = 16
"""Each waiter has its own lease. At most this many of a lease's keys are searched for the waiter's key."""
_PARTY_KEYS = 20
"""Describing a party costs about as much as scanning this many keys."""

_DIRECTORY = re.compile(rb".+/\.(?:%b)/(?=[^/]+\Z)" % b"|".join((*wait_queues.KINDS, *GROUPS)), re.DOTALL)

Page = tuple[list[WaitQueueInfo], bytes | None]
"""Some lines, and the directory at which the next page starts."""


class _Arrival(NamedTuple):
    created: int
    key: bytes


class HolderLookup:
    """The lines that the caller of a listing may read. Its methods raise Refusal."""

    def __init__(self, listing: Listing) -> None:
        self._listing = listing
        self._view = listing.view
        self._machine = listing.view.machine
        self._now_s = time.time()

    def page(self, prefix: bytes, start: bytes, limit: int, text: bytes = b"") -> Steps[Page]:
        """Return the lines whose keys have a prefix, from the directory `start` on.

        text: the `folded` names contain it.
        """
        first: set[bytes] = set()
        for found in chain(self._ours(prefix, start), self._theirs()):
            wanted = (one for one in found if one.startswith(prefix) and text in folded(wait_queues.split(one)[0]))
            first.update(one for one in wanted if one >= start and self._may_read(one))
            if len(first) > 2 * limit:
                first = set(nsmallest(limit + 1, first))
            self._view.looked_at += _CHUNK
            yield
        return (yield from self._lines(sorted(first), limit))

    def named(self, name: bytes, start: bytes) -> Steps[Page]:
        """Return the lines of one name in the same way."""
        ours = filter(self._has_keys, (b"%b/.%b/" % (name, kind) for kind in (*wait_queues.KINDS, *GROUPS)))
        found = sorted(one for one in (*ours, *self._only_theirs(name)) if one >= start and self._may_read(one))
        return (yield from self._lines(found, len(found)))

    # Finding directories

    def _ours(self, prefix: bytes, start: bytes) -> Iterator[set[bytes]]:
        """Yield the directories of our recipes, some at a time."""
        machine = self._machine
        if machine.store.stored_count(prefix, prefix_end(prefix)) <= SCANNED_KEYS_MAX:
            for keys, _ in self._listing.names(prefix, start, _CHUNK):
                yield _directories(keys) if b"/." in b"\n".join(keys) else set()
            return
        lease = 0
        while ids := machine.lease_ids(lease, _CHUNK):
            lease = ids[-1]
            yield _directories(key for keys in machine.store.leased_by(ids) for key in islice(keys, _KEYS_OF_A_PLACE))

    def _theirs(self) -> Iterator[set[bytes]]:
        """Yield a directory for each name that only etcd's clients hold, some at a time."""
        names, chunk = self._machine.store.names_with_leases(), _CHUNK // _PARTY_KEYS
        for at in range(0, len(names), chunk):
            yield {one for name in names[at : at + chunk] for one in self._only_theirs(name)}

    def _only_theirs(self, name: bytes) -> list[bytes]:
        """Return the directory under which etcd's clients are shown, unless a line of ours shows them already."""
        key = next(self._etcd_waiters(name), None)
        if key is None or any(self._has_keys(b"%b/.%b/" % (name, kind)) for kind in wait_queues.KINDS):
            return []
        has_value = len(self._machine.store.packed(key) or b"") > HEADER_BYTES
        return [name + (b"/.election/" if has_value else b"/.lock/")]

    def _has_keys(self, directory: bytes) -> bool:
        return next(self._machine.store.stored_keys(directory, wait_queues.end_of(directory)), None) is not None

    def _may_read(self, directory: bytes) -> bool:
        return self._view.may_read(directory, wait_queues.end_of(directory))

    def _etcd_waiters(self, name: bytes) -> Iterator[bytes]:
        if self._view.may_read(*wait_queues.interval_of(name)):
            yield from self._machine.etcd_waiters(name)

    # Describing lines

    def _lines(self, directories: list[bytes], limit: int) -> Steps[Page]:
        found: list[WaitQueueInfo] = []
        size_bytes, following = 0, None
        for at, directory in enumerate(directories):
            if at == limit or size_bytes > PAGE_BYTES_MAX:
                following = directory
                break
            if (line := (yield from self._line(directory))).parties:
                found.append(line)
                size_bytes += sum(2 * len(party.key) + 3 * VALUE_BYTES for party in line.parties)
        self._view.check_room(size_bytes)
        return found, following

    def _line(self, directory: bytes) -> Steps[WaitQueueInfo]:
        name, kind = wait_queues.split(directory)
        is_group = kind in GROUPS
        first, count = yield from self._first(directory, [] if is_group else list(self._etcd_waiters(name)), is_group)
        self._view.check(directory, wait_queues.end_of(directory))
        present = [one for one in first if self._arrivals([one.key], is_group) == [one]]
        count -= len(first) - len(present)
        holders = len(present) if is_group else wait_queues.count_holders(directory, [one.key for one in present])
        parties = [self._party(one.key, at < holders) for at, one in enumerate(present)]
        self._view.looked_at += _PARTY_KEYS * (1 + len(parties))
        if holders and not is_group:
            yield from self._date_turns(directory, present[: min(holders, DATED_MAX)], parties)
        if is_group or holders == PARTIES_MAX:  # too many to tell which of the others hold
            holders = count
        yield
        return WaitQueueInfo(name, kind.partition(b"/")[0].decode(), holders, count - holders, parties)

    def _first(self, directory: bytes, theirs: list[bytes], is_group: bool) -> Steps[tuple[list[_Arrival], int]]:
        """Return the first parties of a line in order of arrival, and the number of all."""
        first = self._arrivals(theirs, is_group)
        count = len(first)
        for keys, following in self._listing.names(directory, directory, _CHUNK):
            found = self._arrivals(keys, is_group)
            first, count = nsmallest(PARTIES_MAX, first + found), count + len(found)
            self._view.looked_at += len(keys)
            if following is not None:
                yield
        return nsmallest(PARTIES_MAX, first), count

    def _arrivals(self, keys: list[bytes], needs_lease: bool) -> list[_Arrival]:
        store = self._machine.store
        headers = ((header(packed), key) for key in keys if (packed := store.packed(key)) is not None)
        return [
            _Arrival(fields[CREATED], key)
            for fields, key in headers
            if not needs_lease or (fields[LEASE] and not is_deadline(fields[LEASE]))
        ]

    def _party(self, key: bytes, is_holder: bool) -> HolderOrWaiter:
        packed = self._machine.store.packed(key)
        assert packed is not None, f"{key!r} was just found"
        _, created, modified, _, lease = header(packed)
        party = HolderOrWaiter(key, value_head(packed, VALUE_BYTES + 1), created, modified, lease, is_holder)
        party.origin, party.came_s = self._machine.origin(lease), self._view.time_s(created, self._now_s)
        if party.came_s is None and party.origin is not None:
            party.came_s = party.origin.since_ms / 1000
        party.since_s = party.came_s
        if (found := self._view.lease(lease)) is not None:
            party.left_ms = found.remaining_ms
        return party

    def _date_turns(self, directory: bytes, holders: list[_Arrival], parties: list[HolderOrWaiter]) -> Steps[None]:
        """Let each holder hold since its last blocker left, if the history still has that."""
        gone: list[tuple[int, _Arrival]] = []
        for keys in self._former_keys(directory, holders[0].created):
            gone = nlargest(GONE_MAX, chain(gone, self._exits(directory, keys, holders)))
            self._view.looked_at += _PARTY_KEYS * len(keys)
            yield
        for at, holder in enumerate(holders):
            ahead = holders[:at]
            for revision, former in gone:
                if former.created < holder.created < revision:
                    ahead = sorted([*ahead, former])
                    if wait_queues.blockers(directory, [one.key for one in ahead], holder.key):
                        parties[at].since_s = self._view.time_s(revision, self._now_s) or parties[at].came_s
                        break

    def _former_keys(self, directory: bytes, since: int) -> Iterator[list[bytes]]:
        """Yield the absent keys in and around a line that may have been deleted after a revision, some at a time."""
        name, _ = wait_queues.split(directory)
        intervals = [(directory, wait_queues.end_of(directory))]
        if self._view.may_read(*wait_queues.interval_of(name)):
            intervals.append((name + b"/1", wait_queues.interval_of(name)[1]))
        for start, end in intervals:
            rest = start
            while keys := list(islice(self._machine.store.history.with_deleted((), rest, end, since), _CHUNK)):
                self._view.looked_at += len(keys)
                yield [key for key in keys if self._machine.store.stored(key) is None]
                rest = keys[-1] + b"\0"

    def _exits(self, directory: bytes, keys: list[bytes], holders: list[_Arrival]) -> Iterator[tuple[int, _Arrival]]:
        """Yield those of these deleted keys that a holder may have waited for, with the revisions of their exits."""
        name, _ = wait_queues.split(directory)
        for key in keys:
            deletion = self._machine.store.history.deletion_of(key)
            if deletion is not None and deletion[0] > holders[0].created:
                fields = header(deletion[1])
                is_waiter = key.startswith(directory) or wait_queues.etcd_lock_name(key, fields[LEASE]) == name
                if is_waiter and fields[CREATED] < holders[-1].created:
                    yield deletion[0], _Arrival(fields[CREATED], key)


def _directories(keys: Iterable[bytes]) -> set[bytes]:
    return {found[0] for key in keys if b"/." in key and (found := _DIRECTORY.match(key))}
