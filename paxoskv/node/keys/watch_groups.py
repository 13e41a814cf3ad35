"""Groups watches by their keys and their position in the history, so that each event is encoded once per group.

A watch belongs to its connection (`Subscription`), to the watches of the same keys (`Group`), and to the watches at the
same position in the history (`Cohort`). Watches that are behind catch up in `UnsyncedWatches`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import groupby
from operator import itemgetter
from typing import Any, NamedTuple, Protocol, TypeVar

from paxoskv.kv.history import Event, KeptEvent, told
from paxoskv.kv.machine import Machine
from paxoskv.kv.records import LEASE, has_expired
from paxoskv.net import protocol
from paxoskv.node.answers import Caller, Receiver, Refusal
from paxoskv.node.keys.watch_index import WatchIndex

Position = tuple[int, int]
"""A position in the history: a revision, and the index of one of its events."""

PlacedEvent = tuple[int, int, Event]
"""An event and its position: revision, index, event."""

T = TypeVar("T")

_REVISION = itemgetter(0)
_EVENT_BYTES = 48
"""The bytes that an event takes in a frame, apart from its key and values."""

STRETCH_REVISIONS_MAX = 1_000
STRETCH_BYTES_MAX = 512 << 10
"""The most bytes of keys and values in a stretch, which is sent in one turn of the loop and in one frame. A single
event may be larger. Connections that watch the same keys share this budget, so that a turn stays short (P42)."""
STRETCH_BYTES_MIN = 4 << 10
"""The smallest share of a connection, because each frame also has a fixed cost."""


class Events:
    """The next events of some watches, by revision. All revisions up to `last` are complete with them."""

    __slots__ = ("_encodings", "changes", "has_previous", "last")

    def __init__(self, last: int, changes: list[tuple[int, list[Event]]], has_previous: bool) -> None:
        self.last = last
        self.changes = changes
        self.has_previous = has_previous  # the watches have asked for the previous records
        self._encodings: dict[object, Any] = {}

    def encoded(self, encode: Callable[[Events], T]) -> T:
        """Return `encode(self)`, which is computed once for all subscribers of one protocol."""
        if encode not in self._encodings:
            self._encodings[encode] = encode(self)
        encoding: T = self._encodings[encode]
        return encoding


class Subscriber(Receiver, Protocol):
    """A connection or a call that has watches. While it has no room, its events wait in the history."""

    caller: Caller

    def on_events(self, events: Events, watches: list[int]) -> None:
        """Take events for the watches with these numbers."""

    def on_progress(self, revision: int, age_ms: int | None) -> None:
        """All its watches have received everything up to a revision. age_ms: of the node's state."""

    def on_watch_ended(self, watch: int, refusal: Refusal) -> None:
        """The node has ended a watch, with COMPACTED or DENIED."""


class Subscription:
    """The watches of one connection.

    watches: by number. behind: how many of them have not caught up. stalled: those that wait for the connection to
    become writable. syncs: callbacks that wait until all events up to a revision are sent.
    """

    __slots__ = ("behind", "sink", "stalled", "syncs", "watches")

    def __init__(self, sink: Subscriber) -> None:
        self.sink = sink
        self.watches: dict[int, Watch] = {}
        self.behind = 0
        self.stalled: dict[Watch, None] = {}
        self.syncs: list[tuple[int, Callable[[], None]]] = []


class Watch:
    """A watch of the keys start <= key < end, on one connection.

    position: no event before it is sent to this watch. cohort, group: where it receives its events, or None while it
    waits. is_behind: whether it has yet to catch up with the state.
    """

    __slots__ = ("cohort", "end", "group", "is_behind", "number", "options", "position", "start", "subscription")

    def __init__(
        self, subscription: Subscription, number: int, start: bytes, end: bytes, options: int, position: Position
    ) -> None:
        self.subscription = subscription
        self.number = number
        self.start = start
        self.end = end
        self.options = options
        self.position = position
        self.is_behind = False
        self.cohort: Cohort | None = None
        self.group: Group | None = None

    @property
    def place(self) -> Position:
        """The position of the next event. All earlier ones were sent, or were not requested."""
        return self.position if self.cohort is None else max(self.position, self.cohort.position)

    @property
    def sink(self) -> Subscriber:
        """The connection."""
        return self.subscription.sink


class Stretch(NamedTuple):
    """A piece of the history, from the position `begin` up to but excluding `end`.

    events: those that are watched, each with the groups that watch it.
    unfinished: the events of the revision of `begin` that were sent earlier, if `end` is beyond that revision.
    """

    begin: Position
    end: Position
    events: list[tuple[PlacedEvent, list[Group]]]
    unfinished: Sequence[KeptEvent] = ()

    @property
    def last(self) -> int:
        """The last revision that is complete once this stretch is sent."""
        return self.end[0] - 1


class Group:
    """The watches of one cohort that have the same keys and options. Each connection gets one message for all of them.

    noted: their events in the stretch that is being sent.
    """

    __slots__ = ("connections", "end", "noted", "options", "start")

    def __init__(self, start: bytes, end: bytes, options: int) -> None:
        self.start = start
        self.end = end
        self.options = options
        self.connections: dict[Subscription, dict[Watch, None]] = {}
        self.noted: list[PlacedEvent] = []

    @property
    def watches(self) -> list[Watch]:
        """All watches in the group."""
        return [watch for watches in self.connections.values() for watch in watches]

    def add(self, watch: Watch) -> None:
        """Add a watch."""
        watch.group = self
        self.connections.setdefault(watch.subscription, {})[watch] = None

    def remove(self, watch: Watch) -> None:
        """Remove a watch that is in the group."""
        watch.group = None
        watches = self.connections[watch.subscription]
        del watches[watch]
        if not watches:
            del self.connections[watch.subscription]

    def note(self, told: PlacedEvent) -> None:
        """Collect an event of a watched key, unless the options filter out its kind."""
        unwanted = protocol.NO_DELETE if told[2][1] is None else protocol.NO_PUT
        if not self.options & unwanted:
            self.noted.append(told)

    def tell(self, stretch: Stretch, finishes: bool) -> list[Watch]:
        """Send the collected events, and return the watches whose connections are not writable.

        finishes: a revision ends here that may have been sent in part, so even an empty message has to be sent (P29).
        """
        noted, self.noted = self.noted, []
        fallen: list[Watch] = []
        if not noted and not finishes:
            return fallen
        by_place: dict[Position, Events | None] = {}
        for subscription, watches in self.connections.items():
            for place, here in _by_place(watches, stretch.begin).items():
                if place not in by_place:
                    by_place[place] = self._events_from(place, noted, stretch, finishes)
                if (events := by_place[place]) is None:
                    continue
                if subscription.sink.is_writable:
                    subscription.sink.on_events(events, [watch.number for watch in here])
                else:
                    fallen += here
        return fallen

    def _events_from(
        self, place: Position, noted: list[PlacedEvent], stretch: Stretch, finishes: bool
    ) -> Events | None:
        """Return the events for the watches at `place`, which is in or after the stretch, or None to send nothing."""
        if place >= stretch.end:
            return None
        own = [told for told in noted if told[:2] >= place]
        is_half_told = place[1] > 0
        return self._events(own, stretch.last) if own or finishes or is_half_told else None

    def _events(self, noted: list[PlacedEvent], last: int) -> Events:
        with_previous = self.options & protocol.PREVIOUS
        changes = [
            (revision, [event if with_previous else _without_previous(event) for _, _, event in events])
            for revision, events in groupby(noted, _REVISION)
        ]
        return Events(last, changes, bool(with_previous))


def _without_previous(event: Event) -> Event:
    """Strip the previous value from an event, keeping only whether the key expired."""
    key, record, previous = event
    if record is None and previous is not None and has_expired(previous[LEASE]):
        return key, None, (b"", *previous[1:])
    return key, record, None


def _by_place(watches: Iterable[Watch], begin: Position) -> dict[Position, list[Watch]]:
    """Group watches by the position at which they continue in a stretch that starts at `begin`."""
    places: dict[Position, list[Watch]] = {}
    for watch in watches:
        places.setdefault(max(watch.position, begin), []).append(watch)
    return places


def event_bytes(event: Event) -> int:
    """Return the approximate size of an event in a frame."""
    key, record, previous = event
    return len(key) + (len(record[0]) if record else 0) + (len(previous[0]) if previous else 0) + _EVENT_BYTES


class Cohort:
    """Watches that are at the same position in the history and advance together.

    position: every watch has received all events before it, except those before the watch's own position.
    """

    def __init__(self, position: Position) -> None:
        self.position = position
        self._index = WatchIndex(Group)
        self._crowd = 1

    def __bool__(self) -> bool:
        return bool(self._index)

    @property
    def watches(self) -> list[Watch]:
        """All watches in the cohort."""
        return [watch for group in self._index.groups() for watch in group.watches]

    def join(self, watch: Watch) -> None:
        """Add a watch whose position is not before the cohort's."""
        watch.cohort = self
        group = self._index.group(watch.start, watch.end, watch.options)
        group.add(watch)
        self._crowd = max(self._crowd, len(group.connections))

    def leave(self, watch: Watch) -> None:
        """Remove a watch, and set its position to where it has to continue."""
        group = watch.group
        assert group is not None, f"watch {watch.number} is in no cohort"
        group.remove(watch)
        watch.position = watch.place
        watch.cohort = None
        if not group.connections:
            self._index.drop(group)
        if not self._index:
            self._crowd = 1

    def overtaken(self, compacted_revision: int) -> list[Watch]:
        """Return the watches that would miss events, because the history starts after `compacted_revision`."""
        return [watch for watch in self.watches if watch.place[0] <= compacted_revision]

    def tell(self, machine: Machine, last: int) -> list[Watch]:
        """Send the next stretch of the history, at most up to the revision `last`.

        Return the watches that left because their connections are not writable. Raises: Compacted, if the history
        starts after the position.
        """
        share = max(STRETCH_BYTES_MIN, STRETCH_BYTES_MAX // self._crowd)
        stretch = cut(machine, self.position, last, min(share, STRETCH_BYTES_MAX), self._index.watching)
        fallen = [watch for group, finishes in self._note(stretch).items() for watch in group.tell(stretch, finishes)]
        for watch in fallen:
            self.leave(watch)
        self.position = stretch.end
        return fallen

    def _note(self, stretch: Stretch) -> dict[Group, bool]:
        """Give each event to the groups that watch its key. Return those groups, each with its value of `finishes`."""
        touched = dict.fromkeys(self._watching_any(stretch.unfinished), True) if stretch.unfinished else {}
        for told_now, groups in stretch.events:
            for group in groups:
                group.note(told_now)
                touched.setdefault(group, False)
        return touched

    def _watching_any(self, events: Sequence[KeptEvent]) -> Iterator[Group]:
        """Yield the groups that watch any of these sorted events. It visits the groups or the events, if fewer."""
        groups = self._index.groups()
        if len(events) < len(groups):
            for key, _, _ in events:
                yield from self._index.watching(key)
            return
        for group in groups:
            at = bisect_left(events, group.start, key=itemgetter(0))
            if at < len(events) and (not group.end or events[at][0] < group.end):
                yield group


def cut(
    machine: Machine, begin: Position, last: int, bytes_max: int, watching: Callable[[bytes], list[Group]]
) -> Stretch:
    """Return the stretch of the history from `begin`, at most up to the revision `last`.

    bytes_max: as counted by `event_bytes`. The first event may be larger. watching: returns the groups that watch a
    key.
    Records that are not watched are not read, because one command may have deleted 50 MB of them (P42). Raises:
    Compacted.
    """
    first = begin[0]
    last = min(last, machine.revision, first + STRETCH_REVISIONS_MAX - 1)
    end = (max(first, last + 1), 0)
    events: list[tuple[PlacedEvent, list[Group]]] = []
    size_bytes = 0
    for revision, index, kept in _kept_from(machine, begin, last):
        groups = watching(kept[0])
        event = told(kept) if groups else (kept[0], None, None)
        size_bytes += event_bytes(event)
        if size_bytes > bytes_max and (revision, index) > begin:
            end = (revision, index)
            break
        if groups:
            events.append(((revision, index, event), groups))
    return Stretch(begin, end, events, _unfinished(machine, begin) if end[0] > first else ())


def _kept_from(machine: Machine, begin: Position, last: int) -> Iterator[tuple[int, int, KeptEvent]]:
    """Yield the events from a position on, each with its position."""
    first, skipped = begin
    for revision, events in machine.kept_events(first, last):
        for index in range(skipped if revision == first else 0, len(events)):
            yield revision, index, events[index]


def _unfinished(machine: Machine, begin: Position) -> Sequence[KeptEvent]:
    """Return the events that precede a position within its revision."""
    revision, skipped = begin
    return next((events[:skipped] for _, events in machine.kept_events(revision, revision)), ())


class UnsyncedWatches:
    """The watches that are behind: those that start in the past, and those on connections that read slowly.

    They catch up page by page, in one pass over the history for all of them. A watch whose connection is not writable
    waits, and holds no memory but its position (P33). cohort: the watches in the current pass.
    """

    def __init__(self, machine: Machine, step_soon: Callable[[], None]) -> None:
        """step_soon: schedules a call of `tell`."""
        self._machine = machine
        self._step_soon = step_soon
        self._waiting: dict[Watch, None] = {}
        self.cohort: Cohort | None = None

    @property
    def is_idle(self) -> bool:
        """Whether there is nothing to do until a watch falls behind or a connection becomes writable."""
        return not self._waiting and self.cohort is None

    def add(self, watch: Watch) -> None:
        """Add a watch that is behind and in no cohort."""
        watch.is_behind = True
        watch.subscription.behind += 1
        self._waiting[watch] = None

    def remove(self, watch: Watch) -> None:
        """Remove a watch that has ended or caught up."""
        watch.is_behind = False
        watch.subscription.behind -= 1
        self._waiting.pop(watch, None)
        watch.subscription.stalled.pop(watch, None)
        if watch.cohort is not None:
            watch.cohort.leave(watch)

    def tell(self, level: Cohort) -> None:
        """Send one page, and move the watches that have caught up to `level`. Raises: Compacted."""
        if self.cohort is None:
            self._gather()
        cohort = self.cohort
        if not cohort:
            self.cohort = None
            return
        for watch in cohort.tell(self._machine, level.position[0] - 1):
            self._waiting[watch] = None
        if cohort.position == level.position:
            for watch in cohort.watches:
                self.remove(watch)
                level.join(watch)

    def _gather(self) -> None:
        """Start a pass with all watches on writable connections. The others wait until theirs become writable."""
        waiting, self._waiting = self._waiting, {}
        ready = [watch for watch in waiting if watch.sink.is_writable]
        if ready:
            self.cohort = cohort = Cohort((min(watch.position[0] for watch in ready), 0))
            for watch in ready:
                cohort.join(watch)
        for watch in waiting:
            if watch.cohort is None:
                self._stall(watch)

    def _stall(self, watch: Watch) -> None:
        subscription = watch.subscription
        if not subscription.stalled:
            subscription.sink.hold(partial(self._on_room, subscription))
        subscription.stalled[watch] = None

    def _on_room(self, subscription: Subscription) -> None:
        self._waiting.update(subscription.stalled)
        subscription.stalled.clear()
        self._step_soon()
