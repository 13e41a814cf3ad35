"""The link to a peer: it keeps reconnecting, shakes hands before use, and queues nothing while it is down (P31)."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from typing import Any

import pytest

from paxoskv.internal.tcp_progress import TCP_RTO_MAX_MS
from paxoskv.net import dialling, protocol
from paxoskv.net.frames import CLIENT_FRAME_BYTES_MAX, FrameReader, frame
from paxoskv.net.peers.handshake import Hello, Incarnation, Refused, decode_hello, encode_refusal
from paxoskv.net.peers.link import PeerLink
from tests.support import LOOPBACK, PortLease, can_bind, eventually, stop_listening
from tests.virtual_time import on_virtual_time

QUEUE_BYTES_MAX = 8 << 20
HELLO = Hello("c1", 1, "life-1", "127.0.0.1:7301", to_node=2, known={}, seq=5)
WELCOME = Hello("c1", 2, "life-2", "127.0.0.1:7302", to_node=1, known={}, seq=7)
ADMITTED = ("admit", 2, 2)


class Owner:
    """Records the link's events in order. objection: the refusal that `admit` raises, if any."""

    def __init__(self) -> None:
        self.events: list[tuple[Any, ...]] = []
        self.objection: Refused | None = None

    async def admit(self, hello: Hello, peer: int) -> None:
        self.events.append(("admit", hello.node, peer))
        if self.objection is not None:
            raise self.objection

    def decode_copy(self, peer: int, payload: bytes) -> None:
        raise protocol.ProtocolError("nothing is mirrored here")

    def on_link_down(self, peer: int) -> None:
        self.events.append(("down", peer))

    def on_peer_gone(self, peer: int) -> None:
        self.events.append(("gone", peer))

    def on_refused(self, peer: int, refused: Refused) -> None:
        self.events.append(("refused", peer, str(refused), refused.forgotten))


class Peer:
    """The listener that is dialled.

    greeting: its answer to a hello, b"" for silence. delay_s: how long that takes. hellos, got: what it received.
    """

    def __init__(self, port: int) -> None:
        self.greeting = frame(WELCOME.encode())
        self.delay_s = 0.0
        self.hellos: list[Hello] = []
        self.got: list[tuple[Any, ...]] = []
        self.port = port
        self._server: asyncio.Server | None = None
        self._writers: list[asyncio.StreamWriter] = []

    async def start(self) -> None:
        """Listen."""
        self._server = await asyncio.start_server(self._serve, LOOPBACK, self.port)

    async def stop(self) -> None:
        """Stop listening and cut every connection."""
        assert self._server is not None
        await stop_listening(self._server)
        self.cut()

    def cut(self) -> None:
        """Cut every connection."""
        writers, self._writers = self._writers, []
        for writer in writers:
            writer.transport.abort()

    def say(self, raw: bytes) -> None:
        """Write to every connection."""
        for writer in self._writers:
            writer.write(raw)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.append(writer)
        frames, greeted = FrameReader(CLIENT_FRAME_BYTES_MAX), False
        try:
            while data := await reader.read(1 << 16):
                for payload in frames.feed(data):
                    if greeted:
                        self.got.append(protocol.decode(payload))
                        continue
                    greeted = True
                    self.hellos.append(decode_hello(payload))
                    await asyncio.sleep(self.delay_s)
                    writer.write(self.greeting)
        except ConnectionError:
            return
        finally:
            writer.close()


async def cancel(running: asyncio.Task[None]) -> None:
    """End the task of a link, which must not have ended by itself."""
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running


@pytest.fixture
def owner() -> Owner:
    return Owner()


@pytest.fixture
async def peer(ports: PortLease) -> AsyncIterator[Peer]:
    peer = Peer(ports.take(1)[0])
    await peer.start()
    yield peer
    await peer.stop()


@pytest.fixture
async def link(owner: Owner, peer: Peer) -> AsyncIterator[PeerLink]:
    """A link to the peer that is being kept up."""
    link = PeerLink(2, (LOOPBACK, peer.port), lambda: HELLO, owner, QUEUE_BYTES_MAX)
    running = asyncio.create_task(link.run())
    yield link
    await cancel(running)
    assert not link.is_up


async def test_a_link_introduces_itself_and_looks_at_the_answer_before_it_is_used(
    link: PeerLink, owner: Owner, peer: Peer
) -> None:
    assert not link.is_up
    link.send(protocol.encode("too early"))
    await eventually(lambda: link.is_up)
    assert peer.hellos == [HELLO]
    assert owner.events == [ADMITTED]
    link.send(protocol.encode("now"))
    await eventually(lambda: peer.got)
    assert peer.got == [("now",)]


@pytest.mark.linux
async def test_tcp_repeats_a_lost_packet_within_a_second(link: PeerLink) -> None:
    await eventually(lambda: link.is_up)
    sock = link._stream._transport.get_extra_info("socket")
    try:
        longest_ms = sock.getsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS)
    except OSError:
        pytest.skip("this kernel is older than Linux 6.15")
    assert longest_ms == 1000


async def test_a_lost_connection_is_dialled_again_and_what_was_said_meanwhile_is_lost(
    link: PeerLink, owner: Owner, peer: Peer
) -> None:
    await eventually(lambda: link.is_up)
    await peer.stop()
    await eventually(lambda: ("down", 2) in owner.events)
    link.send(protocol.encode("into the void"))
    await peer.start()
    await eventually(lambda: link.is_up)
    link.send(protocol.encode("heard"))
    await eventually(lambda: peer.got)
    assert peer.got == [("heard",)]
    assert [event for event in owner.events if event[0] != "gone"] == [ADMITTED, ("down", 2), ADMITTED]


async def test_a_peer_whose_port_is_closed_is_gone_and_found_again(link: PeerLink, owner: Owner, peer: Peer) -> None:
    await eventually(lambda: link.is_up)
    await peer.stop()
    await eventually(lambda: ("gone", 2) in owner.events)
    await peer.start()
    await eventually(lambda: link.is_up)


@pytest.mark.parametrize("forgotten", [None, HELLO.life])
async def test_a_refusal_is_told_with_what_the_peer_knows_of_us(
    link: PeerLink, owner: Owner, peer: Peer, forgotten: Incarnation | None
) -> None:
    peer.greeting = frame(encode_refusal("wrong cluster", forgotten))
    await eventually(lambda: owner.events)
    assert owner.events[0] == ("refused", 2, "wrong cluster", forgotten)
    assert not link.is_up
    peer.greeting = frame(WELCOME.encode())
    await eventually(lambda: link.is_up, what="the next try, which is not a hurried one")


@pytest.mark.parametrize("host", ["\u200e127.0.0.1", "a" * 64 + ".example", "b..example", "a\0b"])
async def test_a_host_that_no_resolver_takes_is_a_peer_out_of_reach(
    owner: Owner, host: str, caplog: pytest.LogCaptureFixture
) -> None:
    """P35: member addresses come from the log, so a link that crashed on one would end every node."""
    running = asyncio.create_task(PeerLink(2, (host, 7401), lambda: HELLO, owner, QUEUE_BYTES_MAX).run())
    await eventually(lambda: running.done() or "peer unreachable" in caplog.text)
    await cancel(running)


async def test_a_refusal_of_an_earlier_hello_is_ignored(link: PeerLink, owner: Owner, peer: Peer) -> None:
    """P31: a late copy of the earlier hello arrived first. Accepting its refusal would end this node for good."""
    peer.greeting = frame(encode_refusal("lost its memory", Incarnation(HELLO.incarnation, HELLO.seq - 1)))
    await eventually(lambda: len(peer.hellos) >= 2)
    assert owner.events == []
    peer.greeting = frame(WELCOME.encode())
    await eventually(lambda: link.is_up)


async def test_a_peer_that_we_do_not_want_is_not_spoken_to(link: PeerLink, owner: Owner, peer: Peer) -> None:
    owner.objection = Refused("unknown life")
    await eventually(lambda: any(event[0] == "refused" for event in owner.events))
    link.send(protocol.encode("to nobody"))
    assert not link.is_up
    assert ("down", 2) not in owner.events, "the link was up for a moment"
    owner.objection = None
    await eventually(lambda: link.is_up)
    assert peer.got == []


@pytest.mark.parametrize(
    "greeting",
    [b"HTTP/1.1 400 Bad Request\r\n\r\n", frame(protocol.encode("paxoskv", 1)), frame(b"\xc0"), b"\xff" * 100],
    ids=["http", "client port", "nil", "noise"],
)
async def test_a_link_redials_after_an_invalid_greeting(
    link: PeerLink, owner: Owner, peer: Peer, greeting: bytes
) -> None:
    peer.greeting = greeting
    await eventually(lambda: len(peer.hellos) >= 2)
    assert owner.events == []
    peer.greeting = frame(WELCOME.encode())
    await eventually(lambda: link.is_up)


async def test_a_listener_that_stays_silent_is_left_and_tried_again(link: PeerLink, owner: Owner, peer: Peer) -> None:
    peer.greeting = b""
    await eventually(lambda: len(peer.hellos) >= 2)
    assert owner.events == []


@on_virtual_time
async def test_a_peer_whose_answers_take_long_is_waited_for(owner: Owner) -> None:
    """On a link with high latency the first attempts time out, but the link still comes up."""
    peer = Peer(7401)
    await peer.start()
    peer.delay_s = 3 * dialling.PATIENCE_S_MIN
    link = PeerLink(2, (LOOPBACK, peer.port), lambda: HELLO, owner, QUEUE_BYTES_MAX)
    running = asyncio.create_task(link.run())
    await eventually(lambda: link.is_up, 60.0)
    assert len(peer.hellos) > 1
    await cancel(running)
    await peer.stop()


async def test_a_peer_says_nothing_on_a_connection_that_is_not_its_own(
    link: PeerLink, owner: Owner, peer: Peer
) -> None:
    """A peer sends only on the connection that it has dialled. Any data on this one is a fault (P31)."""
    await eventually(lambda: link.is_up)
    peer.say(frame(protocol.encode(1, 2, 3)))
    await eventually(lambda: owner.events.count(ADMITTED) == 2 and link.is_up)


async def test_the_local_port_of_a_link_can_still_be_bound_by_a_listener(link: PeerLink) -> None:
    """The system has picked the port, and it may belong to a local node that is restarting.

    The system gives one port to many connections. One of another program blocks the port, so the link then dials again.
    """

    def has_a_free_port() -> bool:
        if not link.is_up:
            return False
        if can_bind(link._stream._transport.get_extra_info("sockname")[1]):
            return True
        link.reset("its port is taken")
        return False

    await eventually(has_a_free_port, 60.0)


async def test_a_link_can_be_reset(link: PeerLink, owner: Owner) -> None:
    await eventually(lambda: link.is_up)
    link.reset("the test wants it")
    assert not link.is_up
    await eventually(lambda: owner.events.count(ADMITTED) == 2 and link.is_up)


async def test_a_peer_that_does_not_read_costs_a_bounded_queue(owner: Owner, peer: Peer) -> None:
    """P33: then the connection is dropped; the peer asks for what it missed."""
    link = PeerLink(2, (LOOPBACK, peer.port), lambda: HELLO, owner, queue_bytes_max=1 << 20)
    running = asyncio.create_task(link.run())
    await eventually(lambda: link.is_up)
    for writer in peer._writers:
        writer.transport.pause_reading()
    for _ in range(1000):
        link.send(b"x" * (1 << 18))
        if not link.is_up:
            break
        await asyncio.sleep(0)
    assert not link.is_up
    await eventually(lambda: ("down", 2) in owner.events)
    await cancel(running)


@pytest.mark.parametrize(("grace_s", "warnings"), [(3600, 0), (0, 1)])
async def test_a_closed_port_is_logged_once_and_only_after_the_start(
    owner, peer, caplog, monkeypatch, grace_s, warnings
):
    monkeypatch.setattr("paxoskv.net.peers.link.START_GRACE_S", grace_s)
    await peer.stop()
    link = PeerLink(2, (LOOPBACK, peer.port), lambda: HELLO, owner, QUEUE_BYTES_MAX)
    running = asyncio.create_task(link.run())
    await eventually(lambda: owner.events.count(("gone", 2)) >= 3)
    link.leave()
    await running
    assert caplog.messages.count("peer unreachable") == warnings
