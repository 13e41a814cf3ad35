"""One matrix of calls, ports and roles (P56). A call without a row fails, and so does a denial that is not audited."""

import asyncio
import json
from contextlib import AsyncExitStack
from enum import IntEnum
from itertools import count

import aiohttp
import pytest

import paxoskv
from paxoskv.client.admin import users
from paxoskv.etcd import client, messages as m, methods
from paxoskv.etcd.api import ROUTES
from paxoskv.grpc.protojson import to_json
from paxoskv.grpc.status import Code, RpcError
from paxoskv.kv import commands, operations as ops, rights
from paxoskv.kv.replies import DENIED
from paxoskv.net import passwords, protocol
from paxoskv.net.frames import FrameReader, frame
from paxoskv.node.settings import parse_address
from paxoskv.web.entries import to_id
from paxoskv.web.read_requests import READS
from tests.etcd.conftest import dial
from tests.web.nodes import config_in, running

Level = IntEnum("Level", "ANYBODY USER READ WRITE ADMIN")
ANYBODY, USER, READ, WRITE, ADMIN = Level
ROLES = {None: ANYBODY, "ended": ANYBODY, "stranger": USER, "reader": READ, "writer": WRITE, "root": ADMIN}
"""`ended` could write, but its password has changed since its login."""

ALLOWED = b"a/", b"a0"
KEYS = [(b"a/k", True), (b"b/k", False)]
RANGES = [(ALLOWED, True), ((b"a/", b"b0"), False), ((b"0", b"a0"), False)]
"""The subjects of a call, and whether the roles cover them. Two of the ranges are covered in part."""
PREFIXES = [(b"a/", True), (b"b/", False)]


def once(level, request):
    return [(level, request)]


def each(subjects, level, make):
    return [(level if is_covered else ADMIN, make(subject)) for subject, is_covered in subjects]


def writes(make):
    return lambda session: make(*session)


def operation(one):
    return (writes(lambda *head: commands.write(*head, one)),)


ANONYMOUS = "user name is empty"
FRESH = protocol.LINEARIZABLE
OWN = {
    protocol.WRITE: [
        *each(KEYS, WRITE, lambda key: operation(ops.put(key, b"1"))),
        *each(KEYS, WRITE, lambda key: operation(ops.incr(key, 1, 60_000))),
        *each(RANGES, WRITE, lambda bounds: operation(ops.delete_range(*bounds))),
        *each(RANGES, READ, lambda bounds: operation(ops.txn([], [], [ops.read_range(*bounds)]))),
        *once(USER, (writes(lambda *head: commands.grant(*head, 60_000)),)),
        *once(ADMIN, (writes(lambda *head: commands.compact(*head, 0)),)),
        *once(ADMIN, (writes(lambda *head: commands.raise_revision(*head, 1)),)),
        *once(ADMIN, (writes(lambda *head: commands.set_limit(*head, "leases_max", 100_000)),)),
        *once(ADMIN, (writes(lambda *head: commands.govern(*head, (rights.DROP_USER, "nobody"))),)),
    ],
    protocol.GET: each(KEYS, READ, lambda key: (FRESH, key)),
    protocol.RANGE: each(RANGES, READ, lambda bounds: (FRESH, *bounds, 10, 0)),
    protocol.HISTORY: each(KEYS, READ, lambda key: (FRESH, key, 0, 10)),
    protocol.LS: each(PREFIXES, READ, lambda prefix: (FRESH, prefix, b"", 10)),
    protocol.SIZES: each(PREFIXES, READ, lambda prefix: (FRESH, prefix, b"", 10)),
    protocol.HOLDERS: each(PREFIXES, READ, lambda prefix: (prefix, b"", 0)),
    protocol.WATCH: each(RANGES, READ, lambda bounds: (*bounds, 1 << 40, 0)),
    protocol.LEASE: once(ADMIN, (FRESH, 7)),  # not the user's own
    protocol.FOLLOW: once(ANYBODY, ((7).to_bytes(8, "little"),)),
    protocol.LEASES: once(ADMIN, (FRESH, 0, 10)),
    protocol.STATUS: once(ANYBODY, ()),
    protocol.SYNC: once(ANYBODY, (FRESH,)),
    protocol.CANCEL: once(ANYBODY, (1,)),
    protocol.LOGIN: [],  # every role but one begins with it
    protocol.RIGHTS: once(ADMIN, ()),
    protocol.MEMBERS: once(ADMIN, (FRESH,)),
    protocol.TRANSFER: once(ADMIN, (1,)),
    protocol.CHANGE: once(ADMIN, (3, 9, "", 0, 1)),
    protocol.UPGRADE: once(ADMIN, (1,)),
    protocol.BACKUP: once(ADMIN, (FRESH,)),
    protocol.PART: once(ADMIN, (99, 0)),
}


def leader_key(key):
    return m.LeaderKey(key[:1], key, 1)


ETCD = {
    methods.RANGE: each(KEYS, READ, m.RangeRequest) + each(RANGES, READ, lambda bounds: m.RangeRequest(*bounds)),
    methods.PUT: each(KEYS, WRITE, m.PutRequest),
    methods.DELETE_RANGE: each(RANGES, WRITE, lambda bounds: m.DeleteRangeRequest(*bounds)),
    methods.TXN: each(RANGES, READ, lambda bounds: m.TxnRequest((), [m.RequestOp(m.RangeRequest(*bounds))]))
    + each(KEYS, WRITE, lambda key: m.TxnRequest((), (), [m.RequestOp(None, m.PutRequest(key))])),
    methods.WATCH: each(RANGES, READ, lambda bounds: m.WatchRequest(m.WatchCreateRequest(*bounds))),
    methods.COMPACT: once(ADMIN, m.CompactionRequest(1 << 40)),
    methods.GRANT: once(USER, m.LeaseGrantRequest(60)),
    **dict.fromkeys([methods.REVOKE, methods.KEEP_ALIVE], once(USER, m.LeaseId(7))),
    methods.TIME_TO_LIVE: once(USER, m.LeaseTimeToLiveRequest(7)),
    methods.LEASES: once(USER, m.Empty()),  # no lease has a key
    methods.LOCK: each(KEYS, WRITE, lambda key: m.LockRequest(key, 7)),
    methods.CAMPAIGN: each(KEYS, WRITE, lambda key: m.CampaignRequest(key, 7)),
    methods.UNLOCK: each(KEYS, WRITE, m.UnlockRequest),
    methods.PROCLAIM: each(KEYS, WRITE, lambda key: m.ProclaimRequest(leader_key(key))),
    methods.RESIGN: each(KEYS, WRITE, lambda key: m.ResignRequest(leader_key(key))),
    methods.LEADER: each(KEYS, READ, m.LeaderRequest),
    methods.OBSERVE: each([(b"a/e", True), (b"b/e", False)], READ, m.LeaderRequest),
    methods.AUTHENTICATE: [],  # every role but one begins with it
    methods.AUTH_DISABLE: once(ADMIN, m.Empty()),
    methods.USER_ADD: once(ADMIN, m.AuthUserAddRequest("root")),
    methods.MOVE_LEADER: once(ADMIN, m.MoveLeaderRequest(9)),
    **{
        method: once(level, method.request())
        for level, names in {
            ANYBODY: "MEMBER_LIST STATUS ALARM HEALTH_CHECK HEALTH_WATCH AUTH_STATUS",
            ADMIN: "DEFRAGMENT HASH HASH_KV SNAPSHOT AUTH_ENABLE USER_GET USER_LIST USER_DELETE USER_PASSWORD"
            " USER_GRANT USER_REVOKE ROLE_ADD ROLE_GET ROLE_LIST ROLE_DELETE ROLE_GRANT ROLE_REVOKE",
        }.items()
        for method in map(vars(methods).get, names.split())
    },
}
NOT_FOR_ROOT = (methods.AUTH_DISABLE, methods.SNAPSHOT)
"""One would end the test, and the other starts a process. Both have tests of their own."""

PAGE = {
    **{
        name: each(PREFIXES, READ, lambda prefix: {"prefix": to_id(prefix)})
        for name in ("keys", "recent", "locks", "sizes")
    },
    **{name: each(KEYS, READ, lambda key: {"id": to_id(key)}) for name in ("key", "value", "history")},
    "leases": once(ADMIN, {}),
}


class OwnPort:
    rows = OWN

    async def open(self, stack, config, user):
        self.reader, self.writer = await asyncio.open_connection(*parse_address(config.listen_client))
        stack.callback(self.writer.transport.abort)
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

    async def is_denied(self, kind, fields):
        seq = next(self.numbers)
        _, status, *rest = await self.ask(
            kind, *(one((self.session, seq, 0)) if callable(one) else one for one in fields)
        )
        return status == protocol.DENIED or (kind == protocol.WRITE and status == protocol.OK and rest[1][0] == DENIED)


class GrpcPort:
    rows = ETCD

    async def open(self, stack, config, user):
        self.channel = await stack.enter_async_context(await dial(config.http_address))
        if user is not None:
            await client.log_in(self.channel, user, "password")

    async def is_denied(self, method, request):
        try:
            if not method.has_responses:
                return not await client.call(self.channel, method, request)
            with client.stream(self.channel, method) as stream:
                stream.send(request)
                return "rpc error" in getattr(await stream.receive(), "cancel_reason", "")
        except RpcError as error:
            return error.code in (Code.PERMISSION_DENIED, Code.UNAUTHENTICATED) or ANONYMOUS in error.message


class JsonPort:
    rows = {method: rows for method, rows in ETCD.items() if method.urls}  # noqa: RUF012

    async def open(self, stack, config, user):
        self.http = await stack.enter_async_context(aiohttp.ClientSession(f"http://{config.http_address}"))
        if user is not None:
            async with self.http.post("/v3/auth/authenticate", json={"name": user, "password": "password"}) as login:
                self.http.headers["Authorization"] = (await login.json())["token"]

    async def is_denied(self, method, request):
        async with self.http.post(f"/v3/{method.urls.split()[0]}", json=to_json(request)) as response:
            text = (await response.content.readline()).decode()
        return response.status in (401, 403) or "rpc error" in text or ANONYMOUS in text


class PagePort:
    rows = PAGE

    async def open(self, stack, config, user):
        session = aiohttp.ClientSession(f"http://{config.http_address}", cookie_jar=aiohttp.CookieJar(unsafe=True))
        self.http = await stack.enter_async_context(session)
        if user is not None:
            async with self.http.post("/page/login", json={"user": user, "password": "password"}) as login:
                assert json.loads(await login.text())["user"] == user

    async def is_denied(self, name, query):
        async with self.http.get(f"/page/{name}", params=query) as response:
            return response.status in (401, 403)


def test_every_call_has_a_row():
    assert OWN.keys() == protocol.KINDS.keys()
    assert {*ETCD, *methods.NOT_OFFERED} == {route.method for route in ROUTES.values()}
    assert PAGE.keys() == READS.keys()


async def create_users(kv):
    verifier = passwords.make_verifier("password")
    await users.govern(
        kv,
        *((rights.SET_USER, user, verifier, b"s" * 32) for user in filter(None, ROLES)),
        (rights.ALLOW, "reading", *ALLOWED, rights.READ),
        (rights.ALLOW, "writing", *ALLOWED, rights.READ | rights.WRITE),
        (rights.GIVE, "reader", "reading"),
        *((rights.GIVE, user, "writing") for user in ("writer", "ended")),
        (rights.GIVE, "root", rights.ADMIN),
    )


@pytest.mark.parametrize("kind", [OwnPort, GrpcPort, JsonPort, PagePort])
async def test_each_role_may_make_exactly_the_calls_of_its_level(tmp_path, ports, monkeypatch, caplog, kind):
    monkeypatch.setitem(passwords._COST, "n", 2)
    monkeypatch.setattr("paxoskv.web.page.LOGIN_WRITE_S", 60.0)
    config, wrong = config_in(tmp_path, ports), []
    async with running(config), AsyncExitStack() as stack, asyncio.timeout(100):
        await create_users(await stack.enter_async_context(paxoskv.connect(config.listen_client, timeout_s=30)))
        login = paxoskv.connect(config.listen_client, timeout_s=30, user="root", password="password")
        await users.govern(root := await stack.enter_async_context(login), (rights.ENFORCE, 1))
        for user, level in ROLES.items():
            port = kind()
            await port.open(stack, config, user)
            if user == "ended":
                await users.govern(root, (rights.SET_USER, user, passwords.make_verifier("another"), b""))
                if kind is OwnPort:
                    with pytest.raises(ConnectionError):
                        await port.ask(protocol.STATUS)
                    continue
            for call, rows in port.rows.items():
                if call is methods.OBSERVE:  # it answers only once there is a leader
                    await root.put_many({"a/e/1": "leads", "b/e/1": "leads"})
                for needed, request in [] if level == ADMIN and call in NOT_FOR_ROOT else rows:
                    caplog.clear()
                    is_denied = await port.is_denied(call, request)
                    is_logged_out = kind is PagePort and user == "ended"  # the page drops the login before any read
                    is_audited = any(getattr(record, "outcome", "") == "denied" for record in caplog.records)
                    if is_denied != (level < needed) or is_denied > (is_audited or is_logged_out):
                        wrong.append((user, getattr(call, "path", call), needed.name, is_denied, is_audited))
    assert not wrong, "\n".join(map(str, wrong))
