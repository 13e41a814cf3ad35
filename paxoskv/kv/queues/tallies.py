"""How the starts of an item have ended: the stored form, and what follows from it.

Nothing is written when a claim expires. So each start is noted as open, and one that is still open at the next start
has expired. An item's first start is not noted, because most items have no other, and each key costs every node time.
A consumer of 0.17.0 only counts its starts. So they count as failed, except for an item's first.
"""

import re
from typing import Annotated, Final, Self

import msgspec
from msgspec import Meta
from msgspec.structs import replace

from paxoskv.kv.recipe_keys.queue_keys import TimeMs

SUSPECT_EXPIRIES: Final = 2
"""An item whose claim has expired so often may be what kills its workers. This decides what logged operations do."""

TALLY_BYTES_MAX: Final = 64

_COUNTER = re.compile(rb"[0-9]{1,18}")
_COUNT_MAX: Final = 10**18

type _Count = Annotated[int, Meta(ge=0, le=_COUNT_MAX)]


class Tally(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The value of `tallies/N`. The starts that it does not explain have failed."""

    expired: _Count = 0
    """How often the item's claim has expired."""
    stopped: _Count = 0
    """How often an orderly stop has cut its work off, or the claim of an excused start has expired."""
    returned: _Count = 0
    """How often its work has asked for another run, as with `Retry`."""
    first_return_ms: TimeMs = 0
    """When its work first asked for that, in milliseconds since 1970 on the consumer's clock."""
    is_open: bool = False
    """Its latest start has not ended. Unless a consumer holds its claim, that start has expired too."""
    is_excused: bool = False
    """Its consumer has said that the open start counts as stopped instead, if the claim expires."""
    gives_way: bool = False
    """It is parked as soon as the next time of its cron key has come."""
    earlier: _Count = 0
    """Of a parked item: how many earlier parked items of its cron key were deleted in its favor."""

    @property
    def is_suspect(self) -> bool:
        """Whether a worker runs the item beside no other suspect."""
        return self.expired >= SUSPECT_EXPIRIES

    def failed(self, starts: int) -> int:
        """Return how many of the item's starts have failed."""
        return max(starts - self.expired - self.stopped - self.returned - self.is_open, 0)

    def unclaimed(self) -> Self:
        """Return what the tally means for an item that no consumer holds."""
        if not self.is_open:
            return self
        if self.is_excused:
            return replace(self.closed(), stopped=one_more(self.stopped))
        return replace(self.closed(), expired=one_more(self.expired))

    def closed(self) -> Self:
        """Return the tally after the end of the latest start, which counts as failed unless a count is raised."""
        return replace(self, is_open=False, is_excused=False)


def one_more(count: int) -> int:
    """Add one to a count. The result can be read again, even if somebody has written the largest count by hand."""
    return min(count + 1, _COUNT_MAX)


def starts_in(counter: bytes | None) -> int:
    """Return the number in the value of `losers.attempts/N`."""
    return int(counter) if counter is not None and _COUNTER.fullmatch(counter) else 0


def tally_of(starts: int, stored: Tally | None) -> Tally:
    """Return the tally of an item that is not parked, from its number of starts and its key `tallies/N`."""
    return stored if starts and stored is not None else Tally(is_open=starts == 1)
