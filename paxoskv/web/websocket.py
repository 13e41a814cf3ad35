"""The streams of etcd's JSON gateway over WebSocket: each message is a request or a response."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from functools import partial
from typing import Any

from aiohttp import WSMsgType, web

from paxoskv.etcd.methods import Method
from paxoskv.grpc.server import STUCK_S
from paxoskv.grpc.status import Code, RpcError
from paxoskv.scheduler import Budget
from paxoskv.web.calls import STREAMED_BYTES_MAX, HttpCall
from paxoskv.web.gateway import METHODS, Gateway, disconnecting, documents, failure, parse, stream_failure

_BEARER = "Bearer"
"""Clients that cannot set headers offer this subprotocol, and their token as a second one."""
_BYTE_S = 1e-6


async def answer(gateway: Gateway, request: web.Request) -> web.StreamResponse:
    """Answer a GET below /v3/. The path of the method is in `match_info`."""
    method = METHODS.get(request.match_info["method"])
    if method is None:
        return failure(RpcError(Code.NOT_FOUND, "Not Found"))
    socket = web.WebSocketResponse(protocols=[_BEARER], compress=False, max_msg_size=STREAMED_BYTES_MAX)
    if not method.has_responses or not socket.can_prepare(request):
        raise web.HTTPMethodNotAllowed("GET", ["POST"], text="use POST, or WebSocket for a method that streams\n")
    scheme, _, token = request.headers.get("Sec-WebSocket-Protocol", "").partition(",")
    call = HttpCall(request, method.path, gateway.api.grpc.backlog, token.strip() if scheme == _BEARER else "")
    try:
        with disconnecting(request):
            await socket.prepare(request)
            await _serve(gateway, method, call, socket)
            await socket.close()
    finally:
        call.cancel()
    return socket


async def _serve(gateway: Gateway, method: Method[Any, Any], call: HttpCall, socket: web.WebSocketResponse) -> None:
    budget = gateway.api.grpc.budget
    call.read_more = partial(_read, method, call, socket, budget)
    reader: asyncio.Task[None] | None = None
    try:
        if not method.has_requests:
            if (only := await call.read_more()) is None:
                return
            call.requests.appendleft(only)
            reader = asyncio.create_task(_ignore_requests(socket), name="WebSocket reader")
        gateway.begin(method, call)
        async with aclosing(documents(method, call, await call.next_response(), budget)) as texts:
            async for text in texts:
                await _send(socket, text)
    except RpcError as error:
        await _send(socket, stream_failure(error))
    finally:
        if reader is not None:
            reader.cancel()


async def _read(
    method: Method[Any, Any], call: HttpCall, socket: web.WebSocketResponse, budget: Budget
) -> bytes | None:
    """Wait for the next request. Return None once the socket closes. Raises: RpcError."""
    message = await socket.receive()
    if message.type not in (WSMsgType.TEXT, WSMsgType.BINARY):
        return None
    await budget.reserve(len(message.data) * _BYTE_S)
    call.requests.extend(parse(method, message.data.encode() if message.type == WSMsgType.TEXT else message.data))
    return call.take()


async def _ignore_requests(socket: web.WebSocketResponse) -> None:
    """aiohttp answers pings and the closing handshake only while somebody reads."""
    async for _ in socket:
        await asyncio.sleep(0)


async def _send(socket: web.WebSocketResponse, text: bytes) -> None:
    async with asyncio.timeout(STUCK_S):
        await socket.send_frame(text, WSMsgType.TEXT)
