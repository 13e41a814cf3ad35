"""Counts the items of one queue, and finds its trouble. The state may change between steps.

The store's indexes give the counts, however many items there are. Only the runs that have outlasted their time limit
and the schedules that a worker could not read are visited.
"""

import time
from bisect import bisect_left
from collections.abc import Callable, Iterator
from itertools import islice

from paxoskv.internal.time_budget import Steps
from paxoskv.kv.key_records import CREATED, MODIFIED, header, value_head
from paxoskv.kv.operations import NUMBER_MAX
from paxoskv.kv.queues.records import RECORD_BYTES_MAX, Record, decode
from paxoskv.kv.queues.unread import Unread
from paxoskv.kv.recipe_keys import queue_reports
from paxoskv.kv.recipe_keys.queue_keys import DIRECTORY, FREE_KINDS, MARK, QueueLayout, end_of
from paxoskv.kv.recipe_keys.queue_reports import QueueReport
from paxoskv.kv.state_machine import Machine
from paxoskv.node.keys.revision_times import Timekeeper

_CHUNK = 100
"""The items that are visited in one step."""
_KEYS_PER_VISIT = 3


def queue_names(machine: Machine, prefix: bytes, start: bytes) -> Iterator[bytes]:
    """Yield the names of the queues with a prefix, from the key `start` on. The store's index has them."""
    at = max(prefix, start)
    while (key := next(machine.store.recipes.queue_marks.irange(at), None)) and key.startswith(prefix):
        at = key + b"\0"
        yield key.removesuffix(MARK)


class Inspection:
    """One look at a queue. spend: is told how many keys each step has read.

    visits: how many items it has visited. waited_s: the least age that its oldest ready item can have.
    """

    def __init__(
        self, machine: Machine, timekeeper: Timekeeper, name: bytes, spend: Callable[[int], None] = lambda _: None
    ) -> None:
        self.visits = 0
        self.waited_s = 0.0
        self._machine = machine
        self._timekeeper = timekeeper
        self._spend = spend
        self._keys = QueueLayout(name + DIRECTORY)
        self._found = QueueReport(name, 0, 0, 0, 0, 0, None, is_overdue=False)
        self._now_s = time.time()

    def report(self) -> Steps[QueueReport]:
        """Return what the queue holds. While it is paused, only its parked items and its hung runs need anybody."""
        keys, found = self._keys, self._found
        found.is_paused, found.has_worker = (self._value(key) is not None for key in (keys.paused, keys.worker))
        yield from self._visit(self._overrun_items, keys.items, self._count_hung)
        if not found.is_paused:
            yield from self._visit(self._stored_keys, keys.all_unread, self._count_unread)
        self._now_s = time.time()
        self._count_started()
        self._count_ready()
        if not found.is_paused and self._timekeeper.queue_moves.stands_still(
            self._machine.store, keys.base, self._now_s
        ):
            self._count_overdue()
        return found

    def _visit(
        self, between: Callable[[bytes, bytes], Iterator[bytes]], folder: bytes, count: Callable[[bytes, bytes], None]
    ) -> Steps[None]:
        """Call `count` with the rest of the name and the record of each key that `between` finds in a folder."""
        at = folder
        while chunk := list(islice(between(at, end_of(folder)), _CHUNK)):
            for key in chunk:
                if packed := self._machine.store.packed(key):
                    count(key.removeprefix(folder), packed)
            self.visits, at = self.visits + len(chunk), chunk[-1] + b"\0"
            self._spend(_KEYS_PER_VISIT * len(chunk))
            if len(chunk) == _CHUNK:
                yield

    def _stored_keys(self, start: bytes, end: bytes) -> Iterator[bytes]:
        return self._machine.store.stored_keys(start, end)  # The store may have been replaced since the last step.

    def _overrun_items(self, start: bytes, end: bytes) -> Iterator[bytes]:
        return self._machine.store.recipes.free_items.setbacks().overrun.between(start, end)

    def _count_hung(self, number: bytes, _item: bytes) -> None:
        if claim := self._machine.store.packed(self._keys.claims + number):
            self._found.hung += self._is_old(header(claim)[MODIFIED])

    def _count_started(self) -> None:
        keys, found, store = self._keys, self._found, self._machine.store
        free, items = store.recipes.free_items, (keys.items, end_of(keys.items))
        setbacks = free.setbacks()
        not_free = store.stored_count(*items) - sum(free.count(kind, *items) for kind in FREE_KINDS)
        found.retrying = setbacks.delayed.count(*items)
        # Writes by hand can raise either count: with a claim that has no item, or with an item that has no number.
        found.claimed = min(not_free, store.stored_count(keys.claims, end_of(keys.claims))) - found.retrying
        if not found.is_paused:
            found.failing = setbacks.failing.count(*items)
            found.returning = setbacks.returned_by(keys.base, (self._now_s - queue_reports.RETURNING_S) * 1000)

    def _count_unread(self, name: bytes, packed: bytes) -> None:
        record = decode(self._value(self._keys.record(name)), Record)
        if Unread.of(value_head(packed, RECORD_BYTES_MAX), record) is not None:
            self._found.unreadable += self._is_old(header(packed)[CREATED])

    def _count_ready(self) -> None:
        keys, found, store, now_s = self._keys, self._found, self._machine.store, self._now_s
        waiting, items, found.parked = (
            store.stored_count(folder, end_of(folder)) for folder in (keys.all_waiting, keys.items, keys.all_parked)
        )
        due = self._due_by(now_s)
        found.waiting, found.ready = waiting - due, items - found.claimed - found.retrying + due
        heads = (store.recipes.free_items.first(kind, keys.items, keys.items) for kind in FREE_KINDS)
        ages_s = [self._due_for_s()] if due else []
        if (first := min(filter(None, heads), default=None)) is not None:
            self.waited_s = self._age_s(created := self._created(first))
            ages_s += [self.waited_s] * (self._timekeeper.times.of(created, now_s) is not None)
        found.oldest_ready_s = max(ages_s, default=None)
        self.waited_s = max([self.waited_s, *ages_s])

    def _count_overdue(self) -> None:
        found, due = self._found, self._due_by(self._now_s - queue_reports.OVERDUE_S)
        found.overdue = sum(map(self._count_old, FREE_KINDS))
        if due and self._due_for_s() >= queue_reports.OVERDUE_S:
            found.overdue += due
        found.is_overdue = bool(found.overdue)

    def _count_old(self, kind: int) -> int:
        """Items are put in the order of their numbers, so a search finds the end of those that have waited for long."""
        keys, free = self._keys, self._machine.store.recipes.free_items

        def is_after_them(number: int) -> bool:
            item = free.first(kind, keys.item(number), keys.items)
            return item is None or not self._is_old(self._created(item))

        if free.first(kind, keys.items, keys.items) is None:
            return 0
        return free.count(kind, keys.items, keys.item(bisect_left(range(NUMBER_MAX), True, key=is_after_them)))

    def _due_by(self, time_s: float) -> int:
        keys = self._keys
        return self._machine.store.stored_count(keys.all_waiting, keys.waiting(int(time_s * 1000) + 1, b""))

    def _due_for_s(self) -> float:
        """Return for how long the first waiting key has been due. One with a past time is due only since its put."""
        keys = self._keys
        first = next(self._machine.store.stored_keys(keys.all_waiting, end_of(keys.all_waiting)))
        return max(min(self._now_s - keys.split_waiting(first)[0] / 1000, self._age_s(self._created(first))), 0.0)

    def _is_old(self, revision: int) -> bool:
        return self._age_s(revision) >= queue_reports.OVERDUE_S

    def _age_s(self, revision: int) -> float:
        return self._now_s - self._timekeeper.times.latest(revision, self._now_s)

    def _created(self, key: bytes) -> int:
        packed = self._machine.store.stored(key)
        assert packed is not None, f"{key!r} was just listed"
        return int(header(packed)[CREATED])

    def _value(self, key: bytes) -> bytes | None:
        packed = self._machine.store.packed(key)
        return None if packed is None else value_head(packed, RECORD_BYTES_MAX)
