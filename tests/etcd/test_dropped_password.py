"""A login ends with the password that it was made with and with no other, on every port (P56)."""

import asyncio
from contextlib import AsyncExitStack

import aiohttp
import pytest

import paxoskv
from paxoskv.cli.security.users import _token
from paxoskv.client.admin import users
from paxoskv.client_config.access import FilePassword
from paxoskv.etcd import client, methods
from paxoskv.kv import permissions
from paxoskv.net import passwords
from tests.etcd.conftest import Etcd, dial, enable, error_of
from tests.support import eventually

pytestmark = pytest.mark.usefixtures("cheap_passwords")

OLD, NEW = "secret", "the new one"
ENDED = "UNAUTHENTICATED invalid auth token"


class Rotation:
    """A node whose user `ana` changes her password. hashed: the passwords that were checked since the last drop."""

    def __init__(self, config, stack):
        self.hashed = []
        self._config = config
        self._stack = stack

    async def connect(self, secret, user="ana"):
        kv = paxoskv.connect(self._config.listen_client, timeout_s=30, user=user, password=secret)
        return await self._stack.enter_async_context(kv)

    async def connect_to_etcd(self, secret):
        channel = await self._stack.enter_async_context(await dial(self._config.http_address))
        await client.log_in(channel, "ana", secret)
        return Etcd(channel)

    async def visit(self, secret):
        """Log in on the web page. Return a function that tells whether the visitor may still read."""
        url = f"http://{self._config.http_address}"
        session = aiohttp.ClientSession(url, headers={"Origin": url}, cookie_jar=aiohttp.CookieJar(unsafe=True))
        await self._stack.enter_async_context(session)
        async with session.post("/page/login", json={"user": "ana", "password": secret}) as answer:
            assert answer.ok

        async def may_read():
            async with session.get("/page/keys") as answer:
                return answer.ok

        return may_read

    async def add(self, password, kept_bytes=passwords.VERIFIER_BYTES):
        await self._set(passwords.make_verifier(password), kept_bytes)

    async def drop_old(self):
        await self._set(b"", passwords.VERIFIER_BYTES)

    async def _set(self, verifier, kept_bytes):
        root = await self.connect(OLD, "root")
        self.hashed.clear()
        await users.govern(root, (permissions.SET_PASSWORD, "ana", verifier, kept_bytes))


@pytest.fixture
async def rotation(etcd, config, monkeypatch):
    """Both OLD and NEW are valid."""
    fits = passwords._fits

    def record(password, verifier):
        made.hashed.append(password)
        return fits(password, verifier)

    await enable(etcd)
    async with AsyncExitStack() as stack:
        made = Rotation(config, stack)
        monkeypatch.setattr(passwords, "_fits", record)
        await made.add(NEW)
        yield made


def connection_of(kv):
    return kv._parts.channel.connection


async def test_only_the_connections_of_the_dropped_password_are_closed(rotation):
    old, new = await rotation.connect(OLD), await rotation.connect(NEW)
    dropped, kept = connection_of(old), connection_of(new)
    async with paxoskv.Lock(new, "a/lock") as lock, new.watch("a/k") as watch:
        await rotation.drop_old()
        await asyncio.wait_for(dropped.wait_gone(), 30)
        await new.put("a/k", "seen")
        assert (await watch.next(timeout_s=30)).value == b"seen"
        assert (lock.is_lost, connection_of(new), rotation.hashed) == (False, kept, [])
    with pytest.raises(paxoskv.LoginFailed):
        await old.get("a/k")


async def test_a_token_and_the_tokens_that_it_buys_rest_on_its_password(rotation):
    tokens = {}
    for password in (OLD, NEW):
        first = await _token(await rotation.connect(password))
        tokens[password] = first, await _token(await rotation.connect(first))
    await rotation.drop_old()
    for token in tokens[NEW]:
        assert await (await rotation.connect(token)).put("a/k", "v")
    for token in tokens[OLD]:
        with pytest.raises(paxoskv.LoginFailed):
            await rotation.connect(token)
    assert rotation.hashed == []


async def test_a_remaining_password_needs_no_second_check(rotation):
    await rotation.connect(NEW)
    await rotation.drop_old()
    await rotation.connect(NEW)
    assert rotation.hashed == []


async def test_a_dropped_password_is_answered_after_the_pause_although_it_was_known_as_right(rotation, monkeypatch):
    await rotation.connect(OLD)
    await rotation.drop_old()
    monkeypatch.setattr("paxoskv.node.access.logins.FAILURE_PAUSE_S", 0.2)
    clock = asyncio.get_running_loop().time
    began_s = clock()
    with pytest.raises(paxoskv.LoginFailed):
        await rotation.connect(OLD)
    assert clock() - began_s > 0.19


async def test_the_tokens_and_streams_of_etcds_api_end_only_with_their_password(rotation):
    old, new = await rotation.connect_to_etcd(OLD), await rotation.connect_to_etcd(NEW)
    lease = await new.grant()
    with old.watch(b"a/k") as dropped, new.watch(b"a/k") as kept:
        assert [(await stream.receive()).created for stream in (dropped, kept)] == [True, True]
        await rotation.drop_old()
        await new.put(b"a/k")
        assert (await kept.receive()).events
        assert "log in again" in await error_of(dropped.receive())
    assert (await new(methods.KEEP_ALIVE, lease)).TTL == 600
    assert await error_of(old.put(b"a/k")) == ENDED


async def test_a_login_on_the_web_page_ends_only_with_its_password(rotation):
    old, new = await rotation.visit(OLD), await rotation.visit(NEW)
    assert (await old(), await new()) == (True, True)
    await rotation.drop_old()
    assert (await old(), await new()) == (False, True)


@pytest.mark.parametrize("change", ["the next drop", "a plain change", "a deletion"])
async def test_a_login_that_has_outlasted_a_drop_still_ends_with_its_password(rotation, change):
    kv, etcd, may_read = await rotation.connect(NEW), await rotation.connect_to_etcd(NEW), await rotation.visit(NEW)
    connection = connection_of(kv)
    await rotation.drop_old()
    await rotation.add("the third")
    assert await etcd.put(b"a/k")
    if change == "the next drop":
        await rotation.drop_old()
    elif change == "a plain change":
        await rotation.add(NEW, kept_bytes=0)
    else:
        await users.govern(await rotation.connect(OLD, "root"), (permissions.DROP_USER, "ana"))
    await asyncio.wait_for(connection.wait_gone(), 30)
    assert (await error_of(etcd.put(b"a/k")), await may_read()) == (ENDED, False)


async def test_a_client_whose_file_has_got_the_new_password_keeps_its_connection(rotation, tmp_path):
    (file := tmp_path / "password").write_text(OLD)
    (password := FilePassword(OLD)).path = str(file)
    kv = await rotation.connect(password)
    connection, login = connection_of(kv), kv._state.security.login
    old_token = login.token
    file.write_text(NEW)
    await eventually(lambda: login.token != old_token)
    await rotation.drop_old()
    await kv.put("a/k", "v")
    assert (connection_of(kv), rotation.hashed) == (connection, [])
