"""One matrix of calls, ports and roles (P56). A denied call is audited, changes nothing and reveals nothing."""

import asyncio
import json
from base64 import b64encode
from contextlib import AsyncExitStack
from itertools import count
from unittest.mock import Mock

import aiohttp
import pytest

import paxoskv
from paxoskv.client.admin import users
from paxoskv.etcd import client, methods
from paxoskv.etcd.api import ROUTES
from paxoskv.grpc.protobuf import encode
from paxoskv.grpc.protojson import to_json
from paxoskv.grpc.status import Code, RpcError
from paxoskv.kv import command_schema, commands, permissions
from paxoskv.kv.replies import DENIED
from paxoskv.net import passwords, protocol
from paxoskv.net.frames import FrameReader, frame
from paxoskv.node.client_port.requests import Requests
from paxoskv.web import grpc_over_http1
from paxoskv.web.routes import Site
from scripts.fuzz.grpc import framed
from tests.etcd.conftest import dial
from tests.web.nodes import config_in, plain_connection, running
from tests.web.permitted import ADMIN, ALLOWED, ANYBODY, BOTH, COMMANDS, COPY, ETCD, HTTP, OWN, READ, USER, WRITE

ROLES = {
    None: ANYBODY,
    "new password": ANYBODY,
    "deleted": ANYBODY,
    "logged out": ANYBODY,
    "stranger": USER,
    "reader": USER | READ,
    "copier": USER | COPY,
    "blind": USER | WRITE,
    "writer": USER | BOTH,
    "root": USER | BOTH | COPY | ADMIN,
}
ENDED = ("new password", "deleted", "logged out")
"""These users were administrators until their logins ended."""

SECRETS = dict.fromkeys(["0/hidden", "b/k", "b/hidden", "b/e/1", "b/hidden/.lock/1"], "classified")
LEAKS = ["hidden", "classified", *(b64encode(text).decode() for text in (b"0/hidden", b"b/hidden", b"classified"))]
NEVER_MADE = (methods.AUTH_DISABLE, methods.SNAPSHOT)
"""These are only denied here. One would end the test, and the other starts a process."""


def is_refusal(code, text):
    """Whether an answer of etcd's API is a denial. A watch has its error in the text."""
    texts = "rpc error", "user name is empty", "authentication failed"
    return code in (Code.PERMISSION_DENIED, Code.UNAUTHENTICATED) or any(one in text for one in texts)


class OwnPort:
    rows = OWN

    async def open(self, stack, config, user):
        self.reader, self.writer = await plain_connection(stack, config.listen_client)
        self.frames, self.numbers, self.session = FrameReader(1 << 24), count(1), 1 << 30
        self.writer.write(frame(protocol.encode(protocol.MAGIC, protocol.PROTOCOL)))
        if user is not None:
            await self.ask(protocol.LOGIN, user, "password")
            _, _, _, (_, _, _, self.session) = await self.ask(protocol.WRITE, commands.open_session())

    async def ask(self, kind, *fields):
        self.writer.write(frame(protocol.encode(kind, number := next(self.numbers), *fields)))
        while data := await self.reader.read(1 << 16):
            for answer in map(protocol.decode, self.frames.feed(data)):
                if answer[0] == number:
                    return answer
        raise ConnectionResetError

    async def call(self, kind, fields):
        """Return whether a call is denied, and the answer as text."""
        if kind == protocol.WRITE and type(fields[0]) is tuple:
            fields = (commands.write(self.session, next(self.numbers), 0, *fields),)
        _, status, *rest = await self.ask(kind, *fields)
        is_in_log = kind == protocol.WRITE and status == protocol.OK and rest[1][0] == DENIED
        return status == protocol.DENIED or is_in_log, repr(rest)


class GrpcPort:
    rows = ETCD

    async def open(self, stack, config, user):
        self.channel = await stack.enter_async_context(await dial(config.http_address))
        if user is not None:
            await client.log_in(self.channel, user, "password")

    async def call(self, method, request):
        try:
            if not method.has_responses:
                return False, repr(await client.call(self.channel, method, request))
            with client.stream(self.channel, method) as stream:
                stream.send(request)
                text = repr(await stream.receive())
                return is_refusal(Code.OK, text), text
        except RpcError as error:
            return is_refusal(error.code, error.message), error.message


class JsonPort:
    rows = {method: rows for method, rows in ETCD.items() if method.urls}  # noqa: RUF012

    async def open(self, stack, config, user):
        self.http = await stack.enter_async_context(aiohttp.ClientSession(f"http://{config.http_address}"))
        if user is not None:
            async with self.http.post("/v3/auth/authenticate", json={"name": user, "password": "password"}) as login:
                self.http.headers["Authorization"] = (await login.json())["token"]

    async def call(self, method, request):
        async with self.http.post(f"/v3/{method.urls.split()[0]}", json=to_json(request)) as response:
            text = (await response.content.readline()).decode()
        return response.status in (401, 403) or is_refusal(Code.OK, text), text


class WebSocketPort(JsonPort):
    rows = {method: rows for method, rows in JsonPort.rows.items() if method.has_responses}  # noqa: RUF012

    async def call(self, method, request):
        async with self.http.ws_connect(f"/v3/{method.urls.split()[0]}") as socket:
            await socket.send_json(to_json(request))
            text = await socket.receive_str()
        return is_refusal(json.loads(text).get("error", {}).get("grpc_code"), text), text


class ProxiedGrpcPort(JsonPort):
    """gRPC over HTTP/1.1. It has the routes of `GrpcPort`, so a call of each shape shows that the login arrives."""

    rows = {method: ETCD[method] for method in (methods.PUT, methods.OBSERVE, methods.WATCH)}  # noqa: RUF012

    async def call(self, method, request):
        headers = {"Content-Type": "application/grpc"}
        async with self.http.post(method.path, data=framed(encode(request)), headers=headers) as response:
            text = response.headers.get("grpc-message") or repr(await response.content.readany())
        return is_refusal(int(response.headers.get("grpc-status", 0)), text.replace("%20", " ")), text


class HttpPort:
    rows = HTTP

    async def open(self, stack, config, user):
        session = aiohttp.ClientSession(f"http://{config.http_address}", cookie_jar=aiohttp.DummyCookieJar())
        self.http = await stack.enter_async_context(session)
        if user is not None:  # unlike a browser, this client keeps a cookie that the node deletes
            async with self.http.post("/page/login", json={"user": user, "password": "password"}) as login:
                self.http.headers["Cookie"] = login.headers["Set-Cookie"].partition(";")[0]

    async def call(self, route, request):
        verb, path = route.split()
        async with self.http.request(verb, path, **{"params" if verb == "GET" else "json": request}) as response:
            return response.status in (401, 403), await response.text()


def test_every_call_has_a_row():
    assert OWN.keys() == protocol.KINDS.keys() == Requests(Mock())._handlers.keys()
    of_nodes = {commands.ON_BEHALF, *(op for op, kind in command_schema.KINDS.items() if kind.is_for_leaders)}
    assert COMMANDS.keys() == command_schema.KINDS.keys() - of_nodes
    assert {*ETCD, *methods.NOT_OFFERED} == {route.method for route in ROUTES.values()}
    of_etcd = grpc_over_http1.ROUTE, "/{version:v3|v3beta}/{method:.*}"
    assert HTTP.keys() == {
        f"{one.method} {one.path}" for one in Site(None, "3.5.30").routes() if one.path not in of_etcd
    }
    untested = [call for table in (OWN, COMMANDS, ETCD, HTTP) for call, rows in table.items() if not rows]
    assert untested == ["POST /page/logout", "GET /page/{file}"]


async def create_users(kv):
    verifier = passwords.make_verifier("password")
    await users.govern(
        kv,
        *((permissions.SET_USER, user, verifier, b"s" * 32) for user in filter(None, ROLES)),
        (permissions.ALLOW, "reading", *ALLOWED, permissions.READ),
        (permissions.ALLOW, "writing", *ALLOWED, permissions.WRITE),
        (permissions.COPY, "copying", 1),
        *((permissions.GIVE, user, "reading") for user in ("reader", "writer")),
        *((permissions.GIVE, user, "writing") for user in ("blind", "writer")),
        (permissions.GIVE, "copier", "copying"),
        *((permissions.GIVE, user, permissions.ADMIN) for user in ("root", *ENDED)),
    )


async def end_login(root, port, user):
    """End the login of one of ENDED. Return whether its client can still make calls."""
    if user == "logged out":  # only the page has that
        return isinstance(port, HttpPort) and not (await port.call("POST /page/logout", {}))[0]
    another = permissions.SET_USER, user, passwords.make_verifier("another"), b""
    await users.govern(root, (permissions.DROP_USER, user) if user == "deleted" else another)
    if isinstance(port, OwnPort):
        with pytest.raises(ConnectionError):
            await port.ask(protocol.STATUS)
    return not isinstance(port, OwnPort)


async def mistakes(root, port, has, caplog):
    """Make all calls of a port with some permissions, and yield what is wrong."""
    for call, rows in port.rows.items():
        if call is methods.OBSERVE and READ in has:  # it answers only once there is a leader
            await root.put_many({"a/e/1": "leads"} | (SECRETS if ADMIN in has else {}))
        for needs, request in rows:
            if needs in has and call in NEVER_MADE:
                continue
            caplog.clear()
            is_denied, text = await port.call(call, request)
            is_audited = any(getattr(record, "outcome", "") == "denied" for record in caplog.records)
            problems = {
                "is allowed": needs not in has and not is_denied,
                "is denied": needs in has and is_denied,
                "is not audited": is_denied and not is_audited,
                "reveals a secret": ADMIN not in has and any(leak in text for leak in LEAKS),
            }
            for problem in filter(problems.get, problems):
                yield f"{getattr(call, 'path', call)} {request} {problem}: {text[:100]}"


@pytest.mark.parametrize("kind", [OwnPort, GrpcPort, JsonPort, WebSocketPort, ProxiedGrpcPort, HttpPort])
async def test_each_role_may_make_exactly_the_calls_that_it_has_permissions_for(
    tmp_path, ports, monkeypatch, caplog, kind
):
    monkeypatch.setitem(passwords._COST, "n", 2)
    monkeypatch.setattr("paxoskv.node.access.logins.FAILURE_PAUSE_S", 0)
    monkeypatch.setattr("paxoskv.web.page.LOGIN_WRITE_S", 60.0)
    config, wrong = config_in(tmp_path, ports), []
    async with running(config), AsyncExitStack() as stack, asyncio.timeout(200):
        nobody = await stack.enter_async_context(paxoskv.connect(config.listen_client, timeout_s=30))
        await nobody.put_many({"a/k": "1", **SECRETS})
        await create_users(nobody)
        login = paxoskv.connect(config.listen_client, timeout_s=30, user="root", password="password")
        await users.govern(root := await stack.enter_async_context(login), (permissions.ENFORCE, 1))
        for user, has in ROLES.items():
            await (port := kind()).open(stack, config, user)
            if user in ENDED and not await end_login(root, port, user):
                continue
            wrong += [f"{user}: {one}" async for one in mistakes(root, port, has, caplog)]
            stored = {entry.key.decode(): entry.modified async for entry in root.scan("")}
            unchanged = [] if ADMIN in has else [*SECRETS] if WRITE in has else [*SECRETS, "a/k"]
            wrong += [f"{user} has changed {key}" for key in unchanged if stored.get(key) != 1]
    assert not wrong, "\n".join(wrong)
