"""The keys of one queue, as the rules see them. A subclass says where they are stored."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence

from paxoskv.kv.key_records import VALUE, Record
from paxoskv.kv.queues.records import Origin, decode
from paxoskv.kv.queues.tallies import Tally, starts_in
from paxoskv.kv.recipe_keys.queue_keys import UNTRIED, QueueLayout, digits

RESTORED_REVISION_MIN = 10**15
"""A restore raises the revision to the time in microseconds, which passed this in 2001. Writes never count so far."""


class QueueKeys(QueueLayout, ABC):
    """Each read sees the earlier writes. Either all writes take effect, at one revision, or none does."""

    @abstractmethod
    def get(self, key: bytes) -> Record | None:
        """Return the record of a key. Its value may be a view of the bytes."""

    @abstractmethod
    def put(self, key: bytes, value: bytes, lease: int = 0) -> None:
        """Set a key."""

    @abstractmethod
    def put_expiring(self, key: bytes, ttl_ms: int) -> None:
        """Set a key to an empty value, with a TTL."""

    @abstractmethod
    def delete(self, key: bytes) -> None:
        """Remove a key, if it exists."""

    @abstractmethod
    def draw(self, count: int) -> int:
        """Return the first of so many consecutive numbers that the queue has never used."""

    @abstractmethod
    def first_free(self, kind: int, start: bytes) -> bytes | None:
        """Return the first item from the key `start` on that has no claim, and is of this one of FREE_KINDS."""

    @abstractmethod
    def first_waiting(self) -> bytes | None:
        """Return the first waiting key."""

    def value(self, key: bytes) -> bytes | None:
        """Return the value of a key."""
        record = self.get(key)
        return None if record is None else record[VALUE]

    def put_all(self, keys: Sequence[bytes], values: Sequence[bytes], lease: int = 0) -> None:
        """Set distinct keys, which are sorted."""
        for key, value in zip(keys, values, strict=True):
            self.put(key, value, lease)

    def delete_all(self, keys: Iterable[bytes]) -> None:
        """Remove those of some distinct keys that exist."""
        for key in keys:
            self.delete(key)

    def first_untried(self, count: int) -> list[bytes]:
        """Return the first free items that are UNTRIED, up to `count`. It may stop after the first one."""
        first = self.first_free(UNTRIED, self.items)
        return [] if first is None else [first]

    def origin_of(self, number: int) -> Origin | None:
        """Return what an item was made for, unless it is a plain one."""
        return decode(self.value(self.origin(number)), Origin)

    def starts_of(self, number: int) -> int:
        """Return how often an item was started."""
        return starts_in(self.value(self.attempts(number)))

    def stored_tally(self, number: int) -> Tally | None:
        """Return the tally of an item, if it has that key."""
        return decode(self.value(self.tally(number)), Tally)

    def delete_items(self, numbers: Iterable[int]) -> None:
        """Remove distinct items with all that belongs to them."""
        names, folders = [*map(digits, numbers)], (self.items, self.claims, self.origins, *self.past_folders)
        self.delete_all([folder + name for folder in folders for name in names])

    def park(self, number: int, value: bytes, starts: int) -> None:
        """Set an item aside. It keeps its origin and its last reason."""
        self.put(self.parked(number) + b"%d" % starts, value)
        for key in self.item, self.claim, self.attempts, self.suspect, self.tally:
            self.delete(key(number))


def next_number(last: int, revision: int) -> int:
    """Return the number that a queue draws after `last` (P90).

    A restore sets `last` back, or removes it, so a restored cluster draws no number below its revision. Neither
    revisions nor numbers grow by a million a second, so each restore starts beyond all that were drawn before.
    """
    return max(last + 1, revision if revision >= RESTORED_REVISION_MIN else 1)
