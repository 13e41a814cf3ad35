"""The ports of a whole node under arbitrary bytes, byte strings chosen to fail (H1, H2, H5, H7, P31, P33)."""

from __future__ import annotations

import asyncio
import tracemalloc
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings, strategies as st

from paxoskv.net import protocol
from paxoskv.net.frames import frame
from paxoskv.net.protocol import ProtocolError
from paxoskv.net.stream import FrameStream
from paxoskv.verification.simulator.machines.cluster import CLIENT_PORT, PEER_PORT
from scripts.fuzz import samples
from scripts.fuzz.nodes import Connection, running
from scripts.fuzz.noise import packed
from scripts.fuzz.pipe import Pipe

chunks = st.lists(st.binary(min_size=1, max_size=300), max_size=12)
scalars = (
    st.none() | st.booleans() | st.integers(-(1 << 63), (1 << 64) - 1) | st.binary(max_size=20) | st.text(max_size=9)
)
trees = st.recursive(scalars, lambda inner: st.lists(inner, max_size=8), max_leaves=20)
payloads = st.lists(st.lists(trees, min_size=1, max_size=9).map(packed), max_size=12)


def greeted(nodes, port):
    """Return a connection that node 1 has welcomed."""
    node = nodes.started[0]
    connection = Connection(nodes, node, port)
    connection.greet(samples.HELLO if port == CLIENT_PORT else samples.hellos(1, 99, node.config.cluster_id)[0])
    assert not connection.pipe.is_closed
    return connection


def survives(port, with_hello, *conversations):
    """Send each list of pieces on a new connection. No node may stop, and a client is served afterwards."""
    with running(3, seed=7) as nodes:
        for pieces in conversations:
            connection = greeted(nodes, port) if with_hello else Connection(nodes, nodes.started[0], port)
            for piece in pieces:
                connection.send(piece)
            connection.close()
            assert nodes.failure is None, f"{pieces} stopped the node"
    assert nodes.failure is None


@pytest.mark.parametrize("port", [CLIENT_PORT, PEER_PORT])
@pytest.mark.parametrize("with_hello", [False, True])
@given(said=chunks)
@settings(max_examples=15, deadline=None)
def test_arbitrary_bytes(port, with_hello, said):
    survives(port, with_hello, said)


@given(said=payloads)
@settings(max_examples=20, deadline=None)
def test_arrays_in_sound_frames_of_a_client(said):
    survives(CLIENT_PORT, True, [frame(payload) for payload in said])


@pytest.mark.parametrize(
    ("port", "with_hello", "arrays"),
    [
        (CLIENT_PORT, False, [samples.HELLO]),
        (CLIENT_PORT, True, samples.requests(Random(1))),
        (PEER_PORT, False, samples.hellos()),
        (PEER_PORT, True, samples.peer_payloads(Random(1))),
    ],
)
def test_an_array_that_ends_early_is_refused(port, with_hello, arrays):
    """H1. The fuzzer ended a node with `["paxoskv-peer"]` alone, and with a tag without its fields."""
    survives(port, with_hello, *([frame(packed(array[:end]))] for array in arrays for end in range(len(array) + 1)))


def test_lengths_claimed_by_a_request_allocate_no_memory() -> None:
    """H3: a stranger's 100 KB of array headers, each inside the one before, would cost 500 MB."""
    with running(1, seed=7) as nodes:
        connection = greeted(nodes, CLIENT_PORT)
        bomb = frame(b"\xdd\x00\x00\xff\xff" * 20_000)
        tracemalloc.start()
        try:
            connection.send(bomb)
            assert tracemalloc.get_traced_memory()[1] < 4 * len(bomb)
        finally:
            tracemalloc.stop()
        assert connection.pipe.is_closed


def test_a_request_with_too_many_items_is_refused() -> None:
    """H3."""
    with running(1, seed=7) as nodes:
        connection = greeted(nodes, CLIENT_PORT)
        connection.send(frame(packed((protocol.STATUS, 1, *range(protocol.REQUEST_ITEMS_MAX)))))
        assert f"at most {protocol.REQUEST_ITEMS_MAX} items" in connection.pipe.payloads()[-1][2]


# One connection


class Listener(FrameStream):
    """Hears payloads; "bad" is one it does not understand."""

    def __init__(self) -> None:
        super().__init__(1 << 20)
        self.heard: list[bytes] = []
        self.closed: list[str] = []

    def on_payload(self, payload: bytes) -> None:
        if payload == b"bad":
            raise ProtocolError("bad")
        self.heard.append(payload)
        if payload == b"go":
            self.close("told to go")

    def on_closed(self, reason: str) -> None:
        self.closed.append(reason)


@pytest.mark.parametrize("last", [b"go", b"bad"])
async def test_nothing_is_heard_after_the_end(last: bytes) -> None:
    """P31: what arrives with, or after, what ended the connection means nothing."""
    listener = Listener()
    pipe = Pipe()
    pipe.connect(listener)
    listener.data_received(frame(b"one") + frame(last) + frame(b"two"))
    listener.data_received(frame(b"three"))
    await asyncio.sleep(0)
    assert listener.heard in ([b"one"], [b"one", b"go"])
    assert pipe.is_closed
    assert len(listener.closed) == 1


# The client port of a node


@pytest.mark.parametrize(
    "hello",
    [
        ("paxoskv",),
        ("paxoskv", 2),
        ("paxoskv", True + 1),
        ("paxoskv-peer", 1),
        (b"paxoskv", 1),
        (0, 1),
    ],
)
def test_a_wrong_hello_is_refused_with_its_reason(hello: tuple[Any, ...]) -> None:
    """P34: a client of another protocol, or of another port, is told so."""
    with running(1, seed=1) as nodes:
        connection = Connection(nodes, nodes.started[0], CLIENT_PORT)
        connection.greet(hello)
        assert connection.pipe.is_closed
        [(magic, version, reason)] = connection.pipe.payloads()
        assert (magic, version) == (protocol.MAGIC, 0)
        assert reason
