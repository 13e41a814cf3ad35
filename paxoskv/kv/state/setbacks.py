"""The started items of all queues that a report counts, so that its cost does not grow with a backlog of retries."""

from collections import defaultdict
from collections.abc import Iterable, Mapping

from sortedcontainers import SortedList

from paxoskv.kv.key_records import HEADER_BYTES, LEASE, header, is_deadline, value_head
from paxoskv.kv.queues.records import RECORD_BYTES_MAX, decode
from paxoskv.kv.queues.tallies import Tally, starts_in, tally_of
from paxoskv.kv.recipe_keys.queue_keys import NUMBER_DIGITS, QueueLayout
from paxoskv.kv.recipe_keys.queue_reports import FAILURES
from paxoskv.kv.state.sorted_keys import SortedKeys


def is_first_run(claim: bytes, counter: bytes | None) -> bool:
    """Whether these packed records show an item that runs for the first time, within its limit. It has no setback."""
    is_first = counter is None or counter[HEADER_BYTES : HEADER_BYTES + 2] == b"1"
    return is_first and len(claim) == HEADER_BYTES and not is_deadline(header(claim)[LEASE])


class _Returns:
    """When the work of some items of one queue first sent them back, in milliseconds since 1970."""

    __slots__ = ("by_item", "in_order")

    def __init__(self) -> None:
        self.by_item: dict[bytes, int] = {}
        self.in_order: SortedList = SortedList()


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
        self._returns: defaultdict[bytes, _Returns] = defaultdict(_Returns)
        self.delayed, self.overrun, self.failing = SortedKeys(), SortedKeys(), SortedKeys()
        self.has_items = False

    def returned_by(self, base: bytes, time_ms: float) -> int:
        """Return how many items of the queue with this directory were first sent back at this time or earlier."""
        return int(self._returns[base].in_order.bisect_right(time_ms)) if base in self._returns else 0

    def discard_all(self, base: bytes, items: list[bytes]) -> None:
        """Forget some sorted items of a queue."""
        for listed in filter(None, (self.delayed, self.overrun, self.failing)):
            listed.discard_all(items)
        if (returns := self._returns.get(base)) is not None:
            for item in filter(returns.by_item.__contains__, items):
                returns.in_order.remove(returns.by_item.pop(item))
            if not returns.by_item:
                del self._returns[base]
        self._update_has_items()

    def add_all(self, base: bytes, items: Iterable[bytes]) -> None:
        """Look at some stored items of a queue that are in no list."""
        keys = QueueLayout(base)
        for item in items:
            number = item[-NUMBER_DIGITS:]
            if (claim := self._stored.get(keys.claims + number)) is not None:
                if is_deadline(header(claim)[LEASE]):
                    self.delayed.add(item)
                elif len(claim) > HEADER_BYTES:
                    self.overrun.add(item)
            starts = starts_in(self._value(keys.counters + number))
            tally = tally_of(starts, decode(self._value(keys.tallies + number), Tally))
            if tally.failed(starts) >= FAILURES:
                self.failing.add(item)
            if tally.returned:
                self._returns[base].by_item[item] = tally.first_return_ms
                self._returns[base].in_order.add(tally.first_return_ms)
        self._update_has_items()

    def _update_has_items(self) -> None:
        self.has_items = any((self.delayed, self.overrun, self.failing, self._returns))

    def _value(self, key: bytes) -> bytes | None:
        packed = self._stored.get(key)
        return None if packed is None else value_head(packed, RECORD_BYTES_MAX)
