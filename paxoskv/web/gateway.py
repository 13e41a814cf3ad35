"""etcd's JSON gateway: each POST below /v3/ becomes a call of `paxoskv.etcd`, and its responses become JSON."""

from __future__ import annotations

import asyncio
import json
import re
import zlib
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import msgspec
from aiohttp import HttpVersion11, web

from paxoskv.etcd import errors
from paxoskv.etcd.api import ROUTES, Api
from paxoskv.etcd.context import FIELDS_MAX
from paxoskv.etcd.methods import Method
from paxoskv.grpc.pacer import Pacer
from paxoskv.grpc.protobuf import encode
from paxoskv.grpc.protojson import from_json, transcode
from paxoskv.grpc.server import STUCK_S
from paxoskv.grpc.status import Code, RpcError

BODY_BYTES_MAX = 3 << 20
"""The largest request fits, in base64."""
BODIES_BYTES_MAX = 256 << 20
"""Of all open requests together (P33)."""
RESPONSES_BYTES_MAX = 256 << 20
"""While clients have yet to read this much, further large responses fail (H5)."""
BODY_S = 30.0
_SLICE_S, _INFLATE_S = 0.002, 0.01
_QUEUED_BYTES_MAX = 256 << 10

_METHODS = {url: route.method for route in ROUTES.values() for url in route.method.urls.split()}
_METADATA = {
    "Authorization": b"authorization",
    "Grpc-Metadata-Token": b"token",
    "Grpc-Metadata-Hasleader": b"hasleader",
}
_STATUSES = {
    Code.INVALID_ARGUMENT: 400,
    Code.FAILED_PRECONDITION: 400,
    Code.OUT_OF_RANGE: 400,
    Code.UNAUTHENTICATED: 401,
    Code.PERMISSION_DENIED: 403,
    Code.NOT_FOUND: 404,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.UNIMPLEMENTED: 501,
    Code.UNAVAILABLE: 503,
}
_NOT_SPACE = re.compile(r"\S")


class Gateway:
    """Answers the requests below /v3/ and /v3beta/."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self._bodies_bytes = self._responses_bytes = 0
        self._pacer = api.grpc.pacer

    async def answer(self, request: web.Request) -> web.StreamResponse:
        """Answer one request. The path of the method is in `match_info`."""
        method = _METHODS.get(request.match_info["method"])
        if method is None:
            return failure(RpcError(Code.NOT_FOUND, "Not Found"))
        body, call = bytearray(), _JsonCall(request, method.path)
        try:
            await self._read(request, body)
            if self._api.grpc.is_leaving:  # the node may end between applying a write and answering it
                raise errors.stopped()
            call.requests.extend(parse(method, body))
            self._api.dispatch(call, method.path.encode(), b"" if method.has_requests else call.requests.popleft())
            response = await call.next_response()
            if method.has_responses:
                return await _stream(request, method, call, response, self._pacer)
            if response is not None and len(response) > _QUEUED_BYTES_MAX:
                return await self._send_large(request, method, response)
            return web.Response(body=await _json(method, response or b"", self._pacer), content_type="application/json")
        except RpcError as error:
            return failure(error)
        finally:
            self._bodies_bytes -= len(body)
            call.cancel()

    async def _send_large(self, request: web.Request, method: Method[Any, Any], message: bytes) -> web.StreamResponse:
        if self._responses_bytes > RESPONSES_BYTES_MAX:
            raise errors.own(Code.UNAVAILABLE, "the response was dropped: too many large ones wait for their clients")
        response = _streamed_response(request)
        self._responses_bytes += len(message)
        try:
            with _disconnecting(request):
                await response.prepare(request)
                async for text in _slices(method, message, self._pacer):
                    async with asyncio.timeout(STUCK_S):
                        await response.write(text)
        finally:
            self._responses_bytes -= len(message)
        return response

    async def _read(self, request: web.Request, body: bytearray) -> None:
        inflater = _inflater(request.headers["Content-Encoding"]) if "Content-Encoding" in request.headers else None
        try:
            async with asyncio.timeout(BODY_S):
                async for received in request.content.iter_any():
                    chunk = received
                    if inflater is not None and not inflater.eof:
                        await self._pacer.reserve(_INFLATE_S)
                        chunk = inflater.decompress(received, BODY_BYTES_MAX + 1 - len(body))
                    body += chunk
                    self._bodies_bytes += len(chunk)
                    if len(body) > BODY_BYTES_MAX:
                        raise errors.too_large()
                    if self._bodies_bytes > BODIES_BYTES_MAX:
                        raise errors.too_many_requests()
        except (TimeoutError, ConnectionError, web.RequestPayloadError, zlib.error):
            raise errors.own(
                Code.INVALID_ARGUMENT, f"the request is damaged, or not complete after {BODY_S:g} s"
            ) from None


def _inflater(encoding: str) -> zlib._Decompress | None:
    """Return what decodes a body with this Content-Encoding, or None if it is plain. Raises: RpcError."""
    if encoding.lower() in ("br", "zstd"):
        raise errors.own(Code.INVALID_ARGUMENT, f"Content-Encoding {encoding} is not supported: use gzip, or none")
    return zlib.decompressobj(zlib.MAX_WBITS | 32) if encoding.lower() in ("gzip", "deflate") else None


def parse(method: Method[Any, Any], body: bytes | bytearray) -> list[bytes]:
    """Return the encoded requests in a body: one JSON object, or several for a stream. Raises: RpcError."""
    if sum(map(body.count, b",{[")) > FIELDS_MAX:
        raise errors.too_large()
    requests: list[bytes] = []
    try:
        text, at = body.decode(), 0
        while (start := _NOT_SPACE.search(text, at)) and (method.has_requests or not requests):
            document, at = json.JSONDecoder().raw_decode(text, start.start())
            requests.append(encode(from_json(method.request, document)))
    except (ValueError, RecursionError) as error:
        raise RpcError(Code.INVALID_ARGUMENT, f"the request is not valid: {error}") from None
    return requests or [b""]


async def _slices(method: Method[Any, Any], response: bytes, pacer: Pacer) -> AsyncIterator[bytes]:
    """Yield the JSON of a response. Other work runs between its slices."""
    for number, text in enumerate(transcode(method.response, response)):
        if number:
            await asyncio.sleep(0)
            await pacer.reserve(_SLICE_S)
        yield text


async def _json(method: Method[Any, Any], response: bytes, pacer: Pacer) -> bytes:
    return b"".join([text async for text in _slices(method, response, pacer)])


def json_response(document: dict[str, Any], status: int = 200) -> web.Response:
    """Return JSON without spaces, as etcd writes it: scripts search it as text."""
    return web.Response(status=status, body=msgspec.json.encode(document), content_type="application/json")


def failure(error: RpcError) -> web.Response:
    """Return the response for a failed call."""
    return json_response(
        {"error": error.message, "message": error.message, "code": error.code}, _STATUSES.get(error.code, 500)
    )


async def _stream(
    request: web.Request, method: Method[Any, Any], call: _JsonCall, message: bytes | None, pacer: Pacer
) -> web.StreamResponse:
    """Send each response as one line in one chunk: some clients parse chunks, not lines."""
    response = _streamed_response(request)

    async def send(line: bytes) -> None:
        async with asyncio.timeout(STUCK_S):
            await response.write(line + b"\n")

    with _disconnecting(request):
        await response.prepare(request)
        try:
            while message is not None:
                await send(b'{"result":%b}' % await _json(method, message, pacer))
                message = await call.next_response()
        except RpcError as error:
            status = _STATUSES.get(error.code, 500)
            details = {"grpc_code": error.code, "http_code": status, "message": error.message}
            await send(msgspec.json.encode({"error": details}))
    return response


def _streamed_response(request: web.Request) -> web.StreamResponse:
    """Return a JSON response whose length is not known in advance."""
    response = web.StreamResponse(headers={"Content-Type": "application/json"})
    if request.version < HttpVersion11:
        response.force_close()  # there are no chunks to mark the end, and aiohttp would honour "keep-alive"
    return response


@contextmanager
def _disconnecting(request: web.Request) -> Iterator[None]:
    """Close the connection if the client has gone, or reads nothing."""
    try:
        yield
    except (TimeoutError, ConnectionError):
        if request.transport is not None:
            request.transport.abort()


class _JsonCall:
    """A `paxoskv.etcd.context.Call` whose requests are all there at its beginning."""

    def __init__(self, request: web.Request, path: str) -> None:
        given = {name: request.headers[header] for header, name in _METADATA.items() if header in request.headers}
        self.metadata: Mapping[bytes, bytes] = {
            name: text.encode(errors="replace") for name, text in {b":path": path, **given}.items()
        }
        self.peername = request.remote or ""
        # A certificate is no login here, as in etcd: it may be that of a proxy which passes on everybody's requests.
        self.certificate: dict[str, Any] | None = None
        self.requests: deque[bytes] = deque()
        self.is_open = True
        self.on_cancel: Callable[[], object] | None = None
        self._responses: asyncio.Queue[bytes | RpcError | None] = asyncio.Queue()
        self._queued_bytes = 0
        self._held: deque[Callable[[], object]] = deque()

    async def next_response(self) -> bytes | None:
        """Wait for a response. Return None after the last one. Raises: RpcError."""
        while self._held and self.is_writable:
            self._held.popleft()()
        if not self._responses.empty():
            await asyncio.sleep(0)  # a long backlog must not hold up the node
        if isinstance(response := await self._responses.get(), RpcError):
            raise response
        self._queued_bytes -= len(response or b"")
        return response

    def cancel(self) -> None:
        """The request is over."""
        was_open, self.is_open = self.is_open, False
        if was_open and self.on_cancel is not None:
            self.on_cancel()

    @property
    def peer(self) -> _JsonCall:
        return self

    @property
    def is_writable(self) -> bool:
        return self.is_open and self._queued_bytes < _QUEUED_BYTES_MAX

    def hold(self, work: Callable[[], object]) -> None:
        self._held.append(work)

    async def receive(self) -> bytes | None:
        await asyncio.sleep(0)
        return self.take()

    def take(self) -> bytes | None:
        return self.requests.popleft() if self.requests else None

    def send(self, message: bytes) -> None:
        self._queued_bytes += len(message)
        self._responses.put_nowait(message)

    def finish(self, message: bytes) -> None:
        self.send(message)
        self.end()

    def end(self) -> None:
        self.is_open = False
        self._responses.put_nowait(None)

    def fail(self, error: RpcError) -> None:
        self.is_open = False
        self._responses.put_nowait(error)
