"""The Watch service: a stream with many watches, fed by the watches of the node."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from time import monotonic
from typing import Self

from paxoskv.etcd import errors, responses
from paxoskv.etcd.context import Context
from paxoskv.etcd.messages import FilterType, WatchCreateRequest, WatchRequest, WatchResponse
from paxoskv.etcd.ranges import interval
from paxoskv.grpc.protobuf import decode, encode
from paxoskv.grpc.status import Code, RpcError
from paxoskv.kv.rights import BOUND_BYTES_MAX
from paxoskv.net import protocol
from paxoskv.node.answers import Refusal
from paxoskv.node.api import Events, Subscriber

PROGRESS_S = 5.0
"""A watch that asked for it hears the revision after this long without an event."""
FRAGMENT_BYTES_MAX = (2 << 20) - 1024
NO_WATCH = -1
_REQUEST_FIELDS_MAX = 64
_RPC_ERROR = "rpc error: "
_FRAGMENT = encode(WatchResponse(fragment=True))
_FILTERS = {FilterType.NOPUT: protocol.NO_PUT, FilterType.NODELETE: protocol.NO_DELETE}


class Watcher(Subscriber):
    """The watches of a call. They end with the `with` block."""

    def __init__(self, context: Context) -> None:
        self.context = context
        self.node = context.node
        self.caller = context.caller
        self._held: list[Callable[[], object]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.node.forget_watches(self)

    def hold(self, work: Callable[[], object]) -> None:
        """Call `work` at the next `resume`."""
        self._held.append(work)

    def resume(self) -> None:
        """There is room again."""
        while self._held:
            self._held.pop()()


@dataclass(slots=True)
class _Watch:
    """id_field: its id as a response encodes it. unfinished: events of a revision whose rest is still to come."""

    id: int
    request: WatchCreateRequest
    id_field: bytes
    told_s: float
    unfinished: list[list[bytes]] = field(default_factory=list)
    unfinished_revision: int = 0


async def watch(context: Context, _: object) -> None:
    """Answer Watch. The watches go on after the client's last request, until it cancels the call."""
    was_admitted = not context.lacks_login
    with _Stream(context) as stream:
        while (raw := await context.call.receive()) is not None:
            request = decode(WatchRequest, raw, _REQUEST_FIELDS_MAX)
            await context.fresh(is_serializable=True)
            if was_admitted and context.lacks_login:  # the token of a stream never changes, so it needs a new one
                raise errors.rights_changed()
            if request.create_request:
                stream.create(request.create_request)
            elif request.cancel_request:
                stream.cancel(request.cancel_request.watch_id)
            elif request.progress_request:
                stream.request_progress()
        await asyncio.Event().wait()


class _Stream(Watcher):
    """The watches of one call.

    Responses are queued in parts that watches share, and joined only when the client has room for them (P33).
    """

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._by_number: dict[int, _Watch] = {}
        self._numbers: dict[int, int] = {}
        self._number = self._next_id = self._told_revision = self._progress_requests = 0
        self._queue: deque[Iterator[bytes]] = deque()
        self._is_waiting = False

    # Requests

    def create(self, request: WatchCreateRequest) -> None:
        start, end = interval(request.key or b"\0", request.range_end)
        if reason := self._why_not(request, start, end):
            self._refuse(reason, protocol.DENIED if reason.startswith(_RPC_ERROR) else protocol.BAD_REQUEST)
            return
        options = protocol.PREVIOUS * request.prev_kv | sum({_FILTERS.get(one, 0) for one in request.filters})
        self._number += 1
        request.start_revision = request.start_revision or self.context.machine.revision + 1
        try:
            self.node.watch(self, self._number, start, end, request.start_revision, options | protocol.REPEATS_FIRST)
        except Refusal as refusal:
            if refusal.status == protocol.COMPACTED:
                self._add(request, protocol.COMPACTED)
                self.on_watch_ended(self._number, refusal)
            else:
                self._refuse(f"paxoskv: {refusal}", refusal.status)
        else:
            self._add(request, protocol.OK)

    def _why_not(self, request: WatchCreateRequest, start: bytes, end: bytes) -> str:
        if request.start_revision < 0:
            return errors.compacted().message
        try:
            self.context.check_read(start, end)
        except RpcError as error:
            return _reason(error)
        if start == end:
            return "mvcc: watcher range is empty"
        if max(len(start), len(end)) > BOUND_BYTES_MAX:
            return f"paxoskv: a bound of a watch has at most {BOUND_BYTES_MAX} bytes"
        is_taken = request.watch_id != 0 and request.watch_id in self._numbers
        return "mvcc: duplicate watch ID provided on the WatchStream" if is_taken else ""

    def _refuse(self, reason: str, status: int) -> None:
        self.node.counts.count(protocol.WATCH, status)
        self._respond(WatchResponse(None, NO_WATCH, created=True, canceled=True, cancel_reason=reason))

    def _add(self, request: WatchCreateRequest, status: int) -> None:
        self.node.counts.count(protocol.WATCH, status)
        if not (watch_id := request.watch_id):
            while self._next_id in self._numbers:
                self._next_id += 1
            watch_id, self._next_id = self._next_id, self._next_id + 1
        self._numbers[watch_id] = self._number
        self._by_number[self._number] = _Watch(watch_id, request, encode(WatchResponse(None, watch_id)), monotonic())
        self._respond(WatchResponse(None, watch_id, created=True))

    def cancel(self, watch_id: int) -> None:
        if (number := self._numbers.get(watch_id)) is not None:
            self.node.cancel_watch(self, number)
            self._end(number)

    def _end(self, number: int, compact_revision: int = 0) -> None:
        watch_id = self._by_number.pop(number).id
        del self._numbers[watch_id]
        response = WatchResponse(None, watch_id, canceled=True, compact_revision=compact_revision)
        self._respond(response, 0 if compact_revision else None)  # a revision would pass unsent events

    def request_progress(self) -> None:
        """Tell the present revision once all watches have been told everything up to it."""
        self._progress_requests += 1
        if self._progress_requests == 1:
            revision = self.context.machine.revision
            self.node.sync_watches(self, revision, partial(self._on_synced, revision))

    def _on_synced(self, revision: int) -> None:
        # A client resumes after this revision, so it must not be below an event that was sent, or a watch's start.
        revision = max(revision, self._told_revision)
        start = max((one.request.start_revision for one in self._by_number.values()), default=0)
        if start <= revision + 1:
            self._respond(WatchResponse(None, NO_WATCH), revision)
        requests, self._progress_requests = self._progress_requests, 0
        if requests > 1 or revision < start - 1 <= self.context.machine.revision:  # or a watch began meanwhile
            asyncio.get_running_loop().call_soon(self.request_progress)

    # What the node tells

    def on_watch_ended(self, watch: int, refusal: Refusal) -> None:
        if refusal.status == protocol.COMPACTED and refusal.detail is not None:
            self._end(watch, compact_revision=refusal.detail + 1)
        elif refusal.status == protocol.UNAVAILABLE:
            self.context.abort(errors.own(Code.UNAVAILABLE, str(refusal)))
        else:  # Go's client would close the channel of a cancelled watch without an error
            self.context.abort(errors.rights_changed())

    def on_events(self, events: Events, watches: list[int]) -> None:
        """Send the revisions that are complete. A later one waits for its rest."""
        last, (complete, unfinished) = events.last, events.encoded(_encode)
        header, now_s = self.context.backend.header(last), monotonic()
        self._told_revision = max(self._told_revision, last)
        for number in watches:
            one, parts = self._by_number[number], [complete] if complete else []
            if one.unfinished and one.unfinished_revision <= last:
                parts, one.unfinished = one.unfinished + parts, []
            if unfinished:
                one.unfinished.append(unfinished)
                one.unfinished_revision, _ = events.changes[-1]
            if parts:
                one.told_s = now_s
                self._queue.append(_messages(header + one.id_field, parts, one.request.fragment))
        self._send()

    def on_progress(self, revision: int, age_ms: int | None) -> None:
        if revision < self._told_revision:  # one watch is behind; the others would repeat events after a reconnect
            return
        now_s = monotonic()
        for one in self._by_number.values():
            is_due = now_s - one.told_s >= PROGRESS_S and one.request.start_revision <= revision + 1
            if is_due and one.request.progress_notify:
                one.told_s = now_s
                self._respond(WatchResponse(None, one.id), revision)

    # Sending

    @property
    def is_writable(self) -> bool:
        return not self._queue

    def _respond(self, response: WatchResponse, revision: int | None = None) -> None:
        header = self.context.header() if revision is None else self.context.backend.header(revision)
        self._queue.append(iter((header + encode(response),)))
        self._send()

    def _send(self) -> None:
        call, queue = self.context.call, self._queue
        while queue and call.is_writable:
            if (message := next(queue[0], None)) is None:
                queue.popleft()
            else:
                call.send(message)
        if queue and not self._is_waiting:
            self._is_waiting = True
            call.hold(self._on_room)

    def _on_room(self) -> None:
        self._is_waiting = False
        self._send()
        if not self._queue:
            self.resume()


def _encode(events: Events) -> tuple[list[bytes], list[bytes]]:
    """Return the events of the revisions that are complete, and the later ones."""
    complete: list[bytes] = []
    unfinished: list[bytes] = []
    for revision, some in events.changes:
        (complete if revision <= events.last else unfinished).extend(
            [responses.event(revision, one, events.has_previous) for one in some]
        )
    return complete, unfinished


def _messages(head: bytes, parts: list[list[bytes]], may_fragment: bool) -> Iterator[bytes]:
    """Yield one response with all events, or fragments if the watch allows them and they are needed."""
    if not may_fragment:
        parts.reverse()  # each is freed as soon as it is copied
        yield b"".join([head, *[b"".join(parts.pop()) for _ in range(len(parts))]])
        return
    events: list[bytes] = []
    size = 0
    for event in (event for part in parts for event in part):
        if events and size + len(event) > FRAGMENT_BYTES_MAX:
            yield b"".join([head, _FRAGMENT, *events])
            events, size = [], 0
        events.append(event)
        size += len(event)
    yield b"".join([head, *events])


def _reason(error: RpcError) -> str:
    """Return an error as Go prints it: clients compare the reason for a cancelled watch with this text."""
    return f"{_RPC_ERROR}code = {error.code.name.title().replace('_', '')} desc = {error.message}"
