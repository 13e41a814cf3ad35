"""What a connection and a request pass before they reach the store, on every port."""

import asyncio
import hmac
import re
import socket
import subprocess
from base64 import urlsafe_b64decode, urlsafe_b64encode
from contextlib import AsyncExitStack, suppress

import pytest
from hypothesis import given, strategies as st

import paxoskv
from paxoskv.client.admin import users
from paxoskv.etcd import messages as m
from paxoskv.grpc import http2
from paxoskv.internal.msgpack_encoder import pack
from paxoskv.internal.python_command import module_command
from paxoskv.kv import permissions
from paxoskv.net import passwords
from paxoskv.node.access.logins import sign, verified
from paxoskv.node.keys import failover_retries
from paxoskv.node.settings import parse_address
from paxoskv.web import routes, server
from tests.node.access.secured import place  # noqa: F401
from tests.web.nodes import config_in, running


@pytest.fixture(autouse=True)
def cheap_passwords(monkeypatch):
    monkeypatch.setitem(passwords._COST, "n", 2)


async def test_a_denied_write_takes_no_slot_and_names_user_keys_and_access(place):  # noqa: F811
    before = (await place.ana.put("a/1", "opens the session")).slot
    for write, missing in (
        (lambda: place.ana.put("pub/1", "v"), "write the key 'pub/1'"),
        (lambda: place.ana.incr("secret/n", ttl_s=60), "write the key 'secret/n'"),
        (lambda: place.ana.delete_range("a"), "write all keys with the prefix 'a'"),
        (lambda: place.ana.get("secret/1"), "read the key 'secret/1'"),
    ):
        with pytest.raises(paxoskv.PermissionDenied, match=f"no role of the user ana may {missing}"):
            await write()
    assert (await place.ana.put("a/1", "v")).slot == before + 1
    await users.govern(place.root, (permissions.ALLOW, "team", b"pub/", b"pub0", permissions.WRITE))
    await place.ana.put("pub/1", "v")


@given(st.text(min_size=1, max_size=64), st.integers(0, 1 << 63))
def test_a_token_needs_no_padding_and_one_with_padding_stays_valid(user, end_s):
    claim = (user, 1, end_s)
    token = sign(b"key", claim)
    assert re.fullmatch(r"[\w-]+", token, re.ASCII)
    assert len(urlsafe_b64decode(token)) * 4 == len(token) * 3, "nodes of 0.3.0 decode it like this"
    padded = urlsafe_b64encode(pack(claim) + hmac.digest(b"key", pack(claim), "sha256")).decode()
    assert verified(b"key", token, 3) == verified(b"key", padded, 3) == claim


async def test_a_node_that_was_never_current_completes_no_grpc_connection(tmp_path, ports, monkeypatch, caplog):
    monkeypatch.setattr(server, "HELD_S", 0)
    config = config_in(tmp_path, ports, members=3)
    async with running(config, is_ready=False):
        with socket.create_connection(parse_address(config.http_address)) as sock:
            sock.sendall(http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0))
            sock.setblocking(False)
            with suppress(ConnectionResetError):
                assert await asyncio.get_running_loop().sock_recv(sock, 1) == b""
    [advice] = [record.advice for record in caplog.records if "etcd's clients wait" in record.message]
    assert "paxoskv backup FILE --consistency stale" in advice


async def test_a_snapshot_without_a_leader_fails_and_names_the_backup_that_needs_none(tmp_path, ports, monkeypatch):
    monkeypatch.setattr(failover_retries, "TIMEOUT_S", 0)
    async with running(config_in(tmp_path, ports, members=3), is_ready=False) as visitor:
        async with visitor.session.post("/v3/maintenance/snapshot") as snapshot:
            assert "paxoskv backup FILE --consistency stale" in await snapshot.text()
        _, metrics = await visitor.get("/metrics")
        assert 'kind="backup",outcome="unavailable"} 1' in metrics


async def test_a_backup_without_a_quorum_names_the_option_that_needs_none(tmp_path, ports):
    config = config_in(tmp_path, ports, members=3)

    async def back_up(*options):
        command = [*module_command("paxoskv"), "backup", tmp_path / "copy.db", "--endpoints", config.listen_client]
        return await asyncio.to_thread(subprocess.run, [*command, *options], capture_output=True, text=True)

    async with running(config, is_ready=False):
        failed = await back_up("--timeout", "1")
        assert (failed.returncode, "--consistency stale" in failed.stderr) == (3, True), failed.stderr
        assert (await back_up("--timeout", "60", "--consistency", "stale")).returncode == 0


async def test_grpc_clients_that_wait_for_the_node_leave_room_for_probes(tmp_path, ports, monkeypatch):
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 4)
    monkeypatch.setattr(server, "HELD_S", 600)
    config = config_in(tmp_path, ports, members=3)
    async with running(config, is_ready=False) as visitor, AsyncExitStack() as stack:
        for _ in range(4):
            sock = stack.enter_context(socket.create_connection(parse_address(config.http_address)))
            sock.sendall(http2.PREFACE)
            await visitor.get("/livez")  # on a connection that is open already; the node reads meanwhile
        stream, writer = await asyncio.open_connection(*parse_address(config.http_address))
        stack.callback(writer.close)
        writer.write(b"GET /livez HTTP/1.0\r\nHost: localhost\r\n\r\n")
        assert b" 200 " in await stream.readline()


async def test_the_http_port_probes_its_clients_as_the_client_port_does(tmp_path, ports, monkeypatch):
    probed = []
    monkeypatch.setattr(server, "detect_dead_peer", lambda transport, stuck_s: probed.append(stuck_s))
    async with running(config_in(tmp_path, ports)):
        assert set(probed) == {60}


async def test_health_fails_with_an_alarm_that_is_not_excluded(tmp_path, ports, monkeypatch):
    monkeypatch.setattr(routes, "alarms", lambda node: [m.AlarmMember(1, m.AlarmType.NOSPACE)])
    async with running(config_in(tmp_path, ports)) as visitor:
        for query in ("", "?serializable=true", "?exclude=CORRUPT"):
            assert await visitor.get(f"/health{query}") == (503, '{"health":"false","reason":"ALARM NOSPACE"}')
        for path in ("/health?exclude=CORRUPT&exclude=NOSPACE", "/livez", "/readyz"):
            assert (await visitor.get(path))[0] == 200
