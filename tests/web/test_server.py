"""The HTTP port of a node: who gets an answer, and what becomes of the node when the port is taken or broken."""

from __future__ import annotations

import asyncio
import json
import logging
import socket
import threading
from dataclasses import replace
from pathlib import Path

import aiohttp
import pytest

from paxoskv import tls_context
from paxoskv.diagnosis.survey import ask
from paxoskv.node.runtime.exits import NodeFailure
from paxoskv.node.server import serve
from paxoskv.web import http1, http_port, server
from tests import nodes
from tests.certificates import Certificates
from tests.support import PortLease, eventually
from tests.web.nodes import Visitor, config_in, on_its_default_port, running

LEFT_OUT = {
    "limits",  # the command's own connection counts
    "uptime_s",
    "time_s",
    "clock_ahead_s",
    "leader_for_s",
    "clients",
    "memory_bytes",
    "disk_bytes",
    "disk_free_bytes",
    "loop_stalls",
    "loop_stall_max_ms",
    "loop_late_max_ms",
}
"""Fields of a status that are others when they are asked for again."""


async def test_a_node_that_leads_is_ready_and_says_why(tmp_path: Path, ports: PortLease, monkeypatch) -> None:
    monkeypatch.setattr("paxoskv.web.health.READ_TIMEOUT_S", 60.0)
    async with running(config_in(tmp_path, ports)) as visitor:
        assert await visitor.get("/livez") == (200, "ok\n")
        assert await visitor.get("/readyz") == (200, "ok\n")
        status, text = await visitor.get("/readyz?verbose")
        assert (status, text.splitlines()) == (
            200,
            [
                "[+]started ok",
                "[+]leader ok: node 1 leads",
                "[+]linearizable_read ok",
                "[+]failure_tolerance ok: 0 more nodes may fail",
                "readyz check passed",
            ],
        )


async def test_without_a_quorum_a_node_lives_and_is_not_ready(tmp_path: Path, ports: PortLease) -> None:
    async with running(config_in(tmp_path, ports, members=3), is_ready=False) as visitor:
        assert (await visitor.get("/livez"))[0] == 200
        status, text = await visitor.get("/readyz")
        assert status == 503
        assert "[-]leader failed: no leader is known" in text
        assert "[-]linearizable_read failed: " in text


async def test_a_node_that_loads_its_state_lives_and_is_not_ready(tmp_path: Path, ports: PortLease) -> None:
    config = config_in(tmp_path, ports)
    async with http_port(config, None):
        reader, writer = await asyncio.open_connection(*str(config.http_address).split(":"))
        for path, status in (("livez", b"200"), ("readyz", b"503"), ("status", b"503")):
            writer.write(b"GET /%s HTTP/1.1\r\nHost: localhost\r\n\r\n" % path.encode())
            head = await reader.readuntil(b"\r\n\r\n")
            assert head.split()[1] == status
            await reader.readexactly(int(head.lower().partition(b"content-length: ")[2].split()[0]))
        writer.close()
        await writer.wait_closed()


async def test_the_status_is_what_the_command_prints(tmp_path: Path, ports: PortLease) -> None:
    config = config_in(tmp_path, ports)
    async with running(config) as visitor:

        async def common_status() -> dict[str, object] | None:
            """A node that has just started may change between the two requests."""
            served = json.loads((await visitor.get("/status"))[1])
            printed = json.loads(json.dumps((await ask([config.listen_client], 5)).document()))
            for told in (served, printed):
                for field in LEFT_OUT:
                    del told["nodes"][0][field]
            return served if served == printed else None

        document = await eventually(common_status)
        assert document["nodes"][0]["http"] == f"http://{config.http_address}/"


async def test_a_member_that_is_away_has_its_row(tmp_path: Path, ports: PortLease) -> None:
    async with running(config_in(tmp_path, ports, members=3), is_ready=False) as visitor:
        rows = json.loads((await visitor.get("/status"))[1])["nodes"]
    assert [(row["node"], row["healthy"]) for row in rows] == [(1, True), (2, False), (3, False)]
    assert "no contact" in rows[1]["error"]


async def test_a_foreign_name_and_a_foreign_page_are_refused(tmp_path: Path, ports: PortLease) -> None:
    async with running(config_in(tmp_path, ports)) as visitor:
        status, text = await visitor.get("/status", {"Host": "evil.example"})
        assert (status, "'evil.example'" in text) == (403, True)
        assert (await visitor.get("/status", {"Origin": "http://evil.example"}))[0] == 403
        async with visitor.session.get("/nowhere", headers={"Host": "evil.example"}) as response:
            assert response.status == 403
            assert response.headers["Content-Security-Policy"].startswith("default-src 'none'")


async def test_nothing_can_be_written(tmp_path: Path, ports: PortLease) -> None:
    async with running(config_in(tmp_path, ports)) as visitor:
        for path in ("/livez", "/readyz", "/status"):
            async with visitor.session.post(path, data=b"x") as response:
                assert response.status == 405


async def test_invalid_http_closes_only_its_own_connection(tmp_path: Path, ports: PortLease) -> None:
    config = config_in(tmp_path, ports)
    async with running(config) as visitor:
        for nonsense in (b"\x00" * 100, b"GET / HTTP/9.9\r\n\r\n", b"GET /" + b"x" * 70_000, b"\x93\xa7paxoskv\x01"):
            reader, writer = await asyncio.open_connection(*str(config.http_address).split(":"))
            writer.write(nonsense)
            writer.write_eof()
            async with asyncio.timeout(10):
                assert b" 200 " not in await reader.read()
            writer.close()
        assert await visitor.is_ready()


async def test_a_connection_too_many_is_closed(
    tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> None:
    """H7: the number of connections is limited."""
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 2)
    config = config_in(tmp_path, ports)
    async with http_port(config, None):
        host, port = str(config.http_address).split(":")
        opened = [await asyncio.open_connection(host, port) for _ in range(3)]

        async def is_closed(reader: asyncio.StreamReader) -> bool:
            try:
                async with asyncio.timeout(0.01):
                    return await reader.read() == b""
            except TimeoutError:
                return False
            except ConnectionError:
                return True

        await eventually(lambda: is_closed(opened[2][0]))
        assert not await is_closed(opened[0][0])
        for _, writer in opened:
            writer.close()


@pytest.mark.parametrize("sent", [b"", b"GET / HT"])
async def test_a_silent_connection_is_closed(
    sent: bytes, tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> None:
    """aiohttp before 3.14.4 waits for ever: then as many as may connect keep everybody else out."""
    monkeypatch.setattr(http1, "IDLE_S", 0.05)
    monkeypatch.setattr(server, "SILENT_S", 0.5)
    config = config_in(tmp_path, ports)
    async with running(config):
        silent, writer = await asyncio.open_connection(*config.http_address.split(":"))
        writer.write(sent)
        async with asyncio.timeout(20):
            assert await silent.read() == b""
        writer.close()


async def ask_livez(config):
    reader, writer = await asyncio.open_connection(*config.http_address.split(":"))
    writer.write(b"GET /livez HTTP/1.0\r\n\r\n")
    try:
        return await asyncio.wait_for(reader.read(), 20)
    except ConnectionError:
        return b""
    finally:
        writer.close()


async def test_the_first_requests_share_one_import_beside_the_loop(tmp_path, ports, monkeypatch):
    imported, may_finish = [], threading.Event()
    monkeypatch.setattr(server, "import_module", lambda name: (imported.append(name), may_finish.wait(60)))
    config = config_in(tmp_path, ports)
    async with http_port(config, None):
        asking = asyncio.gather(ask_livez(config), ask_livez(config))
        await eventually(lambda: imported)
        assert len(imported) == 1
        may_finish.set()
        assert [b" 200 " in answer for answer in await asking] == [True, True]
    assert len(imported) == len(set(imported))


async def test_a_failed_import_ends_one_request_and_is_tried_again(tmp_path, ports, monkeypatch, caplog):
    def fail(name):
        raise OSError("Too many open files")

    config = config_in(tmp_path, ports)
    async with http_port(config, None):
        with monkeypatch.context() as patch:
            patch.setattr(server, "import_module", fail)
            assert await ask_livez(config) == b""
        assert "cannot load the HTTP server" in caplog.text
        assert b" 200 " in await ask_livez(config)


async def test_a_port_that_was_asked_for_has_to_be_free(tmp_path: Path, ports: PortLease) -> None:
    config = config_in(tmp_path, ports)
    host, port = str(config.http_address).split(":")
    with socket.create_server((host, int(port))), pytest.raises(NodeFailure, match=f"{port} for HTTP: .* in use"):
        await serve(config, asyncio.Event(), extra_ports=[http_port])


async def test_a_default_port_that_is_taken_costs_a_warning(
    tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    config = on_its_default_port(config_in(tmp_path, ports))
    [port] = ports.take(1)
    monkeypatch.setattr("paxoskv.node.config.HTTP_PORT_BASE", port - config.node)
    with socket.create_server(("127.0.0.1", port)), caplog.at_level(logging.WARNING):
        async with nodes.running(config, [http_port]) as node:
            assert (await node.status()).get("http") is None
    assert "no HTTP port" in caplog.text


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return Certificates(tmp_path_factory.mktemp("certificates"))


async def test_with_tls_a_stranger_may_probe_and_no_more(
    tmp_path: Path, ports: PortLease, certificates: Certificates
) -> None:
    config = replace(config_in(tmp_path, ports), **certificates.settings(1))
    async with running(config, ssl=tls_context(certificates.good / "ca.pem")) as stranger:
        status, text = await stranger.get("/status")
        assert (status, "without a certificate" in text) == (403, True)
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=certificates.client())) as session:
            visitor = Visitor(session)
            assert (await visitor.get(f"https://{config.http_address}/status"))[0] == 200
            status, text = await visitor.get(f"http://{config.http_address}/livez")
        assert (status, "https://" in text) == (400, True)


async def test_an_open_connection_does_not_block_shutdown(tmp_path: Path, ports: PortLease) -> None:
    config = config_in(tmp_path, ports)
    async with running(config):
        reader, writer = await asyncio.open_connection(*str(config.http_address).split(":"))
        writer.write(b"GET /page/keys HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert b" 200 " in await reader.readline()
    async with asyncio.timeout(5):
        await reader.read()
    writer.close()
