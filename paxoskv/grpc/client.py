"""The client side of gRPC: one connection with any number of calls. It neither retries nor reconnects."""

from __future__ import annotations

import asyncio
import time
from functools import lru_cache, partial
from ssl import SSLContext
from typing import Self
from urllib.parse import unquote_to_bytes

from paxoskv.grpc import hpack, http2
from paxoskv.grpc.http2 import DATA, END_HEADERS, END_STREAM, FRAME_BYTES_MAX, HEADERS, MESSAGE_HEAD, frame
from paxoskv.grpc.receive_buffer import Inbox
from paxoskv.grpc.status import Code, RpcError
from paxoskv.internal.time_budget import LoopScheduler

MESSAGE_BYTES_MAX = 512 << 20
_WINDOW_STEP = 1 << 20
_CODES = {b"%d" % code: code for code in Code}


def new_channel(host: str, port: int, ssl: SSLContext | None) -> Channel:
    """Return the protocol for a connection that the caller makes. `ssl` is changed to ask for HTTP/2."""
    if ssl is not None:
        ssl.set_alpn_protocols(["h2"])
    authority = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    return Channel(b"http" if ssl is None else b"https", authority.encode())


async def connect(host: str, port: int, ssl: SSLContext | None = None) -> Channel:
    """Return a connection to a server. ssl: as for `new_channel`. Raises: OSError."""
    channel = new_channel(host, port, ssl)
    try:
        await asyncio.get_running_loop().create_connection(lambda: channel, host, port, ssl=ssl)
    except asyncio.CancelledError:
        channel.connection_lost(None)  # uvloop closes the transport without this call
        raise
    return channel


@lru_cache(256)
def _header_block(scheme: bytes, authority: bytes, path: str, *metadata: tuple[bytes, bytes]) -> bytes:
    request = {b":method": b"POST", b":scheme": scheme, b":path": path.encode(), b":authority": authority}
    return hpack.encode({**request, b"content-type": b"application/grpc", b"te": b"trailers", **dict(metadata)})


class Channel(http2.Connection["ClientCall"]):
    """A connection to a server, closed at the end of `async with`. metadata: headers to send with every call."""

    def __init__(self, scheme: bytes, authority: bytes) -> None:
        super().__init__(b"", LoopScheduler(asyncio.get_running_loop(), time.monotonic))
        self.metadata: dict[bytes, bytes] = {}
        self._origin = scheme, authority
        self._lost = asyncio.Event()
        self._queue = asyncio.Lock()
        self._changed = asyncio.Event()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.transport.abort()
        await self._lost.wait()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.write(http2.PREFACE)
        self.send_settings({http2.ENABLE_PUSH: 0, http2.INITIAL_WINDOW_SIZE: MESSAGE_BYTES_MAX + 2 * _WINDOW_STEP})

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._lost.set()
        self._changed.set()

    def _on_settings(self, flags: int, payload: bytes) -> None:
        super()._on_settings(flags, payload)
        self._changed.set()

    def drop(self, stream: ClientCall, reason: str) -> None:
        super().drop(stream, reason)
        self._changed.set()

    async def room(self) -> None:
        """Wait until the server's limit on streams allows another call, or the connection has ended."""
        async with self._queue:
            while len(self.streams) >= self.streams_max and self.closed_because is None:
                self._changed.clear()
                await self._changed.wait()

    def open(self, path: str) -> ClientCall:
        """Begin a call. Raises: RpcError, if the connection has ended."""
        call = ClientCall(self, self.begin(_header_block(*self._origin, path, *self.metadata.items())))
        self.streams[call.id] = call
        return call

    def begin(self, header_block: bytes) -> int:
        """Open a stream, and return its id. Raises: RpcError, if the connection has ended."""
        if self.closed_because is not None:
            raise RpcError(Code.UNAVAILABLE, self.closed_because)
        self.last_stream = stream = self.last_stream + 1 | 1
        kind = HEADERS
        while len(header_block) > FRAME_BYTES_MAX:
            self.write(frame(kind, 0, stream, header_block[:FRAME_BYTES_MAX]))
            kind, header_block = http2.CONTINUATION, header_block[FRAME_BYTES_MAX:]
        self.write(frame(kind, END_HEADERS, stream, header_block))
        return stream

    def send_only(self, call: ClientCall, request: bytes) -> None:
        """Send the only request of a call: in one frame, if it fits."""
        data = MESSAGE_HEAD.pack(0, len(request)) + request
        if len(data) <= min(FRAME_BYTES_MAX, call.window, self.window) and self.has_room():
            self.window -= len(data)
            self.messages_sent += 1
            self.write(frame(DATA, END_STREAM, call.id, data))
        else:
            call.send(request)
            call.end()

    async def unary(self, path: str, request: bytes) -> bytes:
        """Send one request, and return its response. Calls beyond the server's limit wait. Raises: RpcError."""
        if len(self.streams) >= self.streams_max:
            await self.room()
        with self.open(path) as call:
            self.send_only(call, request)
            response = await call.receive()
            if response is None or await call.receive() is not None:
                raise RpcError(Code.INTERNAL, f"{path} did not send exactly one response")
            return response

    def on_headers(self, stream: int, headers: hpack.Headers, is_last: int, size: int) -> None:
        if (call := self.streams.get(stream)) is not None and (is_last or headers.get(b":status") != b"200"):
            call.on_trailers(headers)

    def on_goaway(self, last_stream: int, reason: str) -> None:
        self.close(f"the server closes the connection: {reason or 'it gives no reason'}")


class ClientCall(http2.Stream):
    """One call, cancelled at the end of `with` unless it has ended."""

    def __init__(self, channel: Channel, stream: int) -> None:
        self.id = stream
        self.window = channel.stream_window
        self._channel = channel
        self._inbox = Inbox(MESSAGE_BYTES_MAX, self._on_read)
        self._status: tuple[Code, str] | None = None
        self._unreturned_bytes = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._channel.reset(self, http2.CANCEL, "the call was cancelled")

    def send(self, message: bytes) -> None:
        """Send a request. If the call has ended, `receive` tells why."""
        if self._status is None:
            self._channel.send_message(self, message)

    def end(self) -> None:
        """Say that no more requests follow."""
        if self._status is None:
            self._channel.after_messages(self, partial(self._channel.write, frame(DATA, END_STREAM, self.id)))

    async def receive(self) -> bytes | None:
        """Wait for the next response. Return None after the last one. Raises: RpcError."""
        try:
            message = await self._inbox.receive()
        except RpcError:
            self._check_status()  # which explains a message that is cut off
            raise
        if message is None:
            self._check_status()
        return message

    def _check_status(self) -> None:
        if self._status is not None and self._status[0] != Code.OK:
            raise RpcError(*self._status)

    def on_data(self, data: bytes, is_last: int) -> None:
        self._inbox.add(data, False)
        if is_last:
            self.on_trailers({})

    def on_trailers(self, trailers: hpack.Headers) -> None:
        """The server has ended the call."""
        text = unquote_to_bytes(trailers.get(b"grpc-message", b"the answer has no gRPC status"))
        self._status = _CODES.get(trailers.get(b"grpc-status", b""), Code.UNKNOWN), text.decode(errors="replace")
        self._channel.drop(self, "")

    def on_closed(self, reason: str) -> None:
        self._status = self._status or (Code.UNAVAILABLE, reason)
        self._inbox.add(b"", True)

    def _on_read(self, size: int) -> None:
        self._unreturned_bytes += size
        if self._unreturned_bytes >= _WINDOW_STEP and self._status is None:
            self._channel.widen(self.id, self._unreturned_bytes)
            self._unreturned_bytes = 0
