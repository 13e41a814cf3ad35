"""The keys of a queue, all below `NAME/.queue/`. Clients write them, and nodes recognize them.

    claims/N             item N is being processed under this lease, or awaits a retry until this TTL ends
    items/N              the value of item N
    keys/KEY             the record of a key: its value, its schedule, and the number of its latest item
    last                 the last number that was drawn. Every kind of put creates it, so it marks a queue
    losers               how many consumers have lost the race for an item since one has won
    losers.attempts/N    how often item N was claimed
    origins/N            the key and the due time of item N, also while it is parked
    parked/N/ATTEMPTS    the value of an item that has used up its attempts
    reasons/N            the last error of a parked item
    waiting/MS/KEY       empty: look at this key's record at that time, in milliseconds since 1970

Consumers of all releases share these keys. They take every key from `claims/` to `items/` for one of those two, and
every key below `parked/` for a parked item, so no other key may sort there.
"""

from __future__ import annotations

from typing import Final

DIRECTORY: Final = b"/.queue/"
MARK: Final = DIRECTORY + b"last"

_NUMBER_DIGITS = 16
_TIME_DIGITS = 15
"""Enough for the milliseconds of the year 9999, which is the last that a `datetime` has."""


class QueueLayout:
    """Names the keys of one queue. base: `NAME/.queue/`."""

    def __init__(self, base: bytes) -> None:
        self.base = base
        self.claims = base + b"claims/"
        self.items = base + b"items/"
        self.records = base + b"keys/"
        self.last = base + b"last"
        self.losers = base + b"losers"
        self.counters = self.losers + b".attempts/"  # stored counters begin like this
        self.origins = base + b"origins/"
        self.all_parked = base + b"parked/"
        self.reasons = base + b"reasons/"
        self.all_waiting = base + b"waiting/"

    def item(self, number: int) -> bytes:
        """Return the key of an item."""
        return self.items + digits(number)

    def claim(self, number: int) -> bytes:
        """Return the key that marks an item as claimed."""
        return self.claims + digits(number)

    def attempts(self, number: int) -> bytes:
        """Return the key that counts the claims of an item."""
        return self.counters + digits(number)

    def origin(self, number: int) -> bytes:
        """Return the key that says which key and time an item was made for."""
        return self.origins + digits(number)

    def parked(self, number: int) -> bytes:
        """Return the start of the key of a parked item. Its number of attempts follows."""
        return self.all_parked + digits(number) + b"/"

    def reason(self, number: int) -> bytes:
        """Return the key with the last error of a parked item."""
        return self.reasons + digits(number)

    def record(self, key: bytes) -> bytes:
        """Return the key of the record of a program's key."""
        return self.records + key

    def waiting(self, time_ms: int, key: bytes) -> bytes:
        """Return the key that makes workers look at a record at some time."""
        return b"%b%0*d/%b" % (self.all_waiting, _TIME_DIGITS, time_ms, key)

    def number_of(self, key: bytes) -> int | None:
        """Return the number in the key of an item or a claim. A key that no queue has written gives None."""
        directory, number = key[:-_NUMBER_DIGITS], key[-_NUMBER_DIGITS:]
        is_ours = directory in (self.items, self.claims) and not number.strip(b"0123456789abcdef")
        return int(number, 16) if is_ours else None

    def split_waiting(self, waiting: bytes) -> tuple[int, bytes]:
        """Return the time and the program's key in a waiting key. One that no queue has written gives 0 and b""."""
        time_ms, _, key = waiting.removeprefix(self.all_waiting).partition(b"/")
        return (int(time_ms), key) if len(time_ms) == _TIME_DIGITS and time_ms.isdigit() else (0, b"")


def is_mark(key: bytes) -> bool:
    """Whether a key is the `last` of a queue, and not a record or a waiting key whose own name ends like that."""
    return key.endswith(MARK) and 0 < key.find(DIRECTORY) == len(key) - len(MARK)


def digits(number: int) -> bytes:
    """Encode a number for a key, so that keys sort in numeric order."""
    return b"%0*x" % (_NUMBER_DIGITS, number)
