"""Groups watches by their keys and their position in the history, so that each event is encoded once per group.

A watch belongs to its connection (`Subscription`), to the watches of the same keys (`Group`), and to the watches at the
same position in the history (`WatchCohort`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import chain, groupby
from operator import attrgetter, itemgetter
from typing import Any, NamedTuple, Protocol

from msgspec import Struct

from paxoskv.internal.memory_budget import SMALL_BYTES, MemoryBudget, Reservation
from paxoskv.kv.history.recent_changes import Event, History, KeptEvent, unpack_event
from paxoskv.kv.key_records import LEASE, VALUE, has_expired
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.node.request_types import Caller, Receiver, Refusal
from paxoskv.node.watches.index import WatchIndex

PAGE_REVISIONS_MAX = 1_000
PAGE_EVENTS_MAX = 2_000
"""Encoding this many events of a large revision takes about 10 ms (P42)."""
PAGE_BYTES_MAX = 512 << 10
"""The most bytes of keys and values in a page, which is sent in one turn of the loop and in one frame. A single event
may be larger. Connections that watch the same keys share this budget, so that a turn stays short (P42)."""
PAGE_BYTES_MIN = 4 << 10
"""The smallest share of a connection, because each frame also has a fixed cost."""

MEASURED_EVENTS_MAX = 50_000
"""To add up the sizes of this many events takes about 10 ms (P42)."""

_EVENT_BYTES = 48
"""The bytes that an event takes in a frame, apart from its key and values."""
_REVISION = attrgetter("revision")
_KEY = itemgetter(0)


class Position(NamedTuple):
    """A position in the history. offset: how many events of the revision precede it."""

    revision: int
    offset: int = 0


class WatchedEvent(Struct):
    """An event, its position, and the groups that watch its key."""

    revision: int
    offset: int
    event: Event
    groups: list[Group]


class Events:
    """The next events of some watches, by revision. All revisions up to `last` are complete with them.

    They are either whole revisions, or a part of one that is `unfinished`. Then `rest_bytes` returns the size of its
    later events for these watches, or None if they are too many to measure.
    """

    __slots__ = ("_encodings", "changes", "has_previous", "last", "rest_bytes", "size_bytes", "unfinished")

    def __init__(self, last: int, changes: list[tuple[int, list[Event]]], has_previous: bool) -> None:
        self.last = last
        self.changes = changes
        self.has_previous = has_previous  # the watches have asked for the previous records
        self.unfinished = changes[-1][0] if changes and changes[-1][0] > last else None
        self.rest_bytes: Callable[[], int | None] = int
        self.size_bytes = 0  # about that of an encoding
        for _, events in changes:
            for key, record, previous in events:
                self.size_bytes += _EVENT_BYTES + len(key) + (len(record[VALUE]) if record else 0)
                self.size_bytes += len(key) + len(previous[VALUE]) if previous else 0
        self._encodings: dict[object, Any] = {}

    def has_encoded(self, encode: Callable[[Events], object]) -> bool:
        """Return whether `encoded` would take no further memory."""
        return encode in self._encodings

    def encoded[T](self, encode: Callable[[Events], T]) -> T:
        """Return `encode(self)`, which is computed once for all subscribers of one protocol."""
        if encode not in self._encodings:
            self._encodings[encode] = encode(self)
        encoding: T = self._encodings[encode]
        return encoding


class Subscriber(Receiver, Protocol):
    """A connection or a call that has watches. While it has no room, its events wait in the history."""

    caller: Caller

    def room_for(self, events: Events, watches: list[int]) -> int:
        """Return the memory that `on_events` needs. It is called only once the node's budget has that much room."""

    def on_events(self, events: Events, watches: list[int]) -> None:
        """Take events for the watches with these numbers."""

    def on_progress(self, revision: int, age_ms: int | None) -> None:
        """All its watches have received everything up to a revision. age_ms: of the node's state."""

    def on_watch_ended(self, watch: int, refusal: Refusal) -> None:
        """The node has ended a watch, with COMPACTED or DENIED."""


@dataclass(slots=True, eq=False)
class Subscription:
    """The watches of one connection."""

    subscriber: Subscriber
    backlog: MemoryBudget
    watches: dict[int, Watch] = field(default_factory=dict)
    unsynced: dict[Watch, None] = field(default_factory=dict)  # those that have not caught up with the state
    stalled: dict[Watch, None] = field(default_factory=dict)  # those that wait for the connection to become writable
    stalled_s: float = 0.0  # since when
    syncs: list[tuple[int, Callable[[], None]]] = field(default_factory=list)  # to call once a revision is sent
    starved: dict[Watch, None] = field(default_factory=dict)  # those that wait for room in the node's budget
    granted: dict[Watch, Reservation] = field(default_factory=dict)  # that room, until their events are read again

    def offer(self, events: Events, watches: list[Watch]) -> bool:
        """Send events if the connection and the node's budget have room. Return whether they had."""
        is_granted = bool(self.granted) and sum(map(self.give_back, watches)) > 0
        if not self.subscriber.is_writable:
            return False
        numbers = [watch.number for watch in watches]
        if not is_granted and (events.size_bytes > SMALL_BYTES or events.unfinished):
            size_bytes = self.subscriber.room_for(events, numbers)
            if not self.backlog.has_room(size_bytes):
                for watch in watches:
                    watch.lacking_bytes = size_bytes
                return False
        self.subscriber.on_events(events, numbers)
        return True

    def give_back(self, watch: Watch) -> bool:
        """Release the room that was granted to a watch. Return whether there was any."""
        if (reservation := self.granted.pop(watch, None)) is not None:
            reservation.release()
        return reservation is not None


@dataclass(slots=True, eq=False)
class Watch:
    """A watch of the keys start <= key < end, on one connection."""

    subscription: Subscription
    number: int
    start: bytes
    end: bytes
    options: int
    position: Position  # no earlier event is sent to it
    cohort: WatchCohort | None = None  # where it receives its events, or None while it waits
    group: Group | None = None
    has_changed_state: bool = False  # it was open when the node took the state of a peer
    lacking_bytes: int = 0  # the memory that its next events wait for

    @property
    def next_position(self) -> Position:
        """The position of the next event. All earlier ones were sent, or were not requested."""
        return self.position if self.cohort is None else max(self.position, self.cohort.position)

    @property
    def subscriber(self) -> Subscriber:
        """The connection."""
        return self.subscription.subscriber


class HistoryPage(NamedTuple):
    """A piece of the history, from the position `begin` up to but excluding `end`."""

    begin: Position
    end: Position
    events: list[WatchedEvent]
    divided: Sequence[KeptEvent] = ()  # all events of the revision within which it ends

    @property
    def last(self) -> int:
        """The last revision that is complete once this page is sent."""
        return self.end.revision - 1


class Group:
    """The watches of one cohort that have the same keys and options. Each connection gets one message for all of them.

    pending: their events in the page that is being sent.
    """

    __slots__ = ("connections", "end", "options", "pending", "start")

    def __init__(self, start: bytes, end: bytes, options: int) -> None:
        self.start = start
        self.end = end
        self.options = options
        self.connections: dict[Subscription, dict[Watch, None]] = {}
        self.pending: list[WatchedEvent] = []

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

    def collect(self, watched: WatchedEvent) -> None:
        """Collect an event of a watched key, unless the options filter out its kind."""
        unwanted = protocol.NO_DELETE if watched.event.record is None else protocol.NO_PUT
        if not self.options & unwanted:
            self.pending.append(watched)

    def send(self, page: HistoryPage, finishes: bool) -> list[Watch]:
        """Send the collected events, and return the watches whose connections are not writable.

        finishes: a revision ends here that may have been sent in part, so even an empty message has to be sent (P29).
        """
        pending, self.pending = self.pending, []
        blocked: list[Watch] = []
        if not pending and not finishes:
            return blocked
        messages: dict[Position, Events | None] = {}
        for subscription, watches in self.connections.items():
            for position, here in _by_position(watches, page.begin).items():
                if position not in messages:
                    messages[position] = self._message(position, pending, page, finishes)
                if (events := messages[position]) is None:
                    continue
                if not subscription.offer(events, here):
                    blocked += here
        return blocked

    def _message(
        self, position: Position, pending: list[WatchedEvent], page: HistoryPage, finishes: bool
    ) -> Events | None:
        """Return the events for the watches at a position in or after the page, or None to send nothing."""
        own = pending if position == page.begin else [one for one in pending if (one.revision, one.offset) >= position]
        if position >= page.end or not (own or finishes or position.offset):
            return None
        with_previous = bool(self.options & protocol.PREVIOUS)
        changes = [
            (revision, [one.event if with_previous else _without_previous(one.event) for one in events])
            for revision, events in groupby(own, _REVISION)
        ]
        message = Events(page.last, changes, with_previous)
        if message.unfinished:
            message.rest_bytes = cache(partial(self._rest_bytes, page))
        return message

    def _rest_bytes(self, page: HistoryPage) -> int | None:
        events, first = page.divided, page.end.offset
        after = bisect_left(events, self.end, lo=first, key=_KEY) if self.end else len(events)
        if after - first > MEASURED_EVENTS_MAX:
            return None
        rest = events[first:after]
        sent = rest if self.options & protocol.PREVIOUS else map(itemgetter(0, 1), rest)
        return _EVENT_BYTES * len(rest) + sum(map(len, filter(None, chain.from_iterable(sent))))


def _without_previous(event: Event) -> Event:
    """Strip the previous value from an event, keeping only whether the key expired."""
    key, record, previous = event
    if previous is None:
        return event
    if record is None and has_expired(previous[LEASE]):
        return Event(key, None, (b"", *previous[1:]))
    return Event(key, record, None)


def _by_position(watches: Iterable[Watch], begin: Position) -> dict[Position, list[Watch]]:
    """Group watches by the position at which they continue in a page that starts at `begin`."""
    positions: dict[Position, list[Watch]] = defaultdict(list)
    for watch in watches:
        positions[begin if watch.position < begin else watch.position].append(watch)  # calling `max` costs more
    return positions


class WatchCohort:
    """Watches that are at the same position in the history and advance together.

    position: every watch has received all events before it, except those before the watch's own position.
    """

    def __init__(self, position: Position) -> None:
        self.position = position
        self._index = WatchIndex(Group)
        self._connections_max = 1

    def __bool__(self) -> bool:
        return bool(self._index)

    def join(self, watch: Watch) -> None:
        """Add a watch whose position is not before the cohort's."""
        watch.cohort = self
        group = self._index.group(watch.start, watch.end, watch.options)
        group.add(watch)
        self._connections_max = max(self._connections_max, len(group.connections))

    def leave(self, watch: Watch) -> None:
        """Remove a watch, and set its position to where it has to continue."""
        group = watch.group
        assert group is not None, f"watch {watch.number} is in no cohort"
        group.remove(watch)
        watch.position = watch.next_position
        watch.cohort = None
        if not group.connections:
            self._index.drop(group)
        if not self._index:
            self._connections_max = 1

    def dissolve(self) -> list[Watch]:
        """Remove all watches, and return them."""
        groups = self._index.groups()
        watches = [watch for group in groups for watches in group.connections.values() for watch in watches]
        for watch in watches:
            self.leave(watch)
        return watches

    def advance(self, machine: Machine, last: int) -> list[Watch]:
        """Send the next page of the history, at most up to the revision `last`.

        Return the watches that had to leave: those that are not writable, or all if the next revision is gone.
        """
        history, begin = machine.store.history, self.position
        if begin.revision <= history.dropped_revision:
            return self.dissolve()
        page = self._read(history, min(last, machine.revision, begin.revision + PAGE_REVISIONS_MAX - 1))
        is_finished = begin.offset and page.end.revision > begin.revision
        return self._send(page, self._groups_in(history, begin) if is_finished else ())

    def skip(self, events: Sequence[Event], last: int) -> list[Watch]:
        """Send the next revision's events, and skip the others up to `last`. Return the watches that had to leave."""
        revision, watching = self.position.revision, self._index.watching
        watched = [WatchedEvent(revision, offset, one, watching(one.key)) for offset, one in enumerate(events)]
        return self._send(HistoryPage(self.position, Position(last + 1), watched), ())

    def _read(self, history: History, last: int) -> HistoryPage:
        """Return the next page. Records that are not watched are not read: a command may have deleted 50 MB (P42)."""
        begin, watching = self.position, self._index.watching
        left_bytes = min(max(PAGE_BYTES_MIN, PAGE_BYTES_MAX // self._connections_max), PAGE_BYTES_MAX)
        watched: list[WatchedEvent] = []
        last = min(last, begin.revision) if begin.offset else last
        for revision, events in history.walk(begin.revision, last):
            for offset in range(begin.offset if revision == begin.revision else 0, len(events)):
                key, _, _ = kept = events[offset]
                left_bytes -= len(key) + _EVENT_BYTES
                if groups := watching(key):
                    _, record, previous = event = unpack_event(kept)
                    left_bytes -= (len(record[VALUE]) if record else 0) + (len(previous[VALUE]) if previous else 0)
                if (left_bytes < 0 or len(watched) == PAGE_EVENTS_MAX) and (revision, offset) > begin:
                    if revision == begin.revision:
                        return HistoryPage(begin, Position(revision, offset), watched, events)
                    # Only a revision that fills a page is divided: etcd's clients need memory for the whole of it.
                    return HistoryPage(begin, Position(revision), [one for one in watched if one.revision < revision])
                if groups:
                    watched.append(WatchedEvent(revision, offset, event, groups))
        return HistoryPage(begin, max(begin, Position(last + 1)), watched)

    def _groups_in(self, history: History, end: Position) -> list[Group]:
        """Return the groups that watch a key of the events that precede a position within its revision."""
        ((_, events),) = history.walk(end.revision, end.revision)
        groups = self._index.groups()
        if end.offset <= len(groups):
            return [group for key, _, _ in events[: end.offset] for group in self._index.watching(key)]
        return [  # the revision may have a million events
            group
            for group in groups
            if (at := bisect_left(events, group.start, hi=end.offset, key=_KEY)) < end.offset
            and (not group.end or events[at][0] < group.end)
        ]

    def _send(self, page: HistoryPage, unfinished: Iterable[Group]) -> list[Watch]:
        """Send a page. unfinished: the groups that may have received a part of the first revision, which ends in it."""
        touched = dict.fromkeys(unfinished, True)
        for watched in page.events:
            for group in watched.groups:
                group.collect(watched)
                touched.setdefault(group, False)
        blocked = [watch for group, finishes in touched.items() for watch in group.send(page, finishes)]
        for watch in blocked:
            self.leave(watch)
        self.position = page.end
        return blocked
