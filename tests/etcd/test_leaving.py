"""A call ends with its client on every transport, and leaves nothing behind on the node (P39)."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest

from paxoskv.etcd import messages as m, methods
from paxoskv.etcd.api import Api
from paxoskv.grpc.protobuf import encode
from paxoskv.grpc.protojson import to_json
from scripts.fuzz.grpc import framed
from tests.etcd.conftest import dial
from tests.support import eventually


@asynccontextmanager
async def posted(config, path, content_type, body):
    _, writer = await asyncio.open_connection(*config.http_address.split(":"))
    head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {content_type}\r\nContent-Length: {len(body)}"
    writer.write(f"{head}\r\n\r\n".encode() + body)
    yield
    writer.transport.abort()


@asynccontextmanager
async def grpc(config, http, method, request):
    async with await dial(config.http_address) as channel:
        with channel.open(method.path) as call:
            channel.send_only(call, encode(request))
            yield


def grpc_over_http1(config, http, method, request):
    return posted(config, method.path, "application/grpc", framed(encode(request)))


def gateway(config, http, method, request):
    return posted(config, f"/v3/{method.urls.split()[0]}", "application/json", json.dumps(to_json(request)).encode())


@asynccontextmanager
async def websocket(config, http, method, request):
    async with http.ws_connect(f"/v3/{method.urls.split()[0]}") as socket:
        await socket.send_json(to_json(request))
        yield


@pytest.fixture
def made(monkeypatch):
    made, make = [], Api.__init__
    monkeypatch.setattr(Api, "__init__", lambda api, *given: made.append(api) or make(api, *given))
    return made


async def test_a_call_that_waits_ends_with_its_client(made, config, http, etcd):
    async def is_waiting():
        return api._tasks and len(watches) and len(await etcd.keys()) == 1 + (method is methods.LOCK)

    async def is_gone():
        return not (api._tasks or len(watches) or api._backend.lock_waiters) and await etcd.keys() == [b"name/1"]

    await etcd.put(b"name/1")
    [api] = made
    watches = api._node._service.watches
    for method, request in (
        (methods.LOCK, m.LockRequest(b"name")),
        (methods.OBSERVE, m.LeaderRequest(b"name")),
        (methods.WATCH, m.WatchRequest(m.WatchCreateRequest(b"k"))),
    ):
        for transport in (grpc, grpc_over_http1, gateway, websocket)[: 3 + method.has_responses]:
            async with transport(config, http, method, request):
                await eventually(is_waiting, 20, f"{method.path} over {transport.__name__}")
            await eventually(is_gone, 20, f"the end of {method.path} over {transport.__name__}")
