"""The events of a watch, in batches of one revision, and the buffer in which they wait to be read."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, NamedTuple

from paxoskv.client.arguments import Interval
from paxoskv.client.results import Entry
from paxoskv.client.transport.reply_validation import record_fields
from paxoskv.errors import PaxoskvError
from paxoskv.internal.untrusted_input import Fields
from paxoskv.kv.key_records import has_expired
from paxoskv.net.field_validation import blob, items, number
from paxoskv.net.protocol import ProtocolError

EVENT_BYTES = 512
"""The approximate memory that an event takes in addition to its key and values."""


class Event(NamedTuple):
    """A change to one key.

    entry: the new entry, or None if the key was deleted.
    previous: the old entry, if the watch requested it. An expired key always has one, but with its value only if
    requested.
    is_last: no other event of this revision follows.
    """

    revision: int
    key: bytes
    entry: Entry | None
    previous: Entry | None
    is_last: bool

    @property
    def value(self) -> bytes | None:
        """The new value, or None if the key was deleted."""
        return None if self.entry is None else self.entry.value

    @property
    def previous_value(self) -> bytes | None:
        """The old value, or None if the key did not exist or the watch did not request it."""
        return None if self.previous is None else self.previous.value

    @property
    def is_delete(self) -> bool:
        """Whether the key was deleted, for any reason: by a call, with a range, or at the end of its lease."""
        return self.entry is None

    @property
    def has_expired(self) -> bool:
        """Whether the key was deleted because its own TTL ran out. See `ttl_s` of `put`."""
        return self.entry is None and self.previous is not None and has_expired(self.previous.lease)

    @property
    def is_create(self) -> bool:
        """Whether the key did not exist before."""
        return self.entry is not None and self.entry.created == self.entry.modified


class Batch(NamedTuple):
    """All events of a watch at one revision. An empty batch means that nothing changed up to that revision."""

    revision: int
    events: tuple[Event, ...]

    def after(self, event: Event) -> Batch:
        """Return the events after `event`, or all of them if it is not in this batch."""
        seen = [at for at, one in enumerate(self.events, start=1) if one[:3] == event[:3]]
        return Batch(self.revision, self.events[seen[-1] :]) if seen else self


class WatchResponse(NamedTuple):
    """A message for some watches, with all their changes up to the revision `last`.

    batches: the complete revisions, ascending. sizes_bytes: the approximate memory of each.
    part: the start of a revision above `last`, if any. Either more of it follows, or only a larger `last`.
    """

    last: int
    batches: tuple[Batch, ...] = ()
    part: Batch | None = None
    sizes_bytes: tuple[int, ...] = ()

    @property
    def first(self) -> int:
        """The first revision that has events here, or 0 if there is none."""
        if self.batches:
            return self.batches[0].revision
        return self.part.revision if self.part is not None else 0

    def after(self, part: Batch) -> WatchResponse:
        """Return this response with an earlier partial revision in front. Raises: ProtocolError if it does not fit."""
        if self.first not in (0, part.revision) and min(self.first, self.last) < part.revision:
            raise ProtocolError(f"revision {part.revision} was incomplete when revision {self.first} arrived")
        if self.last < part.revision:
            return self._replace(part=_joined(part, self.part))
        if self.first == part.revision:
            whole = Batch(part.revision, (*part.events, *self.batches[0].events))
            sizes_bytes = (_size_bytes(whole), *self.sizes_bytes[1:])
            return self._replace(batches=(whole, *self.batches[1:]), sizes_bytes=sizes_bytes)
        sizes_bytes = (_size_bytes(part), *self.sizes_bytes)
        return self._replace(batches=(_completed(part), *self.batches), sizes_bytes=sizes_bytes)


_new_event: Callable[[Iterable[Any]], Event] = partial(tuple.__new__, Event)
_new_entry: Callable[[Iterable[Any]], Entry] = partial(tuple.__new__, Entry)
"""These bypass the constructors, whose argument handling is half the cost of receiving an event."""


def addressees(answer: Fields) -> tuple[int, ...]:
    """Return the watches named in `[0, EVENTS, last, changes, [watch, ...]]`. Raises: ProtocolError."""
    if len(answer) < 5:
        raise ProtocolError("an event message must have a revision, the changes and their watches")
    _, _, _, _, watches = answer[:5]
    return tuple([number(watch) for watch in items(watches)])


def decode(answer: Fields, cut: int) -> WatchResponse:
    """Check and decode the `changes` of such a message: `[[revision, [[key, record, previous], ...]], ...]`.

    cut: the length of the view's prefix, which is removed from each key. Raises: ProtocolError.
    """
    _, _, last, changes = answer[:4]
    last, before = number(last), 0
    batches: list[Batch] = []
    part: Batch | None = None
    for raw in items(changes):
        revision, events = items(raw, 2)
        if number(revision) <= before or part is not None:
            raise ProtocolError(f"a watch received revision {revision} out of order, after {before} (P29)")
        before, is_whole = revision, revision <= last
        found = [_event(revision, event, cut, False) for event in items(events)[:-1]]
        found += [_event(revision, event, cut, is_whole) for event in events[-1:]]
        if not is_whole:
            part = Batch(revision, tuple(found))
        elif found:
            batches.append(Batch(revision, tuple(found)))
    return WatchResponse(last, tuple(batches), part, tuple([_size_bytes(batch) for batch in batches]))


def _size_bytes(batch: Batch) -> int:
    size_bytes = EVENT_BYTES * len(batch.events)
    for _, key, entry, previous, _ in batch.events:
        size_bytes += len(key)
        if entry is not None:
            size_bytes += len(entry.value)
        if previous is not None:
            size_bytes += len(previous.value)
    return size_bytes


def _joined(part: Batch, more: Batch | None) -> Batch:
    """Append to a partial revision. Its events become a list, so that very many parts take linear time."""
    events: Any = part.events
    if isinstance(events, tuple):  # it is still shared with the other watches of the message
        events = list(events)
    events += more.events if more else ()
    return Batch(part.revision, events)


def _completed(part: Batch) -> Batch:
    """Return a partial revision as complete, after the node has confirmed that nothing follows."""
    *events, last = part.events
    return Batch(part.revision, (*events, last._replace(is_last=True)))


def _event(revision: int, raw: Any, cut: int, is_last: bool) -> Event:
    key, record, previous = items(raw, 3)
    name = blob(key)[cut:]
    entry = None if record is None else _new_entry((name, *record_fields(record)))
    before = None if previous is None else _new_entry((name, *record_fields(previous)))
    return _new_event((revision, name, entry, before, is_last))


HELD_BYTES_MAX = 16 << 20
"""The memory for events that wait for a slow reader. Beyond it, the watch pauses until half of them are read."""


class SharedProgress:
    """The revision up to which all synced watches have received everything. They share one such object."""

    __slots__ = ("revision",)

    def __init__(self) -> None:
        self.revision = 0


class WatchStream:
    """The revisions of a watch, in order, each once (P29).

    number: the request under which a node currently serves it, or 0. is_confirmed: whether that node has confirmed it.
    was_confirmed: whether any node ever has.
    error: why it has ended for good. news: set when the reader should check for events.
    cut: the length of the view's prefix.
    """

    __slots__ = (
        "_batches",
        "_held_bytes",
        "_next_revision",
        "_part",
        "_progress",
        "_sizes_bytes",
        "cut",
        "error",
        "interval",
        "is_confirmed",
        "news",
        "number",
        "options",
        "retries",
        "timer",
        "was_confirmed",
    )

    def __init__(self, interval: Interval, options: int, next_revision: int, cut: int) -> None:
        self.interval = interval
        self.options = options
        self._next_revision = next_revision
        self._progress: SharedProgress | None = None
        self.number = 0
        self.is_confirmed = self.was_confirmed = False
        self.error: PaxoskvError | None = None
        self.news = asyncio.Event()
        self.retries = 0
        self.timer: asyncio.TimerHandle | None = None
        self.cut = cut
        self._batches: deque[Batch] = deque()
        self._sizes_bytes: deque[int] = deque()
        self._held_bytes = 0
        self._part: Batch | None = None

    @property
    def next_revision(self) -> int:
        """The first revision not yet received. The watch resumes there on any node."""
        progress = self._progress
        return self._next_revision if progress is None else max(self._next_revision, progress.revision + 1)

    @property
    def is_partial(self) -> bool:
        """Whether a revision has arrived in part. The next progress notice may complete it."""
        return self._part is not None

    @property
    def is_full(self) -> bool:
        """Whether the buffer is so full that the watch should pause."""
        return self._held_bytes > HELD_BYTES_MAX

    @property
    def has_room(self) -> bool:
        """Whether the buffer is empty enough for the watch to resume."""
        return self._held_bytes <= HELD_BYTES_MAX // 2

    def take(self, response: WatchResponse) -> None:
        """Add a node's response. Raises: ProtocolError if it is out of order."""
        next_revision = self.next_revision
        if 0 < response.first < next_revision:
            raise ProtocolError(f"a watch received revision {response.first} but expected {next_revision} (P29)")
        if self._part is not None:
            response = response.after(self._part)
        self._part = response.part
        self._batches.extend(response.batches)
        self._sizes_bytes.extend(response.sizes_bytes)
        self._held_bytes += sum(response.sizes_bytes)
        self._next_revision = max(next_revision, response.last + 1)
        self.news.set()

    def follow(self, progress: SharedProgress) -> None:
        """Let the shared progress apply to this synced watch, until it is interrupted."""
        self._progress = progress

    def pop(self) -> Batch | None:
        """Return the next revision to be read, None if there is none yet."""
        if not self._batches:
            return None
        self._held_bytes -= self._sizes_bytes.popleft()
        return self._batches.popleft()

    def interrupt(self) -> None:
        """Record that no node serves it any more. A partial revision is dropped, and will be sent again."""
        self._next_revision, self._progress = self.next_revision, None
        self.number = 0
        self.is_confirmed = False
        self._part = None
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None

    def fail(self, error: PaxoskvError) -> None:
        """End the watch with an error, which the reader gets after the buffered events."""
        self.interrupt()
        self.error = error
        self.news.set()
