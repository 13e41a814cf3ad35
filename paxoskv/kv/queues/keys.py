"""The keys of one queue, as the rules see them. A subclass says where they are stored."""

from abc import ABC, abstractmethod

from paxoskv.kv.key_records import VALUE, Record
from paxoskv.kv.queues.records import Origin, decode
from paxoskv.kv.queues.tallies import Tally, starts_in
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout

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

    def origin_of(self, number: int) -> Origin | None:
        """Return what an item was made for, unless it is a plain one."""
        return decode(self.value(self.origin(number)), Origin)

    def starts_of(self, number: int) -> int:
        """Return how often an item was started."""
        return starts_in(self.value(self.attempts(number)))

    def stored_tally(self, number: int) -> Tally | None:
        """Return the tally of an item, if it has that key."""
        return decode(self.value(self.tally(number)), Tally)

    def delete_item(self, number: int) -> None:
        """Remove an item with all that belongs to it."""
        for key in self.item(number), self.claim(number), self.origin(number), *self.past(number):
            self.delete(key)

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
