"""Fan-out to watches, by what they watch and how far they have been told: all is encoded once for all of them.

A watch belongs to its connection (`Subscription`), to the watches of the same keys (`Group`), and to those that stand
at the same place of the history (`Cohort`), or that have to catch up with them (`UnsyncedWatches`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import groupby
from operator import itemgetter
from typing import NamedTuple, Protocol

from paxoskv.kv.history import Event, KeptEvent, told
from paxoskv.kv.machine import Machine
from paxoskv.kv.records import LEASE, has_expired
from paxoskv.net import protocol
from paxoskv.node.answers import Sink
from paxoskv.node.watch_index import WatchIndex

Position = tuple[int, int]
"""A place in the history: a revision, and the index of one of its events."""

PlacedEvent = tuple[int, int, Event]
"""An event and its place: revision, index, event."""

_REVISION = itemgetter(0)
_EVENT_BYTES = 48
"""What an event takes in a frame beside its key and its values."""

STRETCH_REVISIONS_MAX = 1_000
STRETCH_BYTES_MAX = 512 << 10
"""Keys and values of a stretch, which is told in one turn of the loop and in one frame; one event may be larger.

Where many connections watch the same they share these bytes, so that a turn stays short (P42).
"""
STRETCH_BYTES_MIN = 4 << 10
"""For each, however many they are: a frame has its cost too."""


class Subscriber(Sink, Protocol):
    """A connection that can be told what it did not ask for."""

    def push(self, payload: bytes) -> None:
        """Send a payload that answers no request."""


class Subscription:
    """What one connection watches.

    watches: by their number. behind: how many of them are not level with the state. stalled: those of them that wait
    until the connection has room. syncs: who waits until everything up to a revision is told.
    """

    __slots__ = ("behind", "sink", "stalled", "syncs", "watches")

    def __init__(self, sink: Subscriber) -> None:
        self.sink = sink
        self.watches: dict[int, Watch] = {}
        self.behind = 0
        self.stalled: dict[Watch, None] = {}
        self.syncs: list[tuple[int, Callable[[], None]]] = []


class Watch:
    """Keys of start <= key < end, watched by one connection.

    position: nothing before it is told to it. cohort, group: those it is told the history with, None while it waits.
    is_behind: whether its place is not that of the state.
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
        """Where it has to go on: all before it is told, or was never asked for."""
        return self.position if self.cohort is None else max(self.position, self.cohort.position)

    @property
    def sink(self) -> Subscriber:
        """The connection."""
        return self.subscription.sink


class Stretch(NamedTuple):
    """A piece of the history, from the place `begin` to right before `end`.

    events: those that somebody watches, and the groups that do.
    unfinished: keys of the revision of `begin` that were told before, if `end` is beyond that revision.
    """

    begin: Position
    end: Position
    events: list[tuple[PlacedEvent, list[Group]]]
    unfinished: Sequence[bytes] = ()

    @property
    def last(self) -> int:
        """The last revision that is told whole once this is."""
        return self.end[0] - 1


class Group:
    """The watches of one cohort that watch the same, by their connections, each of which is told once for all it has.

    noted: events for them in the stretch that is being told.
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
        """All who are in it."""
        return [watch for watches in self.connections.values() for watch in watches]

    def add(self, watch: Watch) -> None:
        """Take a watch in."""
        watch.group = self
        self.connections.setdefault(watch.subscription, {})[watch] = None

    def remove(self, watch: Watch) -> None:
        """Let a watch go that is in it."""
        watch.group = None
        watches = self.connections[watch.subscription]
        del watches[watch]
        if not watches:
            del self.connections[watch.subscription]

    def note(self, told: PlacedEvent) -> None:
        """Take an event of a key that is watched, unless its kind is not wanted."""
        unwanted = protocol.NO_DELETE if told[2][1] is None else protocol.NO_PUT
        if not self.options & unwanted:
            self.noted.append(told)

    def tell(self, stretch: Stretch, finishes: bool) -> list[Watch]:
        """Tell all watches what was noted; return those that have no room for it.

        finishes: a revision ends here of which a part may have been told: even nothing more has to be said (P29).
        """
        noted, self.noted = self.noted, []
        fallen: list[Watch] = []
        if not noted and not finishes:
            return fallen
        encoded: dict[Position, bytes | None] = {}
        for subscription, watches in self.connections.items():
            for place, here in _by_place(watches, stretch.begin).items():
                if place not in encoded:
                    encoded[place] = self._encode_from(place, noted, stretch, finishes)
                part = encoded[place]
                if part is None:
                    continue
                if subscription.sink.is_writable:
                    subscription.sink.push(protocol.complete(0, part, 3, [watch.number for watch in here]))
                else:
                    fallen += here
        return fallen

    def _encode_from(self, place: Position, noted: list[PlacedEvent], stretch: Stretch, finishes: bool) -> bytes | None:
        """Return what the watches are told that stand at `place`, in the stretch or after it; None if nothing."""
        if place >= stretch.end:
            return None
        own = [told for told in noted if told[:2] >= place]
        is_half_told = place[1] > 0
        return self._encode(own, stretch.last) if own or finishes or is_half_told else None

    def _encode(self, noted: list[PlacedEvent], last: int) -> bytes:
        """Return what watches are told, without their numbers."""
        with_previous = self.options & protocol.PREVIOUS
        changes = [
            (revision, [event if with_previous else _without_previous(event) for _, _, event in events])
            for revision, events in groupby(noted, _REVISION)
        ]
        return protocol.encode_part(protocol.EVENTS, last, changes)


def _without_previous(event: Event) -> Event:
    """Return an event for watches that did not ask what was there before: they only learn whether the key expired."""
    key, record, previous = event
    if record is None and previous is not None and has_expired(previous[LEASE]):
        return key, None, (b"", *previous[1:])
    return key, record, None


def _by_place(watches: Iterable[Watch], begin: Position) -> dict[Position, list[Watch]]:
    """Sort watches by where they have to go on in a stretch that begins at `begin`."""
    places: dict[Position, list[Watch]] = {}
    for watch in watches:
        places.setdefault(max(watch.position, begin), []).append(watch)
    return places


def event_bytes(event: Event) -> int:
    """Return about how many bytes of a frame an event takes."""
    key, record, previous = event
    return len(key) + (len(record[0]) if record else 0) + (len(previous[0]) if previous else 0) + _EVENT_BYTES


class Cohort:
    """Watches that stand at one place of the history, and move on together.

    position: everything before it is told to every watch in here, except what comes before its own position."""

    def __init__(self, position: Position) -> None:
        self.position = position
        self._index = WatchIndex(Group)
        self._crowd = 1

    def __bool__(self) -> bool:
        return bool(self._index)

    @property
    def watches(self) -> list[Watch]:
        """All who are in it."""
        return [watch for group in self._index.groups() for watch in group.watches]

    def join(self, watch: Watch) -> None:
        """Take a watch whose position is not before the cohort's."""
        watch.cohort = self
        group = self._index.group(watch.start, watch.end, watch.options)
        group.add(watch)
        self._crowd = max(self._crowd, len(group.connections))

    def leave(self, watch: Watch) -> None:
        """Let a watch go, its position where it has to go on."""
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
        """Return the watches that would miss something, since the history begins after `compacted_revision`."""
        return [watch for watch in self.watches if watch.place[0] <= compacted_revision]

    def tell(self, machine: Machine, last: int) -> list[Watch]:
        """Tell the next stretch of the history, up to the revision `last` at most.

        Returns those who had no room and left. Raises: Compacted, if the history begins after the position.
        """
        share = max(STRETCH_BYTES_MIN, STRETCH_BYTES_MAX // self._crowd)
        stretch = cut(machine, self.position, last, min(share, STRETCH_BYTES_MAX), self._index.watching)
        fallen = [watch for group, finishes in self._note(stretch).items() for watch in group.tell(stretch, finishes)]
        for watch in fallen:
            self.leave(watch)
        self.position = stretch.end
        return fallen

    def _note(self, stretch: Stretch) -> dict[Group, bool]:
        """Give every event to the groups that watch its key; return the groups to be told, and whether in any case."""
        touched: dict[Group, bool] = {}
        for key in stretch.unfinished:
            touched.update(dict.fromkeys(self._index.watching(key), True))
        for told_now, groups in stretch.events:
            for group in groups:
                group.note(told_now)
                touched.setdefault(group, False)
        return touched


def cut(
    machine: Machine, begin: Position, last: int, bytes_max: int, watching: Callable[[bytes], list[Group]]
) -> Stretch:
    """Return the stretch of the history from `begin` on, at most up to the revision `last`.

    bytes_max: of what `event_bytes` counts; the first event may be larger. watching: returns who watches a key.
    Records that nobody watches are not read: one command may have deleted 50 MB of them (P42). Raises: Compacted.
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
    """Yield the events from a place on, each with its own."""
    first, skipped = begin
    for revision, events in machine.kept_events(first, last):
        for index in range(skipped if revision == first else 0, len(events)):
            yield revision, index, events[index]


def _unfinished(machine: Machine, begin: Position) -> Sequence[bytes]:
    """Return the keys of the events that its revision has before a place."""
    revision, skipped = begin
    return [event[0] for _, events in machine.kept_events(revision, revision) for event in events[:skipped]]


class UnsyncedWatches:
    """The watches that are behind: those that begin in the past, and those of connections that are slow to read.

    Brings them level with the others, page by page, one pass over the history for all who wait.

    Who has no room waits for it, and costs nothing but its place in the history (P33). cohort: those in the pass.
    """

    def __init__(self, machine: Machine, step_soon: Callable[[], None]) -> None:
        """step_soon: has `tell` called soon."""
        self._machine = machine
        self._step_soon = step_soon
        self._waiting: dict[Watch, None] = {}
        self.cohort: Cohort | None = None

    @property
    def is_idle(self) -> bool:
        """Whether there is nothing to do until somebody falls behind, or has room."""
        return not self._waiting and self.cohort is None

    def add(self, watch: Watch) -> None:
        """A watch, in no cohort, is behind."""
        watch.is_behind = True
        watch.subscription.behind += 1
        self._waiting[watch] = None

    def remove(self, watch: Watch) -> None:
        """A watch that is behind ends, or is level now."""
        watch.is_behind = False
        watch.subscription.behind -= 1
        self._waiting.pop(watch, None)
        watch.subscription.stalled.pop(watch, None)
        if watch.cohort is not None:
            watch.cohort.leave(watch)

    def tell(self, level: Cohort) -> None:
        """Tell one page, and let those who are level by it join the others. Raises: Compacted."""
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
        """Begin a pass with all who have room, and let those who do not read wait without being asked."""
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
