"""All watches of a client, on the connection that it has now: asked for anew when that is lost."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from copy import copy
from random import Random
from typing import Any

from paxoskv.client import answers, events
from paxoskv.client.answers import Refusal
from paxoskv.client.connection import Connection
from paxoskv.client.events import Mark, WatchResponse, WatchStream
from paxoskv.client.request import backoff_s
from paxoskv.errors import BadRequest, Compacted, Overloaded, PaxoskvError, PermissionDenied
from paxoskv.net import protocol
from paxoskv.net.frames import frame

_REFUSALS_BEFORE_LEAVING = 3


class WatchStreams:
    """Asks for every watch on every new connection, from where it stands, and hands it what comes (P29).

    take_number: gives numbers to requests. has_room: whether one more may be sent: a node refuses those beyond a limit.
    leave: gives up the connection, for a reason.
    confirmed_s: loop time at which it was last known that the watches are up to date, or at least fed.
    asking: watches that a node still has to be asked for. unanswered: requests for watches that are under way.

    Every watch that begins brings news of progress to all others, and there may be ten thousand. So that is noted once
    for those that are level; `_uneven` are looked at one by one: they stand since a moment ago, or were told a revision
    in part. `_curious`: those whose readers wait for progress as well.
    """

    def __init__(
        self,
        take_number: Callable[[], int],
        has_room: Callable[[Connection], bool],
        leave: Callable[[str], None],
        random: Random,
    ) -> None:
        self.confirmed_s = 0.0
        self._take_number = take_number
        self._has_room = has_room
        self._leave = leave
        self._random = random
        self._loop = asyncio.get_running_loop()
        self._connection: Connection | None = None
        self._open: dict[WatchStream, None] = {}
        self._by_number: dict[int, WatchStream] = {}
        self.asking: dict[WatchStream, None] = {}
        self.unanswered: set[int] = set()
        self._mark = Mark()
        self._uneven: dict[WatchStream, None] = {}
        self._curious: dict[WatchStream, None] = {}

    def __len__(self) -> int:
        return len(self._open)

    # For watches

    def open(self, stream: WatchStream) -> None:
        """Begin a watch."""
        self._open[stream] = None
        self._ask(stream)

    def close(self, stream: WatchStream) -> None:
        """End a watch; nothing more comes for it."""
        self._open.pop(stream, None)
        self._curious.pop(stream, None)
        self._cancel(stream)

    def refill(self, stream: WatchStream) -> None:
        """Something was read: go on with a watch that was stopped because too much waited."""
        if not stream.number and stream.timer is None and stream.has_room and stream in self._open:
            self._ask(stream)

    def tell_progress(self, stream: WatchStream) -> None:
        """Set `news` of a watch, once, as soon as it has been told everything up to a later revision."""
        self._curious[stream] = None

    def fail_all(self, error: PaxoskvError) -> None:
        """No watch can go on: the client is closed, or no node will serve it."""
        for stream in list(self._open):
            stream.fail(copy(error))
        self._open.clear()
        self._by_number.clear()
        self.asking.clear()
        self._uneven.clear()
        self._curious.clear()

    # For the channel

    def adopt(self, connection: Connection) -> None:
        """Go on with every watch on this connection, after `lose`."""
        self._connection = connection
        self.asking = {stream: None for stream in self._open if stream.error is None and not stream.is_full}
        self.pump()

    def lose(self) -> None:
        """The connection is gone."""
        self._connection = None
        self._by_number.clear()
        self.unanswered.clear()
        self._uneven.clear()
        for stream in self._open:
            stream.interrupt()
        self._mark = Mark()

    def pump(self) -> None:
        """Ask for what was not asked for yet, as far as the connection takes it."""
        connection = self._connection
        while self.asking and connection is not None and self._has_room(connection):
            stream = next(iter(self.asking))
            del self.asking[stream]
            if stream in self._open and not stream.number and stream.error is None:
                self._request(stream, connection)

    def on_answer(self, connection: Connection, request: int, status: int, answer: tuple[Any, ...]) -> None:
        """Take what belongs to a watch; what comes for one that has ended finds nobody. Raises: ProtocolError."""
        self.unanswered.discard(request)
        stream = self._by_number.get(request)
        if stream is None:
            return
        if status == protocol.OK:
            answers.sync_answer(answer)
            connection.proven = stream.stands = stream.has_stood = True
            stream.retries = 0
            self._uneven[stream] = None
        else:
            self._on_ended(stream, answers.refusal(answer))

    def on_events(self, answer: tuple[Any, ...]) -> None:
        """Take what watches of the same keys are told. Raises: ProtocolError."""
        told: dict[int, WatchResponse] = {}
        for watch in events.addressees(answer):
            stream = self._by_number.get(watch)
            if stream is not None:
                if stream.cut not in told:
                    told[stream.cut] = events.told(answer, stream.cut)
                stream.take(told[stream.cut])
                if stream.is_partial:
                    self._uneven[stream] = None
                if stream.is_full:
                    self._cancel(stream)
        self.confirmed_s = self._loop.time()

    def on_progress(self, revision: int, is_fresh: bool) -> None:
        """Every watch that stands has been told all up to a revision. is_fresh: by a node in touch with the others."""
        if is_fresh:
            self.confirmed_s = self._loop.time()
        uneven, self._uneven = self._uneven, {}
        for stream in uneven:
            if stream.stands:
                self._tell_one(stream, revision)
        if revision > self._mark.revision:
            self._mark.revision = revision
            if self._curious:
                self._loop.call_soon(self._satisfy)  # once for all marks of this turn

    # Inside

    def _tell_one(self, stream: WatchStream, revision: int) -> None:
        """Tell a watch that stands, and is not level, that it has been told everything up to a revision."""
        if revision >= stream.next_revision:
            stream.take(WatchResponse(revision))
        if stream.is_partial or revision < self._mark.revision:
            self._uneven[stream] = None
        else:
            stream.follow(self._mark)

    def _satisfy(self) -> None:
        """Let those who wait for progress look at it."""
        curious, self._curious = self._curious, {}
        for stream in curious:
            stream.news.set()

    def _ask(self, stream: WatchStream) -> None:
        self.asking[stream] = None
        self.pump()

    def _request(self, stream: WatchStream, connection: Connection) -> None:
        stream.number = self._take_number()
        self._by_number[stream.number] = stream
        self.unanswered.add(stream.number)
        fields = (*stream.interval, stream.next_revision, stream.options)
        connection.send_frame(frame(protocol.encode(protocol.WATCH, stream.number, *fields)))

    def _cancel(self, stream: WatchStream) -> None:
        """Ask the node to tell no more. Where that cannot be sent, what still comes finds nobody."""
        number = stream.number
        stream.interrupt()
        if self._by_number.pop(number, None) is not None and self._connection is not None:
            self._connection.send_frame(frame(protocol.encode(protocol.CANCEL, self._take_number(), number)))

    def _on_ended(self, stream: WatchStream, refusal: Refusal) -> None:
        """A node tells a watch no more: go on with it after a pause, elsewhere if this node cannot, or let it fail."""
        self._by_number.pop(stream.number, None)
        final = _final(refusal, stream.has_stood)
        if final is not None:
            stream.fail(final)
            return
        stream.interrupt()
        stream.retries += 1
        pause_s = max(backoff_s(stream.retries, self._random), refusal.retry_after_s)
        stream.timer = self._loop.call_later(pause_s, self._retry, stream)
        is_busy = refusal.status == protocol.OVERLOADED  # with other requests of ours, and serves them
        helpless = not is_busy and stream.retries % _REFUSALS_BEFORE_LEAVING == 0
        if helpless or refusal.status == protocol.SHUTTING_DOWN:
            self._leave(refusal.message)

    def _retry(self, stream: WatchStream) -> None:
        stream.timer = None
        self._ask(stream)


def _final(refusal: Refusal, has_stood: bool) -> PaxoskvError | None:
    """Return the error of a watch that no node can go on with, None if another attempt makes sense."""
    if refusal.status == protocol.COMPACTED:
        return Compacted(refusal.message, refusal.detail)
    if refusal.status == protocol.DENIED:
        return PermissionDenied(refusal.message)
    if refusal.status in (protocol.BAD_REQUEST, protocol.TOO_LARGE):
        return BadRequest(refusal.message)
    if refusal.status == protocol.TOO_MANY_WATCHES and not has_stood:
        return Overloaded(f"the watch could not start: {refusal.message}", refusal.retry_after_s)
    return None
