"""What the workers report. All times are those of the machine's monotonic clock, which its processes share."""

from __future__ import annotations

import msgspec

MESSAGE = "message of "
"""How `Raised.kind` begins for a logged error that carries no exception."""


class _Event(msgspec.Struct, frozen=True, tag=True, array_like=True):
    workload: str


class Done(_Event, frozen=True):
    """Work has ended without an exception. units: 0 for a step that only prepares a unit."""

    ended_s: float
    units: int = 1


class Raised(_Event, frozen=True):
    """Work has ended with an exception, or the client has logged one.

    is_documented: whether the manual tells programs to expect it in an outage.
    is_in_doubt: whether a write may have been applied without being reported.
    """

    began_s: float
    ended_s: float
    kind: str
    text: str
    is_documented: bool = False
    is_in_doubt: bool = False


class Counted(_Event, frozen=True):
    """A worker has increased a count by one. All workers together must report each number from 1 on exactly once."""

    series: str
    number: int


class Owed(_Event, frozen=True):
    """A piece of work, such as an item or a job's period, must be `Served` exactly once.

    is_observed: whether the store itself shows if it was served, so that a write in doubt is no excuse.
    """

    piece: str
    is_observed: bool = False


class Due(_Event, frozen=True):
    """A piece of work is `Owed`, unless there was an outage between these times."""

    piece: str
    began_s: float
    ended_s: float


class Served(_Event, frozen=True):
    """A worker has done a piece of work."""

    piece: str


class Held(_Event, frozen=True):
    """A worker has held some of the places of a lock or semaphore, which has `limit` of them."""

    began_s: float
    ended_s: float
    places: int
    limit: int


class Met(_Event, frozen=True):
    """A party has waited at a barrier. No party may go on before all parties of the same meeting have arrived."""

    meeting: str
    began_s: float
    ended_s: float


class Worked(_Event, frozen=True):
    """Some work on a subject, such as a part or a party's result, was complete at this time."""

    subject: str
    at_s: float


class Needed(_Event, frozen=True):
    """Somebody must have `Worked` on a subject between these times. Nothing excuses that."""

    subject: str
    began_s: float
    ended_s: float


class Running(_Event, frozen=True):
    """An instance of a service was within the block of its registration at this time."""

    instance: str
    at_s: float


class Dropped(_Event, frozen=True):
    """An observer has seen an instance leave the list. It must not be `Running` afterwards."""

    instance: str
    at_s: float


class Compared(_Event, frozen=True):
    """An observer has compared its local copy with what that must be after all workers have exited."""

    subject: str
    found: str
    expected: str


class Began(_Event, frozen=True):
    """The worker at a place has begun some work, for which it holds a lock, a claim or a place in a group."""

    place: int


class Rested(_Event, frozen=True):
    """A worker has done all that it was told to do."""


class Put(_Event, frozen=True):
    """A client of the fleet has put its key, and the cluster has acknowledged that."""

    client: int
    revision: int
    began_s: float
    ended_s: float


class Seen(_Event, frozen=True):
    """The one watch of a client's key has delivered a change."""

    client: int
    revision: int


class Kept(_Event, frozen=True):
    """A client of the fleet has ended, and both it and the cluster say that it had its lock until then."""

    client: int


_Observation = Worked | Needed | Running | Dropped | Compared
Event = Done | Raised | Counted | Owed | Due | Served | Held | Met | Began | Rested | Put | Seen | Kept | _Observation
