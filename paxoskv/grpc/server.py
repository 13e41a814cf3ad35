"""The server side of gRPC: connections, and the calls on them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container
from functools import partial
from struct import Struct
from typing import Any

from paxoskv.grpc import hpack, http2
from paxoskv.grpc.http2 import DATA, END_HEADERS, END_STREAM, FRAME_BYTES_MAX, HEADERS, Violation, frame
from paxoskv.grpc.protobuf import Parts
from paxoskv.grpc.receive_buffer import Inbox
from paxoskv.grpc.stalls import Stalls
from paxoskv.grpc.status import Code, RpcError
from paxoskv.internal.memory_budget import SMALL_BYTES, MemoryBudget
from paxoskv.internal.tcp_progress import STUCK_S, StallTimer
from paxoskv.internal.time_budget import Budget

MESSAGE_BYTES_MAX = 2 << 20
STREAMS_MAX = 4096
"""Open calls on one connection. Clients queue further calls."""
CONNECTION_BYTES_MAX = 128 << 20
SERVER_BYTES_MAX = 512 << 20
"""Bytes of open requests, on one connection and on all of them together (P33)."""
RESERVED_BYTES = 256 << 10
"""Each connection may use this much even when others have used up the limit of the server.

It has as much again to open lasting calls, and SMALL_BYTES for their requests, so that uploads end none of them (P77).
"""
PING_PAUSE_S = 0.05
"""A ping that follows another one within this time is answered when the time is over.

To measure the link, Go's client sends a ping with every piece of data that it receives, unless one is unanswered.
Answering at once would double the system calls on both sides.
"""
HANDSHAKE_S = 15.0
SENT_BYTE_S = 2e-9
"""The estimated time to encode and send a byte of a large response."""

_UNFAIR_FACTOR = 4
_CALL_BYTES = 4 << 10
_MESSAGE_S, _BYTE_S = 30e-6, 0.3e-6
"""Estimates: the memory of an open call, and the time that a handler needs for a request of a stream."""
_WINDOW_STEP = 64 << 10
_STREAM_WINDOW = MESSAGE_BYTES_MAX + 2 * _WINDOW_STEP
"""Every message fits, also while one step of the window has not been returned yet."""
_SMALL_BYTES = 1 << 10
"""A call's only request or response of at most this size needs no check: `_CALL_BYTES` includes it."""
_LARGE_HEADERS = (
    f"grpc: a call may have {hpack.NAMES_MAX} headers with {hpack.LIST_BYTES_MAX} bytes: send less metadata"
)

_RESPONSE = {b":status": b"200", b"content-type": b"application/grpc"}
_RESPONSE_BLOCK = hpack.encode(_RESPONSE)
_OK_BLOCK = hpack.encode({b"grpc-status": b"0"})
_RESPONSE_HEAD = frame(HEADERS, END_HEADERS, 0, _RESPONSE_BLOCK)[:5]
_OK_HEAD = frame(HEADERS, END_HEADERS | END_STREAM, 0, _OK_BLOCK)[:5]
_before_message = Struct(f">5sI{len(_RESPONSE_BLOCK)}sIxIxI").pack
_after_message = Struct(f">5sI{len(_OK_BLOCK)}s").pack
_message_head = http2.MESSAGE_HEAD.unpack_from


class Server:
    """All gRPC connections of a port.

    dispatch: called with a call, its path and its request. It must not raise.
    streaming: paths whose clients send many messages. These calls are dispatched at once, with an empty request.
    lasting: paths whose calls stay open, such as those of watches.
    refuse: ends a call whose request is malformed or exceeds a limit.
    request_bytes: the memory of open calls. data_bytes: the part of it that their messages take. The limit for that
    part falls when memory is short. Calls that only wait are in the measured memory already.
    """

    def __init__(
        self,
        dispatch: Callable[[ServerCall, bytes, bytes], None],
        streaming: Container[bytes],
        backlog: MemoryBudget,
        budget: Budget,
    ) -> None:
        self.backlog = backlog
        self.dispatch = dispatch
        self.streaming = self.lasting = streaming
        self.refuse: Callable[[ServerCall, RpcError], None] = ServerCall.fail
        self.connections: dict[ServerConnection, None] = {}
        self.budget = budget
        self.request_bytes = self.data_bytes = 0
        self.request_bytes_max = self.data_bytes_max = SERVER_BYTES_MAX
        self.stalls: Stalls[ServerCall] = Stalls()
        self.has_spare_memory: Callable[[], bool] = lambda: False
        self.is_leaving = False

    def exceeds(self, share: float = 1) -> bool:
        """Whether the open calls take more than this share of a limit."""
        return self.request_bytes > share * self.request_bytes_max or self.data_bytes > share * self.data_bytes_max

    def check_uploads(self) -> None:
        """Find the uploads that may have to give way. To be called about four times a second."""
        peers = self.connections if self.exceeds(0.5) else ()
        sizes = {call: size for peer in peers for call in peer.streams.values() if (size := call.unfinished_bytes)}
        self.stalls.check(sizes, kept_bytes=min(self.request_bytes_max, self.data_bytes_max) // 2)

    def displace_uploads(self, growing: ServerCall) -> bool:
        """Refuse the uploads of strangers, and then the slowest, until a call has room. Return whether it has."""
        in_the_way = self.stalls.in_the_way
        while self.exceeds():
            if not in_the_way or (call := in_the_way.pop()) is growing:
                return False
            if call.unfinished_bytes:
                call.refuse_for_memory()
        return True

    def make_room_for(self, refused: ServerConnection) -> None:
        """Disconnect a client that holds far more than one that was refused. It may never finish its requests (H5).

        Lasting calls count against their client only if they take half of the limit, and so are what fills it.
        """
        are_spared = sum(peer.lasting_bytes for peer in self.connections) <= self.request_bytes_max // 2
        sizes = {peer: peer.request_bytes - peer.lasting_bytes * are_spared for peer in self.connections}
        largest = max(sizes, key=sizes.__getitem__)
        if sizes[largest] > _UNFAIR_FACTOR * refused.request_bytes:
            largest.transport.abort()

    def go_away(self, reason: str) -> None:
        """Accept no more calls. Clients make them elsewhere, and open calls go on."""
        self.is_leaving = True
        for connection in self.connections:
            connection.send_goaway(reason)

    def close(self, reason: str) -> None:
        """End all connections."""
        for connection in list(self.connections):
            connection.close(reason)


class ServerConnection(http2.Connection["ServerCall"]):
    """The connection of one client. peername: its address. certificate: its verified one, if it has shown any."""

    def __init__(self, server: Server) -> None:
        super().__init__(http2.PREFACE, server.budget)
        self.server = server
        self.request_bytes = 0
        self.lasting_bytes = self.streamed_bytes = 0  # its parts for lasting calls, and for their unread messages
        self.sending: list[Parts] = []
        self._next_pong_s = 0.0
        self._pings: list[bytes] = []
        self._timer: asyncio.TimerHandle | StallTimer = self.loop.call_later(HANDSHAKE_S, self._check_handshake)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.server.connections[self] = None
        self.server.backlog.add(self.transport, has_windows=True)
        self.peername = ":".join(map(str, (transport.get_extra_info("peername") or ())[:2]))
        self.certificate: dict[str, Any] | None = transport.get_extra_info("peercert")
        self.send_settings({http2.MAX_CONCURRENT_STREAMS: STREAMS_MAX, http2.INITIAL_WINDOW_SIZE: _STREAM_WINDOW})

    def connection_lost(self, exc: Exception | None) -> None:
        self._timer.cancel()
        del self.server.connections[self]
        self.server.backlog.forget(self.transport)
        super().connection_lost(exc)

    def close(self, reason: str, code: int = http2.NO_ERROR) -> None:
        if self.closed_because is None:
            self._abort_when_stuck()
        super().close(reason, code)

    def pause_writing(self) -> None:
        super().pause_writing()
        self._abort_when_stuck()

    def resume_writing(self) -> None:
        super().resume_writing()
        if self.closed_because is None:
            self._timer.cancel()

    def count_blocked(self, more_bytes: int) -> None:
        super().count_blocked(more_bytes)
        backlog = self.server.backlog
        # A small output is not counted again when it leaves, so it would seem to be stuck.
        queued_bytes = self.blocked_bytes + (self._output_bytes if self._output_bytes > SMALL_BYTES else 0)
        for parts in self.sending:
            queued_bytes += min(parts.held_bytes, backlog.bytes_max)  # alone, any response can be sent
        backlog.count(self.transport, queued_bytes)

    def _abort_when_stuck(self) -> None:
        self._timer.cancel()
        self._timer = StallTimer(self.transport, STUCK_S)

    def _check_handshake(self) -> None:
        if not self.has_settings:
            self.close(f"no SETTINGS within {HANDSHAKE_S:g} s", http2.PROTOCOL_ERROR)

    def on_ping(self, payload: bytes) -> None:
        self._pings.append(payload)
        if len(self._pings) > 1:
            return
        if (pause_s := self._next_pong_s - self.loop.time()) > 0:
            self.loop.call_later(pause_s, self._answer_pings)
        else:
            self._answer_pings()

    def _answer_pings(self) -> None:
        self._next_pong_s = self.loop.time() + PING_PAUSE_S
        for payload in self._pings:
            super().on_ping(payload)
        self._pings.clear()

    @property
    def last_accepted(self) -> int:
        return self.last_stream

    def on_headers(self, stream: int, headers: hpack.Headers, is_last: int, size: int) -> None:
        if not stream & 1:
            raise Violation(http2.PROTOCOL_ERROR, f"a client cannot open stream {stream}")
        if stream <= self.last_stream:
            raise Violation(http2.PROTOCOL_ERROR, f"stream {stream} was opened before")
        self.last_stream = stream
        call = self.streams[stream] = ServerCall(self, stream, headers)
        if len(self.streams) > STREAMS_MAX or self.server.is_leaving:
            self.count_overhead()
            self.reset(call, http2.REFUSED_STREAM, "too many streams")
        elif headers.get(b":method") != b"POST" or headers.get(b"content-type", b"")[:16] != b"application/grpc":
            if headers is hpack.TOO_LARGE:
                self.server.refuse(call, RpcError(Code.RESOURCE_EXHAUSTED, _LARGE_HEADERS))
            else:
                call.fail(RpcError(Code.INTERNAL, "only gRPC is served over HTTP/2: use HTTP/1.1 for the rest"), b"415")
        elif call.admit(path := headers.get(b":path", b""), _CALL_BYTES + size):
            if path in self.server.streaming:
                call.begin_streaming(path)
            if is_last:
                call.on_data(b"", is_last)


class ServerCall(http2.Stream):
    """One call. It ends with `finish`, `end` or `fail`; after that, or once the client has gone, nothing is sent.

    metadata: the headers of the request. on_cancel: called if the call ends before its handler ends it.
    """

    __slots__ = (
        "_call_bytes",
        "_data_bytes",
        "_has_answered",
        "_has_request_ended",
        "_inbox",
        "_is_dispatched",
        "_is_lasting",
        "_unreturned_bytes",
        "is_open",
        "metadata",
        "on_cancel",
        "peer",
    )

    is_json = False

    def __init__(self, connection: ServerConnection, stream: int, metadata: hpack.Headers) -> None:
        self.id = stream
        self.window = connection.stream_window
        self.peer = connection
        self.metadata = metadata
        self.is_open = True
        self.on_cancel: Callable[[], object] | None = None
        self._inbox: Inbox | None = None
        self._has_answered = self._has_request_ended = self._is_dispatched = self._is_lasting = False
        self._call_bytes = self._data_bytes = self._unreturned_bytes = 0

    # The request

    def begin_streaming(self, path: bytes) -> None:
        """Dispatch a call whose handler reads the requests with `receive`."""
        self._inbox, self._is_dispatched = Inbox(MESSAGE_BYTES_MAX, self._on_read), True
        self.peer.server.dispatch(self, path, b"")

    async def receive(self) -> bytes | None:
        """Wait for the next request. Return None after the last one. Raises: RpcError."""
        if self._inbox is None or (request := await self._inbox.receive()) is None:
            return None
        await self.peer.server.budget.reserve(_MESSAGE_S + len(request) * _BYTE_S)
        return request

    def take(self) -> bytes | None:
        """Return the next request if it is there already, and this turn has time for it. Raises: RpcError."""
        budget = self.peer.server.budget
        if self._inbox is None or not budget.has_time or (request := self._inbox.take()) is None:
            return None
        budget.spend(_MESSAGE_S + len(request) * _BYTE_S)
        return request

    def admit(self, path: bytes, size: int) -> bool:
        """Count the memory of a new call. If it is too much, cancel the call and return False."""
        peer, server = self.peer, self.peer.server
        self._call_bytes = size
        peer.request_bytes += size
        server.request_bytes += size
        if path in server.lasting:
            self._is_lasting = True
            peer.lasting_bytes += size
            if peer.lasting_bytes <= RESERVED_BYTES:
                return True
        is_full = server.request_bytes > server.request_bytes_max
        return (not is_full and peer.request_bytes <= CONNECTION_BYTES_MAX) or self._find_room(is_full)

    def _charge(self, size: int) -> bool:
        """Count a part of a message. If it is too much, cancel the call and return False."""
        peer = self.peer
        self._count_data(size)
        if self._is_lasting and peer.streamed_bytes <= SMALL_BYTES:
            return True
        is_full = peer.server.exceeds()
        return (not is_full and peer.request_bytes <= CONNECTION_BYTES_MAX) or self._find_room(is_full)

    def _find_room(self, is_full: bool) -> bool:
        """Return whether a call may go on beyond a limit, and cancel it if not. is_full: the limit is the server's."""
        peer, server = self.peer, self.peer.server
        if is_full:
            if self._fits_reserve():
                return True
            if peer.request_bytes <= CONNECTION_BYTES_MAX and server.displace_uploads(self):
                return self.is_open
            if server.request_bytes > server.request_bytes_max:  # a shortage of memory is not the fault of a client
                server.make_room_for(peer)
        self.refuse_for_memory()
        return False

    @property
    def unfinished_bytes(self) -> int:
        """The memory of a call that waits for its only request, or whose stream holds more than a small one, else 0."""
        is_waiting = not (self._is_dispatched or self._has_request_ended)
        has_unread = self._inbox is not None and len(self._inbox.buffer) > _CALL_BYTES
        return self._call_bytes + self._data_bytes if self.is_open and (is_waiting or has_unread) else 0

    def refuse_for_memory(self) -> None:
        """End the call, and cancel its handler. Clients resume a lasting call after UNAVAILABLE."""
        on_cancel, code = self.on_cancel, Code.UNAVAILABLE if self._is_lasting else Code.RESOURCE_EXHAUSTED
        error = RpcError(code, "grpc: too many bytes of requests are open: try again")
        self.peer.server.refuse(self, error)
        if on_cancel is not None:
            on_cancel()

    def _fits_reserve(self) -> bool:
        """The reserves of many connections add up. Beyond twice the limit, a large call needs spare memory (P76)."""
        server = self.peer.server
        is_allowed = self._call_bytes + self._data_bytes <= 2 * _CALL_BYTES or not server.exceeds(2)
        return self.peer.request_bytes <= RESERVED_BYTES and (is_allowed or server.has_spare_memory())

    def on_data(self, data: bytes, is_last: int) -> None:
        size = len(data)
        if self._has_request_ended:
            raise Violation(http2.STREAM_CLOSED, f"data follows the end of stream {self.id}")
        self._has_request_ended = is_last != 0
        if not self.is_open:
            return
        if is_last and self._inbox is None and size >= 5 and _message_head(data) == (0, size - 5):
            if size <= _SMALL_BYTES or self._charge(size):
                self.peer.server.dispatch(self, self.metadata.get(b":path", b""), data[5:])
        elif self._charge(size):
            self._collect(data)

    def _collect(self, data: bytes) -> None:
        inbox = self._inbox = self._inbox or Inbox(MESSAGE_BYTES_MAX, lambda size: None)
        if len(inbox.buffer) + len(data) + self._unreturned_bytes > _STREAM_WINDOW:
            raise Violation(http2.FLOW_CONTROL_ERROR, f"stream {self.id} exceeds its window")
        inbox.add(data, self._has_request_ended)
        if self._is_dispatched:
            return
        try:
            request = inbox.take()
        except RpcError as error:
            self.peer.server.refuse(self, error)
            return
        if request is not None:
            self._is_dispatched = True
            self.peer.server.dispatch(self, self.metadata.get(b":path", b""), request)
        elif inbox.has_ended:
            self.peer.server.refuse(self, RpcError(Code.INTERNAL, "grpc: the call ends without a complete request"))

    def _on_read(self, size: int) -> None:
        if not self.is_open:
            return
        self._count_data(-size)
        self._unreturned_bytes += size
        if self._unreturned_bytes >= _WINDOW_STEP:
            self.peer.widen(self.id, self._unreturned_bytes)
            self._unreturned_bytes = 0

    def _count_data(self, more_bytes: int) -> None:
        peer = self.peer
        self._data_bytes += more_bytes
        peer.request_bytes += more_bytes
        peer.server.request_bytes += more_bytes
        peer.server.data_bytes += more_bytes
        if self._is_lasting:
            peer.streamed_bytes += more_bytes

    def _release(self) -> None:
        if self._data_bytes:
            self._count_data(-self._data_bytes)
        peer, size, self._call_bytes = self.peer, self._call_bytes, 0
        peer.request_bytes -= size
        peer.server.request_bytes -= size
        if self._is_lasting:
            peer.lasting_bytes -= size

    def on_closed(self, reason: str) -> None:
        self._release()
        if self._inbox is not None:
            self._inbox.buffer.clear()
            self._inbox.add(b"", True)
        on_cancel = self.on_cancel if self.is_open else None
        self.is_open, self.on_cancel, self._inbox = False, None, None
        if on_cancel is not None:
            on_cancel()

    # The response

    @property
    def is_writable(self) -> bool:
        """Whether the client reads what is sent. If not, large responses should not even be built (H5)."""
        return self.is_open and self.peer.is_writable(self)

    def hold(self, work: Callable[[], object]) -> None:
        """Call `work` when the call becomes writable."""
        if self.is_open:
            self.peer.hold(self, work)

    def send(self, message: bytes) -> None:
        """Send one of many responses."""
        if self.is_open:
            self._begin_response()
            self.peer.send_message(self, message)

    async def send_parts(self, parts: Parts) -> None:
        """Send one large response as fast as the client reads. Nothing else may be sent on this call meanwhile."""
        peer = self.peer
        peer.sending.append(parts)
        try:
            self._send_part(http2.MESSAGE_HEAD.pack(0, len(parts)))
            while self.is_open:
                await asyncio.sleep(0)
                await self.writable()
                if (part := next(parts, None)) is None:
                    break
                self._send_part(part)
                await peer.server.budget.reserve(len(part) * SENT_BYTE_S)
        finally:
            parts.discard()
            peer.sending.remove(parts)
            peer.count_blocked(0)

    def _send_part(self, part: bytes) -> None:
        if self.is_open:
            self._begin_response()
            self.peer.messages_sent += 1
            self.peer.send_data(self, part)
            self.peer.count_blocked(0)  # the client is reading

    async def writable(self) -> None:
        """Wait until the client has room. The handler is cancelled if the call ends first."""
        while not self.is_writable:
            has_room = asyncio.Event()
            self.hold(has_room.set)
            await has_room.wait()

    def _begin_response(self) -> None:
        if not self._has_answered:
            self._has_answered = True
            self.peer.write(frame(HEADERS, END_HEADERS, self.id, _RESPONSE_BLOCK))

    def finish(self, message: bytes) -> None:
        """Send the only response, and end the call."""
        peer, stream, size = self.peer, self.id, len(message) + 5
        has_room = size <= _SMALL_BYTES or (size <= FRAME_BYTES_MAX and peer.has_room())
        fits = has_room and size <= self.window and size <= peer.window
        if not (fits and self.is_open and self._has_request_ended) or self._has_answered:
            self.send(message)
            self.end()
            return
        # Nearly all calls end here, so their three frames are built at once.
        head = _before_message(_RESPONSE_HEAD, stream, _RESPONSE_BLOCK, size << 8 | DATA, stream, size - 5)
        peer.write(head + message + _after_message(_OK_HEAD, stream, _OK_BLOCK))
        peer.window -= size
        peer.messages_sent += 1
        self.is_open, self.on_cancel = False, None
        self._release()
        del peer.streams[stream]

    def disconnect(self) -> None:
        """End the whole connection at once. Clients resume their streams after that."""
        self.peer.transport.abort()

    def end(self) -> None:
        """End the call with success."""
        self._end({b"grpc-status": b"0"})

    def fail(self, error: RpcError, http_status: bytes = b"200") -> None:
        """End the call with an error."""
        self._end({b"grpc-status": b"%d" % error.code, b"grpc-message": error.quoted.encode()}, http_status)

    def _end(self, trailers: dict[bytes, bytes], http_status: bytes = b"200") -> None:
        if self.is_open:
            self.is_open = False
            headers = {} if self._has_answered else {**_RESPONSE, b":status": http_status}
            self.peer.after_messages(self, partial(self._send_trailers, hpack.encode(headers | trailers)))

    def _send_trailers(self, block: bytes) -> None:
        self.peer.messages_sent += 1
        self.peer.write(frame(HEADERS, END_HEADERS | END_STREAM, self.id, block))
        if self._has_request_ended:
            self.peer.drop(self, "")
        else:
            self.peer.reset(self, http2.NO_ERROR, "")
