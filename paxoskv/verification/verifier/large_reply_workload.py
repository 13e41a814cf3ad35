"""Clients that ask every port of every node for large answers and events. They check nothing: no node may end.

Huge responses are not decoded, which would stop the other clients of this process for seconds.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import closing, suppress
from functools import partial
from typing import Any

import aiohttp

from paxoskv import connect
from paxoskv.errors import PaxoskvError
from paxoskv.etcd import messages as m, methods
from paxoskv.etcd.methods import Method
from paxoskv.grpc.client import connect as dial
from paxoskv.grpc.protobuf import decode, encode
from paxoskv.grpc.protojson import to_json
from paxoskv.grpc.status import RpcError
from paxoskv.launcher.ports import LOOPBACK
from paxoskv.net import protocol
from paxoskv.net.frames import frame
from paxoskv.node.settings import parse_address
from paxoskv.verification.testbed.cluster import Cluster
from paxoskv.verification.testbed.quota_exhaustion import PREFIX

WATCHERS = 2
"""For each node and protocol. All but the first watch a range of their own, so that they can share nothing."""
SLOW_BYTES_PER_S = 500_000
_DECODED_BYTES_MAX = 4096
_PAUSE_S = 1.0
_END = protocol.prefix_end(PREFIX)
_FAILURES = (PaxoskvError, RpcError, OSError, aiohttp.ClientError)


def readers(cluster: Cluster, revision: int) -> Iterator[Coroutine[object, object, None]]:
    """Yield endless loops that read and watch all that the fillers have written.

    revision: where the watches begin. On a busy machine they may be opened only after the delete.
    """
    for endpoint in cluster.endpoints:
        yield _repeat(partial(_scan, endpoint))
        for _ in range(WATCHERS):
            yield _repeat(partial(_watch, endpoint, revision))
    for port in _http_ports(cluster):
        yield _repeat(partial(_http, port, b"GET /page/keys?flat=1", b""))
        for ask in (_grpc, _json):
            yield _repeat(partial(ask, port, methods.RANGE, m.RangeRequest(PREFIX, _END)))
        for ask in (_grpc, _json, _websocket):
            for number in range(WATCHERS):
                watch = m.WatchCreateRequest(PREFIX, _END + bytes(number), revision, prev_kv=True)
                yield _repeat(partial(ask, port, methods.WATCH, m.WatchRequest(watch)))


def slow_watchers(cluster: Cluster, revision: int) -> Iterator[Coroutine[object, object, None]]:
    """Yield an endless loop for each node that reads the same events steadily, but slowly."""
    watch = m.WatchRequest(m.WatchCreateRequest(PREFIX, _END, revision, prev_kv=True))
    for port in _http_ports(cluster):
        yield _repeat(partial(_json, port, methods.WATCH, watch, 1 / SLOW_BYTES_PER_S))


async def delete(cluster: Cluster, number: int) -> None:
    """Delete all keys of the fillers at once, and get their values. Each number takes the next node and protocol."""
    if ports := _http_ports(cluster):
        port, ask = ports[number % len(ports)], (_grpc, _json)[number % 2]
        with suppress(*_FAILURES):  # a node may refuse, and the caller deletes what is left
            await ask(port, methods.DELETE_RANGE, m.DeleteRangeRequest(PREFIX, _END, prev_kv=True))


def _http_ports(cluster: Cluster) -> list[int]:
    return cluster.http_ports if cluster.member(cluster.nodes[0]).addresses.http else []


async def _repeat(ask: Callable[[], Awaitable[None]]) -> None:
    task = asyncio.current_task()
    assert task is not None, "this runs in a task"
    while not task.cancelling():  # an error while a client closes may take the place of the cancellation
        with suppress(*_FAILURES):
            await ask()
        await asyncio.sleep(_PAUSE_S)


async def _scan(endpoint: str) -> None:
    async with connect(endpoint) as kv:
        async for _ in kv.scan(PREFIX):
            pass


async def _watch(endpoint: str, revision: int) -> None:
    hello = protocol.encode(protocol.MAGIC, protocol.PROTOCOL)
    watch = protocol.encode(protocol.WATCH, 1, PREFIX, _END, revision, protocol.PREVIOUS)
    await _drain(parse_address(endpoint).port, frame(hello) + frame(watch))


async def _grpc(port: int, method: Method[Any, Any], request: Any) -> None:
    async with await dial(LOOPBACK, port) as channel:
        if not method.has_responses:
            await channel.unary(method.path, encode(request))
            return
        with channel.open(method.path) as call:
            call.send(encode(request))
            while (response := await call.receive()) is not None:
                if len(response) <= _DECODED_BYTES_MAX and decode(method.response, response).canceled:
                    return


async def _json(port: int, method: Method[Any, Any], request: Any, byte_s: float = 0) -> None:
    await _http(port, f"POST {_path(method)}".encode(), json.dumps(to_json(request)).encode(), byte_s)


async def _websocket(port: int, method: Method[Any, Any], request: Any) -> None:
    url = f"http://{LOOPBACK}:{port}{_path(method)}"
    async with aiohttp.ClientSession() as http, http.ws_connect(url, max_msg_size=0) as socket:
        await socket.send_json(to_json(request))
        async for _ in socket:
            pass


def _path(method: Method[Any, Any]) -> str:
    return f"/v3/{method.urls.split()[0]}"


async def _http(port: int, target: bytes, body: bytes, byte_s: float = 0) -> None:
    headers = b"Host: localhost\r\nConnection: close\r\nContent-Length: %d" % len(body)
    await _drain(port, b"%b HTTP/1.1\r\n%b\r\n\r\n%b" % (target, headers, body), byte_s)


async def _drain(port: int, request: bytes, byte_s: float = 0) -> None:
    reader, writer = await asyncio.open_connection(LOOPBACK, port)
    with closing(writer):
        writer.write(request)
        while data := await reader.read(1 << 20):  # noqa: ASYNC110 - the pause sets the rate
            await asyncio.sleep(len(data) * byte_s)
