"""A connection to the HTTP port until its protocol is known, and which gRPC connections the port takes (H7)."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from paxoskv.grpc.http2 import PREFACE
from paxoskv.node.config import NodeConfig
from paxoskv.node.runtime import memory
from paxoskv.web import server
from paxoskv.web.server import ADVICE_S, HELD_S, SILENT_S, ProtocolDetector
from tests.node.live import LiveNode, idle
from tests.virtual_time import NOW, on_virtual_time


class Connection:
    """chosen: whether it was taken for gRPC, each time. protocol: what it is handed to."""

    def __init__(self, prepared=None, **room):
        self.transport, self.protocol, self.chosen, self.undecided = Mock(is_closing=lambda: False), Mock(), [], set()
        self.switch = ProtocolDetector(self._choose, lambda is_grpc: prepared, self.undecided, lambda: True, **room)
        self.switch.connection_made(self.transport)

    def _choose(self, transport, is_grpc):
        self.chosen.append(is_grpc)
        return self.protocol


@pytest.mark.parametrize(("sent", "is_grpc"), [(PREFACE, True), (b"PUT / ", False), (b"PRIVATE / ", False)])
@on_virtual_time
async def test_the_protocol_gets_all_bytes_however_the_first_ones_are_split(sent, is_grpc):
    connection, at = Connection(), 0
    while not connection.chosen:
        connection.switch.data_received(sent[at : (at := at + 1)])
    await asyncio.sleep(2 * SILENT_S)
    connection.protocol.data_received.assert_called_once_with(sent[:at])
    assert (connection.chosen, connection.undecided, connection.transport.abort.called) == ([is_grpc], set(), False)


@on_virtual_time
async def test_uploads_that_wait_for_the_server_are_bounded_and_a_probe_may_still_wait():
    """P76."""
    connections = [Connection(asyncio.Future(), room_bytes=20_000) for _ in range(4)]
    for connection, size_bytes in zip(connections, (10_000, 10_000, 10_000, 100), strict=True):
        connection.undecided.update(other.switch for other in connections)
        connection.switch.data_received(b"POST ".ljust(size_bytes))
    assert [connection.transport.abort.called for connection in connections] == [False, False, True, False]


@pytest.mark.parametrize(("memory_bytes", "kept"), [(300 << 20, 48), (1 << 30, 100)])
@on_virtual_time
async def test_a_node_with_more_memory_lets_more_uploads_wait_for_the_server(monkeypatch, memory_bytes, kept):
    monkeypatch.setattr(memory, "limits", lambda: [memory.Limit(memory_bytes, "a test", None)])
    opener, sent, transports = Mock(), b"POST ".ljust(1 << 20), [Mock() for _ in range(100)]
    async with server.serving(AsyncMock(), Mock(), opener):
        _, _, _, accept, _ = opener.serve.call_args.args
        for transport in transports:
            (detector := accept()).connection_made(transport)
            detector.data_received(sent)
        assert sum(not transport.abort.called for transport in transports) == kept


@pytest.mark.parametrize(("sent", "open_s"), [(b"", SILENT_S), (b"PR", SILENT_S), (PREFACE, HELD_S)])
@on_virtual_time
async def test_a_connection_that_is_silent_or_held_is_closed_in_time_and_forgotten(sent, open_s):
    connection = Connection(prepared := asyncio.Future())
    connection.switch.data_received(sent)
    for pause_s, is_closed in ((open_s - 0.1, False), (0.2, True)):
        await asyncio.sleep(pause_s)
        assert connection.transport.abort.called == is_closed
    connection.switch.connection_lost(None)
    assert (connection.undecided, prepared.remove_done_callback(connection.switch._on_prepared)) == (set(), 0)


@pytest.mark.parametrize(("sent", "wait_s"), [(PREFACE, HELD_S - 1), (b"GET /", 2 * SILENT_S)])
@pytest.mark.parametrize("end", ["ready", "stopped", "left"])
@on_virtual_time
async def test_a_connection_reads_nothing_more_until_its_server_is_ready(sent, wait_s, end):
    connection = Connection(prepared := asyncio.Future())
    transport = connection.transport
    connection.switch.data_received(sent)
    await asyncio.sleep(wait_s)
    assert (transport.pause_reading.called, transport.abort.called, connection.chosen) == (True, False, [])
    transport.is_closing = lambda: end == "left"
    prepared.cancel() if end == "stopped" else prepared.set_result(None)
    await idle()
    assert [transport.resume_reading.called, bool(connection.chosen)] == [end == "ready"] * 2


@on_virtual_time
async def test_a_connection_that_no_server_takes_is_closed():
    connection = Connection()
    connection.protocol = None
    connection.switch.data_received(PREFACE)
    assert (connection.transport.abort.called, connection.transport.set_protocol.called) == (True, False)


@on_virtual_time
async def test_a_port_takes_no_connection_without_spare_files_and_closes_its_silent_ones_at_the_end(monkeypatch):
    credentials, transports = Mock(), {True: Mock(), False: Mock()}
    async with server.serving(None, None, credentials):
        *_, accept, _ = credentials.serve.call_args.args
        for has_files, transport in transports.items():
            monkeypatch.setattr(server, "has_files_left", lambda has_files=has_files: has_files)
            accept().connection_made(transport)
            assert transport.abort.called != has_files
    assert (transports[True].abort.called, credentials.serve().close.called) == (True, True)


@pytest.fixture
def config(tmp_path):
    cluster = {1: "peer.example:1"}
    return NodeConfig(node=1, directory=tmp_path, cluster=cluster, listen_http="127.0.0.1:2", insecure=True)


@pytest.fixture
def hooks(monkeypatch):
    """What `http_port` gives to `serving`, by name. No port is opened."""

    @asynccontextmanager
    async def serving(start_http1, sock, credentials, accept_grpc, on_http1, prepare_grpc):
        found.accept_grpc, found.prepare_grpc = accept_grpc, prepare_grpc
        yield found.prepare_http1

    found = Mock()
    monkeypatch.setattr(server, "serving", serving)
    monkeypatch.setattr(server, "_listen", AsyncMock())
    monkeypatch.setattr(server, "ServerConnection", lambda grpc: grpc.connections.setdefault(Mock(), grpc))
    monkeypatch.setattr(server, "time", Mock(monotonic=lambda: NOW.now_s))
    return found


@on_virtual_time
async def test_grpc_connections_are_taken_only_while_the_node_serves_and_has_room(config, hooks):
    async with server.http_port(replace(config, connections_max=2), None) as open_site:
        assert hooks.accept_grpc(Mock()) is None
        open_site(LiveNode().api)
        grpc, *others = [hooks.accept_grpc(Mock()) for _ in range(3)]
        assert others == [grpc, None]
        grpc.connections.clear()
        grpc.go_away("a test")
        assert hooks.accept_grpc(Mock()) is None


@on_virtual_time
async def test_the_grpc_server_knows_whether_the_node_has_spare_memory(config, hooks, monkeypatch):
    async with server.http_port(config, None) as open_site:
        open_site(LiveNode().api)
        grpc = hooks.accept_grpc(Mock())
        grpc.connections.clear()
        assert grpc.has_spare_memory()
        monkeypatch.setattr(memory.Gauge, "spare_bytes", lambda gauge: 1 << 20)
        assert not grpc.has_spare_memory()


@pytest.mark.parametrize(
    ("etcd_api", "spare_bytes", "is_loaded"), [("on", 1 << 30, True), ("off", 1 << 30, False), ("on", 1 << 20, False)]
)
@on_virtual_time
async def test_http1_is_loaded_before_a_client_of_etcd_asks(
    config, hooks, monkeypatch, etcd_api, spare_bytes, is_loaded
):
    monkeypatch.setattr(memory.Gauge, "spare_bytes", lambda gauge: spare_bytes)
    node = LiveNode()
    node.api.until_current = AsyncMock()
    async with server.http_port(replace(config, etcd_api=etcd_api), None) as open_site:
        open_site(node.api)
        await asyncio.sleep(1)
        assert hooks.prepare_http1.called is is_loaded


@pytest.mark.parametrize("etcd_api", ["on", "off"])
@on_virtual_time
async def test_clients_that_wait_for_a_quorum_are_logged_once_a_minute(config, hooks, caplog, etcd_api):
    node = LiveNode()
    node.api.freshness = Mock(age_ms=lambda: None)
    async with server.http_port(replace(config, etcd_api=etcd_api), None) as open_site:
        open_site(node.api)
        for pause_s, lines in ((HELD_S - 1, 0), (2, 1), (ADVICE_S - 1, 1), (2, 2)):
            await asyncio.sleep(pause_s)
            assert (hooks.prepare_grpc() is None) == (etcd_api == "off"), "its clients hear at once that it is off"
            assert caplog.text.count("etcd's clients wait") == (lines if etcd_api == "on" else 0)


@pytest.mark.parametrize(("address", "takes_addresses"), [("127.0.0.1:2", False), ("http.example:2", True)])
def test_the_port_answers_to_the_names_in_the_settings_of_its_node(config, address, takes_addresses):
    names = {"advertise_client": "client.example:3", "advertise_http": "proxy.example:4", "http_hosts": "a.example,b"}
    hosts = server._allowed_hosts(replace(config, **names), address)
    for host in (address, "peer.example", "client.example", "proxy.example", "a.example", "b"):
        assert hosts.refusal({"Host": host}) is None
    assert hosts.refusal({"Host": "site.example"}) is not None
    assert (hosts.refusal({"Host": "192.0.2.1"}) is None) == takes_addresses
