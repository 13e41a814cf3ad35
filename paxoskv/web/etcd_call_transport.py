"""A call of etcd's API that arrives over HTTP/1."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from typing import Any, NamedTuple

from aiohttp import web

from paxoskv.etcd.watch_event_encoding import SLICE_BYTES
from paxoskv.etcd.watch_send_queue import SharedParts
from paxoskv.grpc.protobuf import Parts
from paxoskv.grpc.server import SENT_BYTE_S, Server
from paxoskv.grpc.status import Code, RpcError
from paxoskv.internal.tcp_progress import STUCK_S, StallTimer

QUEUED_BYTES_MAX = 256 << 10
STREAMED_BYTES_MAX = 256 << 10
"""One request of a stream that stays open. A watch with the longest bounds fits."""
_SMALL_BYTES = 4 << 10
"""Responses of at most this size are not worth counting before they are in the transport."""
_PART_BYTES = 1 << 20
"""About the memory of the part of a large response that is being written."""

BEARER = "Bearer"
"""WebSocket clients that cannot set headers offer this subprotocol, and their token as a second one."""
_METADATA = {
    "Authorization": b"authorization",
    "Token": b"token",
    "Hasleader": b"hasleader",
    "Grpc-Metadata-Token": b"token",
    "Grpc-Metadata-Hasleader": b"hasleader",
    "Grpc-Timeout": b"grpc-timeout",
    "User-Agent": b"user-agent",
    "Client-Api-Version": b"client-api-version",
}


def address_of(request: web.Request) -> str:
    """Return the host and the port of a request's sender."""
    host, port, *_ = request.get_extra_info("peername") or ("unknown", 0)
    return f"{host}:{port}"


def subprotocol_token(headers: Mapping[str, str]) -> str:
    """Return the token among the subprotocols of a WebSocket, or ""."""
    scheme, _, token = headers.get("Sec-WebSocket-Protocol", "").partition(",")
    return token.strip() if scheme == BEARER else ""


def token_in(headers: Mapping[str, str]) -> str:
    """Return the token in the headers of a request, or ""."""
    token = headers.get("Grpc-Metadata-Token") or headers.get("Token") or headers.get("Authorization", "")
    return (subprotocol_token(headers) or token).removeprefix("Bearer ")


class _Failure(NamedTuple):
    """The end of a call. An RpcError in its place would form a cycle with its traceback, which holds the request."""

    code: Code
    message: str


class HttpCall:
    """A `paxoskv.etcd.call_context.Call`.

    requests: those that have arrived. read_more: waits for a further one, and returns None after the last.
    """

    def __init__(self, request: web.Request, path: str, server: Server, is_json: bool, token: str = "") -> None:
        self.is_json = is_json
        self._backlog, self._budget, self.transport = server.backlog, server.budget, request.transport
        headers, metadata = request.headers, {b":path": path.encode()}
        for header in filter(headers.__contains__, _METADATA):  # a loop over all names would slow down every call
            metadata[_METADATA[header]] = headers[header].encode(errors="replace")
        if token:
            metadata[b"token"] = token.encode(errors="replace")
        self.metadata: Mapping[bytes, bytes] = metadata
        self.peername = address_of(request)
        # A certificate is no login here, as in etcd: it may be that of a proxy which passes on everybody's requests.
        self.certificate: dict[str, Any] | None = None
        self.requests: deque[bytes] = deque()
        self.read_more: Callable[[], Awaitable[bytes | None]] | None = None
        self.is_open = True
        self.on_cancel: Callable[[], object] | None = None
        self.on_sent: Callable[[int], None] | None = None
        self._responses: asyncio.Queue[bytes | Parts | _Failure | None] = asyncio.Queue()
        self._queued_bytes = self._taken_bytes = self._counted_bytes = 0
        self._sending: list[Parts] = []
        self._taken_parts: Parts | None = None
        self._held: deque[Callable[[], object]] = deque()

    async def next_response(self) -> bytes | Parts | None:
        """Wait for a response. Return None after the last one. Raises: RpcError.

        The previous response has been written by now, and counts as queued until here.
        """
        self._queued_bytes, self._taken_bytes = self._queued_bytes - self._taken_bytes, 0
        if self._taken_parts is not None:
            self._sending.remove(self._taken_parts)
            self._taken_parts = None
        if self._counted_bytes:
            self._count()
        while self._held and self.is_writable:
            self._held.popleft()()
        if not self._responses.empty():
            await asyncio.sleep(0)  # a long backlog must not hold up the node
        if isinstance(response := await self._responses.get(), _Failure):
            raise RpcError(*response)
        if isinstance(response, Parts):
            self._taken_parts = response
        else:
            self._taken_bytes = len(response or b"")
        if self.on_sent is not None and response is not None:
            self.on_sent(len(response))
        return response

    def stall_timer(self) -> StallTimer:
        """Return a timer for a write, which disconnects a client that reads nothing. Raises: ConnectionError."""
        if self.transport is None or self.transport.is_closing():
            raise ConnectionResetError("the client has gone")
        return StallTimer(self.transport, STUCK_S)

    async def write(self, response: web.StreamResponse, data: bytes, head: bytes = b"") -> None:
        """Write `head` and `data` in pieces, as fast as the client reads. Raises: ConnectionError."""
        for at in range(0, len(data) or 1, QUEUED_BYTES_MAX):
            if at:
                await asyncio.sleep(0)
            piece = memoryview(data)[at : at + QUEUED_BYTES_MAX]
            with self.stall_timer():
                await response.write(head + piece if head and not at else piece)
            self._count()

    async def write_parts(self, response: web.StreamResponse, parts: Parts) -> None:
        """Write a large response as it is. Raises: ConnectionError."""
        async for part in self.paced(parts):
            await self.write(response, part)

    async def paced(self, parts: Parts) -> AsyncIterator[bytes]:
        """Yield the parts of a large response, and let other work run between them (P42)."""
        for part in filter(None, parts):
            yield part
            await asyncio.sleep(0)
            await self._budget.reserve(len(part) * SENT_BYTE_S)

    def _count(self) -> None:
        if self.transport is not None:
            self._counted_bytes = self._queued_bytes
            for parts in self._sending:  # alone, any response can be sent
                part_bytes = SLICE_BYTES if isinstance(parts, SharedParts) else _PART_BYTES
                self._counted_bytes += min(parts.held_bytes + part_bytes, self._backlog.bytes_max)
            self._backlog.count(self.transport, self._counted_bytes)

    def cancel(self) -> None:
        """The request is over."""
        for parts in self._sending:
            parts.discard()
        if self._counted_bytes:
            self._queued_bytes, self._sending = 0, []
            self._count()
        was_open, self.is_open = self.is_open, False
        if was_open and self.on_cancel is not None:
            self.on_cancel()
        # A call may be part of a cycle, and must not keep a request until the next garbage collection (P79).
        self.read_more = None
        self._held.clear()
        self.requests.clear()

    @property
    def peer(self) -> HttpCall:
        return self

    @property
    def is_writable(self) -> bool:
        return self.is_open and self._queued_bytes < QUEUED_BYTES_MAX and not self._sending

    def hold(self, work: Callable[[], object]) -> None:
        self._held.append(work)

    async def receive(self) -> bytes | None:
        await asyncio.sleep(0)
        return self.take() if self.requests or self.read_more is None else await self.read_more()

    def take(self) -> bytes | None:
        return self.requests.popleft() if self.requests else None

    def send(self, message: bytes) -> None:
        if self.is_open:
            self._queued_bytes += len(message)
            self._responses.put_nowait(message)
            if self._queued_bytes > _SMALL_BYTES:
                self._count()

    async def send_parts(self, parts: Parts) -> None:
        if self.is_open:
            self._sending.append(parts)
            self._responses.put_nowait(parts)
            self._count()

    def finish(self, message: bytes) -> None:
        self.send(message)
        self.end()

    def disconnect(self) -> None:
        if self.transport is not None:
            self.transport.abort()

    def end(self) -> None:
        self.is_open = False
        self._responses.put_nowait(None)

    def fail(self, error: RpcError) -> None:
        self.is_open = False
        self._responses.put_nowait(_Failure(error.code, error.message))
