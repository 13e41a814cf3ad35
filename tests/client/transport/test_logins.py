"""A login: what its errors say, and a password file that gets a new password."""

import asyncio
import os
import ssl
import threading
from contextlib import suppress

import pytest

from paxoskv import LeaseLost, Lock, LoginFailed, Unavailable, aio
from paxoskv.client.arguments import parse_endpoint
from paxoskv.client.transport.connection import dial
from paxoskv.client.transport.login import Login, Security
from paxoskv.client.transport.probe import Probe
from paxoskv.net import protocol
from paxoskv.net.frames import frame
from tests.client.fake import drop, hold
from tests.support import eventually

pytestmark = pytest.mark.core


def accept_only(node, password):
    """Let the node take one password and no token, and return the secrets that it gets."""
    tried = []

    def check(connection, request):
        tried.append(request[3])
        answer = (protocol.OK, "token") if request[3] == password else (protocol.DENIED, "wrong password", 0, 1)
        connection.send(request[1], *answer)

    node.always["login"] = check
    node.cut()
    return tried


@pytest.fixture
def file(node, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    variables = {"ENDPOINTS": node.endpoint, "USER": "app", "PASSWORD": "", "PASSWORD_FILE": "password"}
    for name, value in variables.items():
        monkeypatch.setenv(f"PAXOSKV_{name}", value)
    (tmp_path / "password").write_text("first\n")
    accept_only(node, "first")
    return tmp_path / "password"


async def test_after_a_refused_token_a_new_password_in_the_file_is_tried_first(node, file, monkeypatch):
    async with aio.connect() as kv:
        monkeypatch.chdir("/")
        file.write_text("second\n")
        tried = accept_only(node, "second")
        assert await kv.put("k", "v")
        assert tried == ["token", "second"]


async def test_the_last_password_is_still_tried_if_the_file_has_a_wrong_one(node, file):
    async with aio.connect() as kv:
        file.write_text("not valid yet\n")
        tried = accept_only(node, "first")
        assert await kv.put("k", "v")
        assert tried == ["token", "not valid yet", "first"]


@pytest.mark.parametrize("refusal", [(protocol.OVERLOADED, "busy", 0), (protocol.DENIED, "wrong password", 0, 1)])
async def test_an_open_connection_sends_a_new_password_in_the_file_until_it_is_accepted(node, file, refusal):
    async with aio.connect() as kv:
        sent = []

        def refuse_and_then_accept(connection, request):
            sent.append(request[3])
            connection.send(request[1], *((protocol.OK, "next token") if len(sent) > 1 else refusal))

        node.always["login"] = refuse_and_then_accept
        file.write_text("second\n")
        await asyncio.sleep(60)
        assert await kv.put("k", "v")
        assert (sent, node.accepted) == (["second", "second"], 1)
        tried = accept_only(node, "second")
        assert await kv.put("k", "v")
        assert tried == ["next token", "second"]


async def test_a_wrong_password_in_the_file_is_repeated_ever_more_rarely_and_delays_no_other(node, file):
    async with aio.connect() as kv:
        tried = accept_only(node, "first")
        assert await kv.put("k", "v")
        file.write_text("wrong\n")
        await asyncio.sleep(100)
        assert tried.count("wrong") == 7
        await asyncio.sleep(180)
        assert tried.count("wrong") == 10
        file.write_text("another\n")
        await asyncio.sleep(1.5)
        assert "another" in tried


@pytest.mark.real_time
async def test_calls_and_closing_go_on_while_the_file_system_hangs(node, file, monkeypatch):
    reads, is_back = [], threading.Event()

    def hang(_):
        reads.append("begun")
        is_back.wait(30)
        reads.append("ended")

    monkeypatch.setattr("paxoskv.client.transport.password_file_follower.LOOK_S", 0.01)
    try:
        async with aio.connect() as kv:
            monkeypatch.setattr("paxoskv.client.transport.login.read_password", hang)
            await eventually(lambda: reads)
            assert await kv.put("k", "v")
        assert reads == ["begun"]
    finally:
        is_back.set()


async def test_the_file_is_still_followed_after_a_thread_could_not_start(node, file, monkeypatch):
    def refuse(_):
        raise RuntimeError("can't start new thread")

    async with aio.connect() as kv:
        node.always["login"] = hold
        with monkeypatch.context() as patch:
            patch.setattr("paxoskv.client.transport.password_file_follower.start_real_thread", refuse)
            file.write_text("second\n")
            await asyncio.sleep(5)
            assert await kv.put("k", "v")
        await asyncio.sleep(5)
        assert len(node.held) == 1


async def test_calls_go_on_however_long_the_node_checks_a_new_password(node, file):
    async with aio.connect() as kv:
        node.always["login"] = hold
        file.write_text("second\n")
        await asyncio.sleep(60)
        assert await kv.put("k", "v")
        assert (len(node.held), node.accepted) == (1, 1)


async def test_a_closed_client_reads_its_file_no_more(node, file, monkeypatch):
    async with aio.connect():
        pass
    reads = []
    monkeypatch.setattr("paxoskv.client.transport.login.read_password", reads.append)
    await asyncio.sleep(60)
    assert reads == []


@pytest.mark.parametrize("change", ["none", "deleted", "emptied", "pipe"])
async def test_a_file_without_a_new_password_causes_no_further_attempt(node, file, change):
    async with aio.connect() as kv:
        if change != "none":
            file.unlink()
        {"emptied": file.touch, "pipe": lambda: os.mkfifo(file)}.get(change, list)()
        tried = accept_only(node, "second")
        with pytest.raises(LoginFailed, match="refuses app: wrong password"):
            await kv.get("k")
        assert tried == ["token", "first"]


@pytest.mark.parametrize("timeout_s", [0.3, 5, 30])
@pytest.mark.parametrize("wait", [True, False])
async def test_a_slow_login_is_named_as_the_step_that_did_not_finish(node, timeout_s, wait):
    node.always["login"] = lambda *_: setattr(node, "greeting", b"" if timeout_s < 10 else None)  # Later attempts hang.
    with pytest.raises(Unavailable, match="no answer to the login") as told:
        async with aio.connect(node.endpoint, user="ana", password="secret", timeout_s=timeout_s, wait=wait) as kv:
            await kv.get("k")
    assert "welcome" not in str(told.value)
    assert "no node answered" not in str(told.value)


@pytest.mark.parametrize("wait", [True, False])
async def test_a_login_that_is_under_way_does_not_hide_the_last_reason_of_the_node(trio, wait):
    node, silent, status = *trio[:2], protocol.OVERLOADED
    silent.greeting = b""
    for reason in ("an earlier reason", "the last reason"):
        node.plan["login"].append(lambda connection, request, said=reason: connection.send(request[1], status, said, 0))
    node.always["login"] = hold
    endpoints = [node.endpoint, silent.endpoint]
    with pytest.raises(Unavailable, match="the last reason") as told:
        async with aio.connect(endpoints, user="ana", password="secret", timeout_s=9, wait=wait) as kv:
            await kv.get("k")
    assert node.held
    assert "no node answered" not in str(told.value)


async def test_a_silent_port_is_not_said_to_owe_a_welcome_before_the_tls_handshake():
    await asyncio.get_running_loop().create_server(asyncio.Protocol, "127.0.0.1", 1)
    with pytest.raises(Unavailable, match="no answer to the TLS handshake"):
        await aio.connect("127.0.0.1:1", ssl=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), timeout_s=2).open()


@pytest.mark.parametrize("step", ["welcome", "answer to the login"])
@pytest.mark.real_time
async def test_a_connection_that_ends_without_a_reason_names_the_step(node, step):
    node.always["login"] = drop
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0) as proxy:
        endpoint = f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}" if step == "welcome" else node.endpoint
        with pytest.raises(Unavailable, match=f", with no {step} yet"):
            await dial(parse_endpoint(endpoint), Probe(), 30, Security(login=Login("ana", "secret")))


async def test_an_attempt_that_has_failed_is_not_said_to_be_waiting(trio):
    silent, refusing = trio[:2]
    silent.greeting = b""
    refusing.greeting = frame(protocol.encode(protocol.MAGIC, 0, "too many clients"))
    with pytest.raises(Unavailable, match=f"{refusing.endpoint}: refused: too many clients"):
        await aio.connect([silent.endpoint, refusing.endpoint], user="ana", password="secret", timeout_s=3).open()


async def test_work_that_outlasts_its_client_logs_in_again_to_release_its_lock(node, file):
    with suppress(LeaseLost):
        async with aio.connect() as kv, Lock(kv, "name"):
            await kv.close()
            tried = accept_only(node, "first")
    assert (tried, node.store.machine.leases) == (["token", "first"], 0)
