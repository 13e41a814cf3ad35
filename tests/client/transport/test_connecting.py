"""The first connection: wrong ports, absent nodes, and what the user is told."""

from __future__ import annotations

import asyncio
import socket
from functools import partial

import pytest

from paxoskv import aio
from paxoskv.client.arguments import parse_endpoints
from paxoskv.client.transport.login import PLAIN
from paxoskv.client.transport.probe import Destination
from paxoskv.errors import ProtocolMismatch, Unavailable
from paxoskv.net import protocol
from paxoskv.net.dialling import ANSWER_S_MAX, PATIENCE_S_MAX, StallAwareTimeout, Target
from paxoskv.net.frames import frame
from tests.client.fake import FakeConnection, FakeNode, Request, hold, raw, refuse, serve
from tests.support import PortLease, eventually

pytestmark = [pytest.mark.core, pytest.mark.usefixtures("each_client")]

PATIENCE_S = 30.0

WRONG_PORTS = {
    "http": b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n",
    "redis": b"-ERR unknown command\r\n",
    "noise": bytes(range(256)),
    "damaged frame": frame(b"\x91\x01")[:-1] + b"\x02",
    "not msgpack": frame(b"\xc1"),
    "not an array": frame(b"\x01"),
    "another magic": frame(protocol.encode("paxoskv-peer", 0, "this port is for peers")),
    "another version": frame(protocol.encode(protocol.MAGIC, 2, "c1", 1, 1, "127.0.0.1:7301")),
    "short welcome": frame(protocol.encode(protocol.MAGIC, protocol.PROTOCOL, "c1")),
    "wrong types": frame(protocol.encode(protocol.MAGIC, protocol.PROTOCOL, b"c1", "1", 1, "127.0.0.1:7301")),
    "wrong leader": frame(protocol.encode(protocol.MAGIC, protocol.PROTOCOL, "c1", 1, 1, "nowhere")),
}


@pytest.mark.parametrize("greeting", WRONG_PORTS.values(), ids=WRONG_PORTS.keys())
async def test_wrong_port_is_told_at_once(node: FakeNode, greeting: bytes) -> None:
    node.greeting = greeting
    with pytest.raises(ProtocolMismatch, match="check the port") as told:
        async with aio.connect(node.endpoint, timeout_s=30):
            pytest.fail("nobody to talk to")
    assert node.endpoint in str(told.value)


async def test_one_wrong_port_among_good_ones_is_passed_over(trio: list[FakeNode]) -> None:
    trio[1].greeting = WRONG_PORTS["http"]
    async with aio.connect([trio[1].endpoint, trio[0].endpoint]) as kv:
        await kv.put("k", "v")


async def test_refusal_is_told_with_its_reason(node: FakeNode) -> None:
    node.greeting = frame(protocol.encode(protocol.MAGIC, 0, "this node serves at most 4 connections"))
    with pytest.raises(Unavailable, match="refused: this node serves at most 4 connections"):
        async with aio.connect(node.endpoint, timeout_s=0.5):
            pytest.fail("nobody to talk to")
    assert node.accepted > 1, "a refusal may pass, so it is worth another try"


async def test_refused_connections_are_reported_after_the_timeout(ports: PortLease) -> None:
    where = ",".join(f"127.0.0.1:{port}" for port in ports.take(2))
    with pytest.raises(Unavailable, match=r"no node answered within 0.5 s.*refused.*refused"):
        async with aio.connect(where, timeout_s=0.5):
            pytest.fail("nobody to talk to")


async def test_silent_listener_is_told_after_the_timeout(node: FakeNode) -> None:
    node.greeting = b""
    with pytest.raises(Unavailable, match="no welcome yet"):
        async with aio.connect(node.endpoint, timeout_s=0.3):
            pytest.fail("nobody to talk to")


@pytest.mark.real_time
async def test_full_accept_queue_counts_as_silence() -> None:
    """The kernel completes the connection for a process that never accepts it (SIGSTOP)."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen(1)
        with pytest.raises(Unavailable):
            async with aio.connect(f"127.0.0.1:{listener.getsockname()[1]}", timeout_s=0.3):
                pytest.fail("nobody to talk to")


async def test_silent_first_node_does_not_use_up_the_timeout(trio: list[FakeNode]) -> None:
    trio[1].greeting = b""
    async with aio.connect([trio[1].endpoint, trio[0].endpoint], timeout_s=1.0) as kv:
        await kv.get("k")


@pytest.mark.asyncio_client
async def test_a_long_silence_of_all_nodes_is_over_soon_after_they_answer(trio: list[FakeNode]) -> None:
    """Attempts get longer meanwhile, but never so long that the next one would come too late."""
    greetings = [(node, node.greeting) for node in trio]
    for node in trio:
        node.greeting = b""
    entering = asyncio.create_task(aio.connect([node.endpoint for node in trio], timeout_s=600).open())
    await eventually(lambda: trio[0].accepted > 10, 500)
    for node, greeting in greetings:
        node.greeting = greeting
    kv = await asyncio.wait_for(entering, ANSWER_S_MAX + PATIENCE_S_MAX)
    await kv.close()


@pytest.mark.asyncio_client
async def test_a_distant_client_gets_a_connection_and_answers(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """The same holds for a client whose event loop is busy."""
    loop, welcome = asyncio.get_running_loop(), node.on_hello

    def answer_late(connection: FakeConnection, request: Request) -> None:
        loop.call_later(0.6, serve, connection, request)

    monkeypatch.setattr(node, "on_hello", lambda *hello: loop.call_later(0.7, welcome, *hello))
    node.always["get"] = answer_late
    async with aio.connect(node.endpoint, timeout_s=1.5) as kv:
        await kv.get("k")
    assert len(node.received("get")) == 1, "a connection is given up for a silence that is longer than its greeting"


@pytest.mark.asyncio_client
async def test_each_round_without_a_welcome_waits_longer_than_the_last(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P20: at a constant rate, the attempts of many clients would pile up at a slow node."""
    waits_s: list[float] = []

    def patience(wait_s: float) -> StallAwareTimeout:
        waits_s.append(wait_s)
        return StallAwareTimeout(wait_s)

    monkeypatch.setattr("paxoskv.client.transport.endpoint_selection.StallAwareTimeout", patience)
    node.greeting = b""
    entering = asyncio.create_task(aio.connect(node.endpoint, timeout_s=PATIENCE_S).open())
    await eventually(lambda: len(waits_s) >= 3, PATIENCE_S)
    entering.cancel()
    await asyncio.wait([entering])
    assert waits_s[:3] == pytest.approx([0.5, 2, PATIENCE_S_MAX])


async def test_a_silent_address_of_a_host_does_not_hide_the_others(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The address accepts connections, but never answers."""
    hosts = [Target(socket.AF_INET, (host, node.port)) for host in ("127.0.0.2", "127.0.0.1")]
    monkeypatch.setattr("paxoskv.net.dialling._resolve", lambda host, port: hosts)
    await asyncio.get_running_loop().create_server(asyncio.Protocol, "127.0.0.2", node.port)
    async with aio.connect(f"node.example:{node.port}", timeout_s=PATIENCE_S) as kv:
        await kv.put("k", "v")
    assert node.accepted == 1


async def test_unresolvable_host_is_unavailable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        socket, "getaddrinfo", partial(socket.getaddrinfo, flags=socket.AI_NUMERICHOST)
    )  # asks no server
    for host in ("no-such-host.invalid", "a..b"):
        with pytest.raises(Unavailable, match=host.replace(".", r"\.")):
            async with aio.connect(f"{host}:7301", timeout_s=0.3):
                pytest.fail("nobody to talk to")


@pytest.mark.asyncio_client
async def test_cancelled_entering_leaves_nothing_behind(node: FakeNode) -> None:
    node.greeting = b""
    entering = asyncio.create_task(aio.connect(node.endpoint).__aenter__())
    await eventually(lambda: node.connections)
    entering.cancel()
    await asyncio.wait([entering])
    assert entering.cancelled()
    await eventually(lambda: not node.connections)


async def test_status_of_a_named_node_needs_no_client(node: FakeNode) -> None:
    assert (await aio.node_status(node.endpoint))["role"] == "leader"
    await eventually(lambda: not node.connections, what="its connection is closed")


async def test_status_of_a_node_that_cannot_answer_is_unavailable(node: FakeNode, ports: PortLease) -> None:
    with pytest.raises(Unavailable, match="refused"):
        await aio.node_status(f"127.0.0.1:{ports.take(1)[0]}")
    node.plan["status"] += [hold, refuse(protocol.UNAVAILABLE)]
    with pytest.raises(Unavailable, match="no answer within"):
        await aio.node_status(node.endpoint, timeout_s=0.1)
    with pytest.raises(Unavailable, match="scripted refusal"):
        await aio.node_status(node.endpoint)
    node.greeting = WRONG_PORTS["http"]
    with pytest.raises(ProtocolMismatch):
        await aio.node_status(node.endpoint)


@pytest.mark.parametrize(
    "fields", [b"bytes", {"x": b"bytes"}, {b"node": 1}, {"node": "one"}, {"ballot": 5}, {"a": [{"b": [b""]}]}]
)
async def test_a_malformed_status_raises_unavailable(node: FakeNode, fields: object) -> None:
    """H1: `paxoskv status` relies on it, whatever answers at the endpoint."""
    node.plan["status"].append(raw(protocol.OK, fields))
    with pytest.raises(Unavailable, match=r"a status is a map|invalid answer"):
        await aio.node_status(node.endpoint)


async def test_a_cancelled_wait_does_not_disturb_the_closing_of_a_connection(node: FakeNode) -> None:
    destination = Destination(parse_endpoints(node.endpoint)[0], PLAIN)
    await destination.look_up(5.0)
    async with destination.probing(5.0) as probe:
        probe.connection.abort("all was said")
        waiting = asyncio.create_task(probe.connection.wait_gone())
        await asyncio.sleep(0)
        waiting.cancel()
        await asyncio.wait([waiting])
        await probe.connection.wait_gone()
        assert probe.connection.is_gone
