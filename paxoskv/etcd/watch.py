"""The Watch service: a stream with many watches, fed by the watches of the node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import NamedTuple, Self

from paxoskv.etcd import errors
from paxoskv.etcd.call_context import Context
from paxoskv.etcd.messages import FilterType, WatchCreateRequest, WatchRequest, WatchResponse
from paxoskv.etcd.ranges import interval
from paxoskv.etcd.watch_event_encoding import Encoding, Selection
from paxoskv.etcd.watch_send_queue import Outbox
from paxoskv.grpc.protobuf import decode, encode
from paxoskv.grpc.status import Code, RpcError
from paxoskv.internal.memory_budget import SMALL_BYTES
from paxoskv.kv.permissions import BOUND_BYTES_MAX, READ
from paxoskv.net import protocol
from paxoskv.node.api import Events, Subscriber
from paxoskv.node.request_types import Refusal

PROGRESS_S = 5.0
"""A watch that asked for it hears the revision after this long without an event."""
NO_WATCH = -1
_REQUEST_FIELDS_MAX = 64
_RPC_ERROR = "rpc error: "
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

    def room_for(self, events: Events, watches: list[int]) -> int:
        """Return the memory that `on_events` needs."""
        return events.size_bytes

    def hold(self, work: Callable[[], object]) -> None:
        """Call `work` at the next `resume`."""
        self._held.append(work)

    def resume(self) -> None:
        """There is room again."""
        while self._held:
            self._held.pop()()


class _Unfinished(NamedTuple):
    """A revision whose rest is still to come, and its events so far."""

    revision: int
    encoding: Encoding


@dataclass(slots=True)
class _Watch:
    """id_field: its id as a response encodes it."""

    id: int
    request: WatchCreateRequest
    selection: Selection
    id_field: bytes
    told_s: float
    unfinished: _Unfinished | None = None


async def watch(context: Context, _: object) -> None:
    """Answer Watch. The watches go on after the client's last request, until it cancels the call."""
    was_admitted = not context.lacks_login
    with _Stream(context) as stream:
        while (raw := await context.call.receive()) is not None:
            request = decode(WatchRequest, raw, _REQUEST_FIELDS_MAX)
            context.backend.count_request(context, request, len(raw))
            await context.fresh(is_serializable=True)
            if was_admitted and context.lacks_login:  # the token of a stream never changes, so it needs a new one
                context.node.denial(context.caller, action="watch")
                raise errors.rights_changed()
            if request.create_request:
                stream.create(request.create_request)
            elif request.cancel_request:
                stream.cancel(request.cancel_request.watch_id)
            elif request.progress_request:
                stream.request_progress()
        await asyncio.Event().wait()


class _Stream(Watcher):
    """The watches of one Watch call."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._by_number: dict[int, _Watch] = {}
        self._numbers: dict[int, int] = {}
        self._number = self._next_id = self._told_revision = self._progress_requests = 0
        self._encodings = context.backend.encodings
        self._outbox = Outbox(context, self.resume)

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        self._outbox.close()
        self._by_number.clear()  # the garbage collector would free their encodings only much later
        self._numbers.clear()

    # Requests

    def create(self, request: WatchCreateRequest) -> None:
        start, end = interval(request.key or b"\0", request.range_end)
        if reason := self._why_not(request, start, end):
            self._refuse(reason, protocol.DENIED if reason.startswith(_RPC_ERROR) else protocol.BAD_REQUEST)
            return
        options = protocol.PREVIOUS * request.prev_kv | sum({_FILTERS.get(one, 0) for one in request.filters})
        selection = Selection(start, end, options, self._outbox.format)
        self._number += 1
        request.start_revision = request.start_revision or self.context.machine.revision + 1
        try:
            self.node.watch(self, self._number, start, end, request.start_revision, options | protocol.REPEATS_FIRST)
        except Refusal as refusal:
            if refusal.status == protocol.COMPACTED:
                self._add(request, selection, protocol.COMPACTED)
                self.on_watch_ended(self._number, refusal)
            else:
                self._refuse(f"paxoskv: {refusal}", refusal.status)
        else:
            self._add(request, selection, protocol.OK)

    def _why_not(self, request: WatchCreateRequest, start: bytes, end: bytes) -> str:
        if request.start_revision < 0:
            return errors.compacted().message
        if not self.node.may_read(self.caller, start, end):
            self.node.denial(self.caller, (READ, start, end), "watch")  # for the audit; clients know etcd's text
            return _reason(self.context.denial())
        if start == end:
            return "mvcc: watcher range is empty"
        if max(len(start), len(end)) > BOUND_BYTES_MAX:
            return f"paxoskv: a bound of a watch has at most {BOUND_BYTES_MAX} bytes"
        is_taken = request.watch_id != 0 and request.watch_id in self._numbers
        return "mvcc: duplicate watch ID provided on the WatchStream" if is_taken else ""

    def _refuse(self, reason: str, status: int) -> None:
        self.node.counts.count(protocol.WATCH, status)
        self._respond(WatchResponse(None, NO_WATCH, created=True, canceled=True, cancel_reason=reason))

    def _add(self, request: WatchCreateRequest, selection: Selection, status: int) -> None:
        self.node.counts.count(protocol.WATCH, status)
        if not (watch_id := request.watch_id):
            while self._next_id in self._numbers:
                self._next_id += 1
            watch_id, self._next_id = self._next_id, self._next_id + 1
        self._numbers[watch_id] = self._number
        id_field = encode(WatchResponse(None, watch_id))
        self._by_number[self._number] = _Watch(watch_id, request, selection, id_field, monotonic())
        self._respond(WatchResponse(None, watch_id, created=True))

    def cancel(self, watch_id: int) -> None:
        if (number := self._numbers.get(watch_id)) is not None:
            self.node.cancel_watch(self, number)
            self._end(number)

    def _end(self, number: int, compact_revision: int = 0) -> None:
        one = self._by_number.pop(number)
        del self._numbers[one.id]
        if one.unfinished is not None:
            self._outbox.release(one.unfinished.encoding)
        response = WatchResponse(None, one.id, canceled=True, compact_revision=compact_revision)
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

    def room_for(self, events: Events, watches: list[int]) -> int:
        one = self._by_number[watches[0]]  # they have the same selection, and are at the same position
        return 0 if one.unfinished else self._encodings.room_for(events, one.selection)

    def on_events(self, events: Events, watches: list[int]) -> None:
        """Send the revisions that are complete. A later one waits for its rest."""
        outbox, header, now_s = self._outbox, self.context.backend.header(events.last), monotonic()
        self._told_revision = max(self._told_revision, events.last)
        is_small = events.unfinished is None and events.size_bytes <= SMALL_BYTES
        for number in watches:
            one = self._by_number[number]
            if is_small and one.unfinished is None:
                if events.changes:
                    one.told_s = now_s
                    outbox.add(header + one.id_field, events.encoded(outbox.format.all_of))
            elif encodings := self._completed(one, events):
                one.told_s = now_s
                outbox.add_encoded(header + one.id_field, encodings, one.request.fragment)
        outbox.send()

    def _completed(self, one: _Watch, events: Events) -> list[Encoding]:
        """Take the next events of a watch. Return the encodings that are complete with them."""
        use, encode_page = self._outbox.use, self._encodings.encoders[self._outbox.format]
        if one.unfinished is None:
            if (revision := events.unfinished) is None:
                return [use(events.encoded(encode_page))]
            one.unfinished = _Unfinished(revision, use(self._encodings.of_revision(revision, events, one.selection)))
        revision, encoding = one.unfinished
        later = dict(events.changes)
        encoding.add_new(revision, later.pop(revision, []), events.has_previous)
        if events.last < revision:
            return []
        one.unfinished = None
        encoding.finish()
        if later:  # a watch that fell behind in the middle of a revision may get its rest and others in one page
            return [encoding, use(encode_page(Events(events.last, list(later.items()), events.has_previous)))]
        return [encoding]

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
        return not self._outbox.queue

    def _respond(self, response: WatchResponse, revision: int | None = None) -> None:
        header = self.context.header() if revision is None else self.context.backend.header(revision)
        self._outbox.add(header + encode(response))
        self._outbox.send()


def _reason(error: RpcError) -> str:
    """Return an error as Go prints it: clients compare the reason for a cancelled watch with this text."""
    return f"{_RPC_ERROR}code = {error.code.name.title().replace('_', '')} desc = {error.message}"
