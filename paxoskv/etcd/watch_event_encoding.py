"""The events of Watch in protobuf or JSON. They are encoded once, and all watches that get them share the bytes."""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import Callable, Iterable
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from paxoskv.etcd import json_responses, responses
from paxoskv.etcd.messages import WatchResponse
from paxoskv.grpc.protobuf import Deferred
from paxoskv.grpc.protojson import transcode
from paxoskv.internal.memory_budget import RELAYED_BYTES, MemoryBudget, Reservation
from paxoskv.kv.history.recent_changes import Event
from paxoskv.node.api import Events

SLICE_BYTES = 128 << 10
"""A large response is handed to its connection in parts of at most this size."""


class Format:
    """Writes a `WatchResponse` in protobuf."""

    event = staticmethod(responses.event)
    separator_bytes = 0  # at the beginning of each event; the first one of a response is sent without them

    def response(self, fields: bytes) -> bytes:
        """Return a response without events. fields: in protobuf."""
        return fields

    def around(self, fields: bytes) -> tuple[bytes, bytes]:
        """Return what precedes and follows the events of a response."""
        return fields, b""

    def all_of(self, events: Events) -> bytes:
        """Return all events of a small response."""
        event, has_previous = self.event, events.has_previous
        encoded = [event(revision, one, has_previous) for revision, some in events.changes for one in some]
        return b"".join(encoded)[self.separator_bytes :]


class JsonFormat(Format):
    """Writes it as the JSON gateway sends it."""

    event = staticmethod(json_responses.event)
    separator_bytes = len(",")

    def response(self, fields: bytes) -> bytes:
        return b'{"result":%b}' % b"".join(transcode(WatchResponse, fields))

    def around(self, fields: bytes) -> tuple[bytes, bytes]:
        return self.response(fields).removesuffix(b"}}") + b',"events":[', b"]}}"


PROTOBUF, JSON = Format(), JsonFormat()


class Block(NamedTuple):
    """Whole events: one, or as many as fit into a slice."""

    size_bytes: int
    slices: list[Deferred]


def _slice(data: bytes, at: int) -> bytes:
    return data[at : at + SLICE_BYTES]


class Encoding:
    """Many or large events. They count in the node's budget once, for as long as anybody uses them."""

    def __init__(self, form: Format, reservation: Reservation, forget: Callable[[], object] = lambda: None) -> None:
        self.blocks: list[Block] = []
        self.size_bytes = 0
        self._format = form
        self._reservation = reservation
        self._forget = forget
        self._users = 0
        self._open: list[bytes] = []  # the events that are in no block yet
        self._open_bytes = 0
        self._last_key: bytes | None = None

    def add(self, changes: Iterable[tuple[int, list[Event]]], has_previous: bool) -> None:
        """Encode further events."""
        for revision, events in changes:
            for event in events:
                self._append(self._format.event(revision, event, has_previous))
                self._last_key = event.key
        self._reservation.take(max(0, self.size_bytes - self._reservation.size_bytes))

    def add_new(self, revision: int, events: list[Event], has_previous: bool) -> None:
        """Encode further events of its only revision, except those that a watch that is ahead has added."""
        known = 0 if self._last_key is None else bisect_right(events, self._last_key, key=attrgetter("key"))
        self.add([(revision, events[known:])], has_previous)

    def _append(self, event: bytes) -> None:
        if self._open_bytes + len(event) > SLICE_BYTES:
            self._end_block()
        self._open.append(event)
        self._open_bytes += len(event)
        self.size_bytes += len(event)

    def _end_block(self) -> None:
        if data := b"".join(self._open):
            size_bytes = len(data)
            slices = [
                Deferred(min(SLICE_BYTES, size_bytes - at), partial(_slice, data, at))
                for at in range(0, size_bytes, SLICE_BYTES)
            ]
            self.blocks.append(Block(size_bytes, slices))
        self._open, self._open_bytes = [], 0

    def finish(self) -> None:
        """All events have been added. What was reserved beyond them is free again."""
        self._end_block()
        self._reservation.resize(self.size_bytes)

    def use(self) -> None:
        """Keep the memory reserved until `release`."""
        self._users += 1
        self._reservation.take(max(0, self.size_bytes - self._reservation.size_bytes))

    def release(self) -> None:
        """Undo one `use`."""
        assert self._users > 0, "it is in use"
        self._users -= 1
        if not self._users:
            self._reservation.release()
            self._forget()


class Selection(NamedTuple):
    """What decides the bytes that a watch gets for a revision."""

    start: bytes
    end: bytes
    options: int
    format: Format


class Encodings:
    """The large encodings of a node.

    etcd's clients get a revision in one response, whose size has to be known first. So a revision of many pages is
    collected, once for all watches with the same selection, also if they reach it at different times.
    turns: for sending a large response. Each connection then holds a slice or two of its own.
    huge_turns: the same for responses above `ORDINARY_BYTES`, whose slow readers keep a turn for minutes.
    """

    def __init__(self, backlog: MemoryBudget) -> None:
        self.backlog = backlog
        self.turns = asyncio.Semaphore(max(1, backlog.bytes_max // (4 * SLICE_BYTES)))
        self.huge_turns = asyncio.Semaphore(max(1, backlog.bytes_max // RELAYED_BYTES))
        self.encoders = {form: partial(self._of_page, form) for form in (PROTOBUF, JSON)}  # for `Events.encoded`
        self._revisions: dict[tuple[int, Selection], Encoding] = {}

    def _of_page(self, form: Format, events: Events) -> Encoding:
        encoding = Encoding(form, Reservation(self.backlog))
        encoding.add(events.changes, events.has_previous)
        encoding.finish()
        return encoding

    def room_for(self, events: Events, selection: Selection) -> int:
        """Return the memory that a watch needs for its next events, if it is not in the middle of a revision.

        That is all of a revision at once. Watches that held some memory and waited for more would wait for each other.
        """
        if (revision := events.unfinished) is None:
            return 0 if events.has_encoded(self.encoders[selection.format]) else events.size_bytes
        if (revision, selection) in self._revisions:
            return 0
        rest_bytes = events.rest_bytes()
        # More than half of the budget, so that no two revisions of unknown size are collected together.
        return self.backlog.bytes_max // 2 + 1 if rest_bytes is None else events.size_bytes + rest_bytes

    def of_revision(self, revision: int, events: Events, selection: Selection) -> Encoding:
        """Return the encoding that collects a revision. events: its first ones. The caller has to `use` it."""
        if (key := (revision, selection)) not in self._revisions:
            reservation = Reservation(self.backlog)
            reservation.take(self.room_for(events, selection))
            self._revisions[key] = Encoding(selection.format, reservation, partial(self._revisions.pop, key))
        return self._revisions[key]
