"""The started items of all queues that a report counts, so that its cost does not grow with a backlog of retries."""

from collections.abc import Iterable, Mapping
from typing import Final

from sortedcontainers import SortedList

from paxoskv.kv.key_records import HEADER_BYTES, LEASE, header, is_deadline, value_head
from paxoskv.kv.queues.records import RECORD_BYTES_MAX, decode
from paxoskv.kv.queues.tallies import Tally, starts_in, tally_of
from paxoskv.kv.quota_usage import shrink
from paxoskv.kv.recipe_keys.queue_keys import CLAIMS, COUNTERS, NUMBER_DIGITS, TALLIES
from paxoskv.kv.recipe_keys.queue_reports import FAILURES
from paxoskv.kv.state.sorted_keys import SortedKeys

_SPAN_MS: Final = 10**15
"""Every `TimeMs` is smaller."""


def is_first_run(claim: bytes, counter: bytes | None) -> bool:
    """Whether these packed records show an item that runs for the first time, within its limit. It has no setback."""
    is_first = counter is None or counter[HEADER_BYTES : HEADER_BYTES + 2] == b"1"
    return is_first and len(claim) == HEADER_BYTES and not is_deadline(header(claim)[LEASE])


class _Returns:
    """When the work of some items first sent them back, in milliseconds since 1970.

    All queues share one sorted list, because a list for each would take more memory than the keys of a small queue.
    _offsets: where the span of each queue begins in that list. _places: for each item, that offset plus its time.
    """

    __slots__ = ("_in_order", "_next_offset", "_offsets", "_places")

    def __init__(self) -> None:
        self._in_order: SortedList = SortedList()
        self._next_offset = 0
        self._offsets: dict[bytes, int] = {}
        self._places: dict[bytes, int] = {}

    def __bool__(self) -> bool:
        return bool(self._places)

    def count(self, base: bytes, time_ms: float) -> int:
        """Return how many items of a queue have this time or an earlier one."""
        if (offset := self._offsets.get(base)) is None or time_ms < 0:
            return 0
        last = offset + int(min(time_ms, _SPAN_MS - 1))
        return int(self._in_order.bisect_right(last) - self._in_order.bisect_left(offset))

    def add(self, base: bytes, item: bytes, time_ms: int) -> None:
        """Add an item that is absent."""
        if base not in self._offsets:
            self._offsets[base] = self._next_offset
            self._next_offset += _SPAN_MS
        self._places[item] = place = self._offsets[base] + time_ms
        self._in_order.add(place)

    def discard_all(self, base: bytes, items: Iterable[bytes]) -> None:
        """Remove those of some items of a queue that are present."""
        if base in self._offsets and (present := list(filter(self._places.__contains__, items))):
            for item in present:
                self._in_order.remove(self._places.pop(item))
            if not self.count(base, _SPAN_MS):
                del self._offsets[base]
            if not self._offsets:
                self._next_offset = 0  # Smaller numbers take less memory.
            shrink(self._offsets, self._places)


class Setbacks:
    """Follows from the stored keys alone. It is only for reports, and no command depends on it.

    delayed: the keys of the items that wait for a retry. Only its lease field tells such a claim from a worker's.
    overrun: those whose worker says that their run has outlasted its time limit.
    failing: those that have failed FAILURES times.
    has_items: whether any item has a setback. While none has, an ordinary item needs no search here.
    """

    __slots__ = ("_returns", "_stored", "delayed", "failing", "has_items", "overrun")

    def __init__(self, stored: Mapping[bytes, bytes]) -> None:
        self._stored = stored
        self._returns = _Returns()
        self.delayed, self.overrun, self.failing = SortedKeys(), SortedKeys(), SortedKeys()
        self.has_items = False

    def returned_by(self, base: bytes, time_ms: float) -> int:
        """Return how many items of the queue with this directory were first sent back at this time or earlier."""
        return self._returns.count(base, time_ms)

    def discard_all(self, base: bytes, items: list[bytes]) -> None:
        """Forget some sorted items of a queue."""
        for listed in filter(None, (self.delayed, self.overrun, self.failing)):
            listed.discard_all(items)
        self._returns.discard_all(base, items)
        self._update_has_items()

    def add_all(self, base: bytes, items: Iterable[bytes]) -> None:
        """Look at some sorted, stored items of a queue that are in no list."""
        claims, counters, tallies = base + CLAIMS, base + COUNTERS, base + TALLIES
        delayed, overrun, failing = [], [], []
        for item in items:
            number = item[-NUMBER_DIGITS:]
            if (claim := self._stored.get(claims + number)) is not None:
                if is_deadline(header(claim)[LEASE]):
                    delayed.append(item)
                elif len(claim) > HEADER_BYTES:
                    overrun.append(item)
            if not (starts := starts_in(self._value(counters + number))):
                continue
            tally = tally_of(starts, decode(self._value(tallies + number), Tally))
            if starts >= FAILURES and tally.failed(starts) >= FAILURES:
                failing.append(item)
            if tally.returned:
                self._returns.add(base, item, tally.first_return_ms)
        self.delayed.add_all(delayed)
        self.overrun.add_all(overrun)
        self.failing.add_all(failing)
        self._update_has_items()

    def _update_has_items(self) -> None:
        self.has_items = any((self.delayed, self.overrun, self.failing, self._returns))

    def _value(self, key: bytes) -> bytes | None:
        packed = self._stored.get(key)
        return None if packed is None else value_head(packed, RECORD_BYTES_MAX)
