"""What strangers send to the client port of a real node: refused in words or hung up on, and everybody else is served.

Ids H1 to H5, H7. After every attack the cluster writes, reads, agrees, and has not grown.
"""

from __future__ import annotations

import asyncio
import struct
from pathlib import Path
from typing import Any

import msgpack
import pytest

from paxoskv.kv import commands
from paxoskv.net import protocol
from paxoskv.net.frames import CLIENT_FRAME_BYTES_MAX, frame
from tests.cluster.clusters import Cluster
from tests.cluster.target_cluster import Prey
from tests.cluster.wire import (
    BAD_TEXT,
    BOMB,
    EXTENSION,
    GREEDY,
    MALFORMED,
    NESTED,
    PlainClient,
    Wire,
    assert_no_welcome_for_damaged,
    plain_client,
    wire,
)
from tests.security import LONG_TLS
from tests.support import PortLease

HELLO = frame(protocol.encode(protocol.MAGIC, protocol.PROTOCOL))


pytestmark = pytest.mark.usefixtures("unharmed")


async def test_a_damaged_hello_gets_no_welcome(prey: Prey) -> None:
    await assert_no_welcome_for_damaged(HELLO, prey.victim.client_port, protocol.MAGIC)


@pytest.mark.parametrize(
    ("raw", "reason"),
    [
        (struct.pack(">II", 0, 0), "frame length 0"),
        (struct.pack(">II", 4_097, 0), "frame length 4097"),
        (struct.pack(">II", 1 << 31, 0), "frame length 2147483648"),
        (struct.pack(">II", (1 << 32) - 1, 0), "frame length 4294967295"),
        (HELLO[:-1] + b"\x02", "fails its checksum"),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(500), "this port speaks plain text"),
        (b"*1\r\n$4\r\nPING\r\n", "not a paxoskv peer"),
        (frame(b"\xc0"), "non-empty array"),
        (frame(b"\x90"), "non-empty array"),
        (frame(b"\x81\xa1a\x01"), "non-empty array"),
        (frame(b"\xc1"), "not a msgpack array"),
        (frame(BOMB), "not a msgpack array"),
        (frame(NESTED), "arrays are nested in one another"),
        (frame(GREEDY), "not a msgpack array"),
        (frame(EXTENSION), "not a msgpack array"),
        (frame(BAD_TEXT), "not a msgpack array"),
        (frame(protocol.encode("redis", 1)), "a client begins with 'paxoskv'"),
        (frame(protocol.encode(protocol.MAGIC)), "a client begins with 'paxoskv'"),
        (frame(protocol.encode(protocol.MAGIC, 2)), "client speaks protocol 2, this node 1"),
        (frame(protocol.encode(protocol.MAGIC, "1")), "client speaks protocol '1', this node 1"),
        (frame(protocol.encode("paxoskv-peer", 1, "c", 2, "life", "h:1", 1, [], 1)), "this is the port for clients"),
    ],
    ids=str,
)
async def test_an_invalid_greeting_is_refused_with_the_reason(prey: Prey, raw: bytes, reason: str) -> None:
    async with wire(prey.victim.client_port) as connection:
        connection.write(raw)
        ((magic, zero, told),) = await connection.until_closed()
    assert (magic, zero) == (protocol.MAGIC, 0)
    assert reason in told


def put(key: bytes, value: bytes = b"v", session: int = 1, seq: int = 1, acked: int = 0) -> bytes:
    """A put as clients encode it."""
    return commands.put(session, seq, acked, key, value)


W, G, R, S = protocol.WRITE, protocol.GET, protocol.RANGE, protocol.STATUS
WATCH = protocol.WATCH
LIN, STALE = protocol.LINEARIZABLE, protocol.STALE


@pytest.mark.parametrize(
    ("items", "reason"),
    [
        ((W,), "a request is"),
        ((W, 0, b""), "a request is"),
        ((W, -1, b""), "a request is"),
        ((W, 1 << 63, b""), "a request is"),
        ((W, (1 << 64) - 1, b""), "a request is"),
        ((W, "1", b""), "a request is"),
        ((W, None, b""), "a request is"),
        ((W, 1), "a write has 3 items"),
        ((W, 1, b"", b""), "a write has 3 items"),
        ((W, 1, "text"), "expected bytes"),
        ((W, 1, [b"put"]), "expected bytes"),
        ((G, 1, LIN), "a request of kind 2 has 4 to 6 items"),
        ((G, 1, LIN, "text"), "expected bytes"),
        ((G, 1, LIN, None), "expected bytes"),
        ((R, 1, LIN, b"", b"", 1), "a request of kind 3 has 7 to 13 items"),
        ((R, 1, LIN, "a", b"", 1, 0), "expected bytes"),
        ((R, 1, LIN, b"", b"", -1, 0), "expected a number"),
        ((R, 1, LIN, b"", b"", 1 << 63, 0), "expected a number"),
        ((R, 1, LIN, b"", b"", 1.5, 0), "expected a number"),
        ((R, 1, LIN, b"", b"", 1, "yes"), "expected a number"),
        ((WATCH, 1, b"", b"", 0), "expected an array of 6"),
        ((WATCH, 1, b"", b"", -1, 0), "expected a number"),
        ((WATCH, 1, None, b"", 0, 0), "expected bytes"),
        ((protocol.CANCEL, 1, "1"), "expected a number"),
        ((protocol.SYNC, 1), "has 3 to 4 items, not 2"),
        ((protocol.LEASE, 1, LIN), "a request of kind 5 has 4 to 7 items"),
        ((protocol.LEASES, 1, LIN, "", 0), "expected a number"),
    ],
    ids=str,
)
async def test_a_request_of_the_wrong_shape_costs_the_connection(
    prey: Prey, items: tuple[Any, ...], reason: str
) -> None:
    async with plain_client(prey.victim.client_port) as client:
        client.send(*items)
        (goodbye,) = [said for said in await client.until_closed() if said[:2] != (0, protocol.LEADER)]
    assert goodbye[:2] == (0, protocol.GOODBYE)
    assert reason in goodbye[2]


NO_REQUESTS = {
    **MALFORMED,
    "2 MiB + 1": struct.pack(">II", CLIENT_FRAME_BYTES_MAX + 1, 0),
    "100 items": frame(protocol.encode(*range(100))),
}


@pytest.mark.parametrize("raw", NO_REQUESTS.values(), ids=list(NO_REQUESTS))
async def test_bytes_that_are_no_request_cost_the_connection(prey: Prey, raw: bytes) -> None:
    async with plain_client(prey.victim.client_port) as client:
        client.write(raw)
        said = [items for items in await client.until_closed() if items[:2] != (0, protocol.LEADER)]
    assert [items[:2] for items in said] == [(0, protocol.GOODBYE)]


@pytest.mark.parametrize(
    ("items", "status"),
    [
        ((99, b""), protocol.BAD_REQUEST),
        ((-1,), protocol.BAD_REQUEST),
        (("PUT", b"k", b"v"), protocol.BAD_REQUEST),
        ((None,), protocol.BAD_REQUEST),
        ((True, b""), protocol.BAD_REQUEST),
        ((float("nan"),), protocol.BAD_REQUEST),
        ((W, b""), protocol.BAD_REQUEST),
        ((W, b"\xff" * 10), protocol.BAD_REQUEST),
        ((W, BOMB), protocol.BAD_REQUEST),
        ((W, NESTED), protocol.BAD_REQUEST),
        ((W, GREEDY), protocol.BAD_REQUEST),
        ((W, EXTENSION), protocol.BAD_REQUEST),
        ((W, BAD_TEXT), protocol.BAD_REQUEST),
        ((W, msgpack.packb([99, 1, 1, 0])), protocol.BAD_REQUEST),
        ((W, msgpack.packb([1, 1, 1, 0, b"k"])), protocol.BAD_REQUEST),
        ((W, msgpack.packb([1, 1, 1, 0, "k", b"v", 0])), protocol.BAD_REQUEST),
        ((W, msgpack.packb([1, 1, 1, 0, b"k", None, 0])), protocol.BAD_REQUEST),
        ((W, msgpack.packb([1, 1, 1, 0, b"k", b"v", -7])), protocol.BAD_REQUEST),
        ((W, msgpack.packb([3, 1, 1, 0, b"k", b"v", 9, None])), protocol.BAD_REQUEST),
        ((W, put(b"")), protocol.BAD_REQUEST),
        ((W, put(b"k", session=0)), protocol.BAD_REQUEST),
        ((W, put(b"k", session=1 << 63)), protocol.BAD_REQUEST),
        ((W, put(b"k", seq=0)), protocol.BAD_REQUEST),
        ((W, put(b"k", seq=5, acked=5)), protocol.BAD_REQUEST),
        ((W, put(b"k" * 5_120)), protocol.TOO_LARGE),
        ((W, put(b"k", b"v" * ((3 << 19) + 1))), protocol.TOO_LARGE),
        ((W, put(b"k", b"v" * (2 << 20))[: CLIENT_FRAME_BYTES_MAX - 100]), protocol.BAD_REQUEST),
        ((G, LIN, b""), protocol.BAD_REQUEST),
        ((G, STALE, b"k" * 5_120), protocol.TOO_LARGE),
        ((G, 7, b"k"), protocol.BAD_REQUEST),
        ((G, "linearizable", b"k"), protocol.BAD_REQUEST),
        ((G, None, b"k"), protocol.BAD_REQUEST),
        ((R, 7, b"", b"", 1, 0), protocol.BAD_REQUEST),
        ((R, LIN, b"k" * 5_120, b"", 1, 0), protocol.TOO_LARGE),
        ((R, LIN, b"", b"k" * 5_120, 1, 0), protocol.TOO_LARGE),
        ((R, LIN, b"z", b"a", 1, 0), protocol.OK),
        ((R, LIN, b"", b"", (1 << 63) - 1, 7), protocol.OK),
        ((R, LIN, b"", b"", 1, 8), protocol.BAD_REQUEST),
        ((S, "more", "fields"), protocol.OK),
    ],
    ids=lambda value: f"{value!r:.60}",
)
async def test_a_wrong_request_gets_its_answer_and_the_connection_goes_on(
    prey: Prey, items: tuple[Any, ...], status: int
) -> None:
    async with plain_client(prey.victim.client_port) as client:
        kind, *fields = items
        told, *rest = await client.request(kind, *fields)
        assert told == status, rest
        if status != protocol.OK:
            message, retry_after_ms = rest
            assert message
            assert retry_after_ms == 0, "to try again does not help"
        assert (await client.request(protocol.STATUS))[0] == protocol.OK


async def test_a_session_that_nobody_opened_executes_nothing(prey: Prey) -> None:
    async with plain_client((await prey.cluster.leader()).client_port) as client:
        for session in (77, (1 << 63) - 1):
            _, reply = await client.done(W, put(b"nobody", session=session))
            assert reply[0] == 2, "session expired"
        assert (await client.done(G, LIN, b"nobody"))[3] is None


async def test_a_number_used_twice_at_the_same_time_confuses_only_its_owner(prey: Prey) -> None:
    async with plain_client(prey.victim.client_port) as client, plain_client(prey.victim.client_port) as other:
        for _ in range(3):
            client.send(G, 5, LIN, b"k")
        assert [(await client.answer(5))[0] for _ in range(3)] == [protocol.OK] * 3
        assert (await other.request(G, LIN, b"k"))[0] == protocol.OK


async def test_the_largest_value_is_written_and_read(prey: Prey) -> None:
    """The limit itself is within the limits, on every way: client, log, peer (P32)."""
    async with prey.cluster.connect() as kv:
        key, value = b"k" * 4_096, b"v" * (3 << 19)
        await kv.put(key, value)
        assert (await kv.get(key)).value == value
        await kv.delete(key)


@pytest.mark.parametrize("prey", LONG_TLS, indirect=True)
async def test_slow_greetings_end_in_time_and_disturb_nobody(prey: Prey) -> None:
    """H5: a hundred connections to each port that drip a byte now and then."""
    ports = [prey.victim.client_port, prey.victim.peer_port] * 50
    connections = [await Wire.dial(port, prey.victim.ssl) for port in ports]
    dripping = asyncio.create_task(_drip(connections))
    async with prey.cluster.connect() as kv:
        for number in range(50):
            await kv.put(b"meanwhile", b"%d" % number)
    ends = await asyncio.gather(*(connection.until_closed() for connection in connections))
    dripping.cancel()
    reasons = {said[0][2] for said in ends if said}  # a reset may overtake the reason
    too_slow = {"no hello within 5 s", "no hello within 15 s"}  # clients; peers, which may be far away
    assert reasons <= {*too_slow, "more than 32 connections wait for their welcome"}
    for connection in connections:
        await connection.close()


async def _drip(connections: list[Wire]) -> None:
    for byte in b"\x00\x00\x0f\xa0" + bytes(100):
        for connection in connections:
            connection.write(bytes([byte]))
        await asyncio.sleep(0.5)


@pytest.mark.parametrize("mode", [LIN, STALE], ids=["linearizable", "stale"])
@pytest.mark.parametrize("prey", LONG_TLS, indirect=True)
async def test_a_client_that_asks_for_everything_and_reads_nothing(prey: Prey, mode: int) -> None:
    """H5: it gets no more memory and no more time than a few pages take, and everybody else is served."""
    async with prey.cluster.connect() as kv:
        await asyncio.gather(*(kv.put(b"large/%d" % number, b"x" * 50_000) for number in range(30)))
        leader = await prey.cluster.leader()
        rss_bytes = leader.rss_bytes
        async with plain_client(leader.client_port, leader.ssl) as hog:
            hog.pause_reading()
            for _ in range(1_000):
                hog.ask(R, mode, b"", b"", 0, 0)
            for number in range(100):
                await kv.put(b"meanwhile", b"%d" % number)
            assert leader.rss_bytes - rss_bytes < 32 << 20


@pytest.mark.parametrize("prey", LONG_TLS, indirect=True)
async def test_many_clients_that_come_and_go(prey: Prey) -> None:
    ways = [PlainClient.welcomed, PlainClient.dial] * 150
    clients = [await connect(prey.victim.client_port, prey.victim.ssl) for connect in ways]
    for client in clients:
        await client.close()


async def test_connections_beyond_the_limit(tmp_path: Path, ports: PortLease) -> None:
    """H7: turned away in words; those inside are served, and a place that becomes free is taken."""
    async with Cluster(tmp_path, ports, count=1, flags=["--connections-max", "10"]) as cluster:
        node = cluster[1]
        inside = [await PlainClient.welcomed(node.client_port) for _ in range(10)]
        for _ in range(20):
            async with wire(node.client_port) as surplus:
                surplus.send(protocol.MAGIC, protocol.PROTOCOL)
                ((magic, zero, reason),) = await surplus.until_closed()
                assert (magic, zero, "at most 10 connections" in reason) == (protocol.MAGIC, 0, True)
        assert (await inside[0].request(S))[0] == protocol.OK
        for client in inside:
            await client.close()
        async with cluster.connect() as kv:
            await kv.put("k", "v")


async def test_clients_that_do_not_fit_below_the_limit_of_open_files(tmp_path: Path, ports: PortLease) -> None:
    """The node keeps enough of them for itself and its peers, whatever --connections-max says."""
    cluster = Cluster(tmp_path, ports, count=1)
    node = cluster[1]
    node.through = ["sh", "-c", 'ulimit -n 120 && exec "$@"', "sh"]
    async with cluster:
        await node.speaks("fewer clients than configured")
        crowd = [await PlainClient.welcomed(node.client_port) for _ in range(24)]
        async with wire(node.client_port) as surplus:
            surplus.send(protocol.MAGIC, protocol.PROTOCOL)
            ((magic, zero, reason),) = await surplus.until_closed()
        assert (magic, zero, "serves at most 24 connections" in reason) == (protocol.MAGIC, 0, True)
        for connection in crowd:
            await connection.close()


async def test_a_node_without_free_file_descriptors_serves_those_it_has(tmp_path: Path, ports: PortLease) -> None:
    """R24: whoever is connected goes on, and when others leave, new ones are taken again."""
    cluster = Cluster(tmp_path, ports, count=1)
    node = cluster[1]
    node.through = ["sh", "-c", 'ulimit -n 60 && exec "$@"', "sh"]
    async with cluster:
        async with plain_client(node.client_port) as inside:
            crowd = [await Wire.dial(node.client_port) for _ in range(100)]
            session = await inside.open_session()
            assert (await inside.request(W, put(b"k", session=session)))[0] == protocol.OK
            for connection in crowd:
                await connection.close()
            async with cluster.connect() as kv:
                assert (await kv.get("k")).value == b"v"
        assert await node.stop() == 0
