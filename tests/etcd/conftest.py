"""One node in this process, and a client of its etcd port."""

from contextlib import contextmanager

import pytest

import paxoskv
from paxoskv.etcd import client, messages as m, methods
from paxoskv.grpc.client import connect
from paxoskv.grpc.status import RpcError
from paxoskv.net import passwords
from tests.web.nodes import config_in, running


class Etcd:
    """Short forms of calls. `etcd(method, ...)` builds the request from the arguments."""

    def __init__(self, channel):
        self.channel = channel

    def __call__(self, method, *arguments, **named):
        return client.call(self.channel, method, method.request(*arguments, **named))

    async def put(self, key, value=b"v", **options):
        return (await self(methods.PUT, key, value, **options)).header.revision

    async def keys(self, key=b"\0", end=b"\0", **options):
        return [one.key for one in (await self(methods.RANGE, key, end, **options)).kvs]

    async def grant(self, ttl_s=600, lease=0):
        return (await self(methods.GRANT, ttl_s, lease)).ID

    @contextmanager
    def watch(self, *arguments, **named):
        with client.stream(self.channel, methods.WATCH) as stream:
            stream.send(m.WatchRequest(m.WatchCreateRequest(*arguments, **named)))
            yield stream


def dial(address, ssl=None):
    host, port = address.split(":")
    return connect(host, int(port), ssl)


async def error_of(call):
    """Return code and text of the error with which a call has to fail."""
    with pytest.raises(RpcError) as caught:
        await call
    return f"{caught.value.code.name} {caught.value.message.removeprefix('etcdserver: ')}"


@pytest.fixture
def cheap_passwords(monkeypatch):
    monkeypatch.setitem(passwords._COST, "n", 2)
    monkeypatch.setattr("paxoskv.node.access.logins.FAILURE_PAUSE_S", 0)


async def enable(etcd):
    """ana may read and write a/, through a role that has the store's name for administrators."""
    for user, role in ("root", "root"), ("ana", "admin"):
        await etcd(methods.USER_ADD, user, "secret")
        await etcd(methods.ROLE_ADD, role)
        await etcd(methods.USER_GRANT, user, role)
    await etcd(methods.ROLE_GRANT, "admin", m.Permission(m.PermissionType.READWRITE, b"a/", b"a0"))
    await etcd(methods.AUTH_ENABLE)


@pytest.fixture
def config(tmp_path, ports):
    return config_in(tmp_path, ports)


@pytest.fixture
async def http(config, caplog):
    async with running(config) as visitor:
        yield visitor.session
    assert [record.message for record in caplog.get_records("call") if record.exc_info] == []


@pytest.fixture
async def etcd(config, http):
    async with await dial(config.http_address) as channel:
        yield Etcd(channel)


@pytest.fixture
async def kv(config, http):
    async with paxoskv.connect(config.listen_client, timeout_s=30) as ours:
        yield ours
