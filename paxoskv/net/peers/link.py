"""The outgoing connection to one peer. The peer sends its own messages on a connection that it opens itself.

Messages that may be large, such as those with values, are called bulk. They queue in the link's `Lane`, which sends
only as fast as the peer reads. That keeps the socket's buffer short, so that votes and heartbeats, which skip the
queue, are not delayed (rule P46 in docs/rules.md). A parcel is the frames of one bulk message.
"""

from __future__ import annotations

import asyncio
import logging
import random
import ssl
from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import Protocol

from paxoskv.internal.tcp_progress import pace_packets, repeat_packets_soon, repeated_packets
from paxoskv.net.dialling import ANSWER_S_MAX, Dialler, retrieve_error
from paxoskv.net.frames import HELLO_FRAME_BYTES_MAX, FrameError
from paxoskv.net.peers.flow_control import PIECE_BYTES, Lane, Reading
from paxoskv.net.peers.handshake import Hello, Incarnation, Refused, decode_hello
from paxoskv.net.peers.names import PeerNames
from paxoskv.net.protocol import ProtocolError
from paxoskv.net.stream import Act, FrameStream, Traffic
from paxoskv.net.tls.contexts import explain
from paxoskv.paxos.message_validation import Implausible

log = logging.getLogger(__name__)

_RETRY_S_MIN = 0.02
_RETRY_S_MAX = 0.25
_REFUSED_RETRY_S = 2.0

START_GRACE_S = 1.0
"""Nodes never start at the same instant. For this long, a new link does not warn that its peer's port is closed."""

LOSSY_S = 60.0
"""A link counts as lossy for at most this long after TCP has repeated a packet."""


class LinkOwner(Protocol):
    """Receives the events of a link."""

    async def admit(self, hello: Hello, peer: int) -> None:
        """The peer has sent its welcome. Raises: Refused, to reject it."""

    def decode_copy(self, peer: int, payload: bytes) -> Act:
        """Decode a frame that follows the peer's welcome, and return its action (P83). Raises: ProtocolError."""

    def on_link_down(self, peer: int) -> None:
        """Recently sent frames may be lost."""

    def on_peer_gone(self, peer: int) -> None:
        """The peer's address refuses connections, so its process does not exist."""

    def on_refused(self, peer: int, refused: Refused) -> None:
        """The handshake was refused."""


class _Outbound(FrameStream):
    """The dialling end: sends a hello, receives a welcome, and then sends.

    hello: called once connected, so that the announced sequence number is not older than the connection (P4).
    check: verifies the other side's identity before anything is sent. Raises: Refused.
    decode_copy: see `LinkOwner`. is_admitted: the welcome was accepted. Until then, no action is taken.
    """

    faults = (FrameError, ProtocolError, Implausible)
    hello_s = ANSWER_S_MAX

    def __init__(
        self,
        hello: Callable[[], Hello],
        check: Callable[[asyncio.BaseTransport], None],
        decode_copy: Callable[[bytes], Act],
        write_bytes_max: int,
    ) -> None:
        super().__init__(write_bytes_max)
        self.is_admitted = False
        self._check = check
        self._decode_copy = decode_copy
        self._repeated = 0
        self._looked_s = self._lossy_until_s = self._loop.time()
        self.welcome: asyncio.Future[Hello] = asyncio.get_running_loop().create_future()
        self.welcome.add_done_callback(retrieve_error)
        self.closed: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self._hello = hello
        self._introduced_as: Incarnation | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        try:
            self._check(transport)
        except Refused as refused:
            self.welcome.set_exception(refused)
            self.abort(str(refused))
            return
        repeat_packets_soon(transport)
        hello = self._hello()
        self._introduced_as = hello.life
        self.send(hello.encode())

    def check_losses(self) -> None:
        """The kernel does not say when it has repeated a packet, so that is dated from the previous call."""
        now_s = self._loop.time()
        if self._transport is not None and (repeated := repeated_packets(self._transport)) > self._repeated:
            self._repeated, self._lossy_until_s = repeated, self._looked_s + LOSSY_S
            pace_packets(self._transport)
        self._looked_s = now_s

    def is_lossy(self) -> bool:
        self.check_losses()
        return self._looked_s < self._lossy_until_s

    def on_payload(self, payload: bytes) -> Act | None:
        if self.welcome.done():
            act = self._decode_copy(payload)
            return act if self.is_admitted else None
        try:
            hello = decode_hello(payload)
        except Refused as refused:
            if refused.forgotten not in (None, self._introduced_as):
                raise ProtocolError("the refusal was for a late copy of an earlier hello") from refused
            self.welcome.set_exception(refused)
        else:
            self.hello_done(HELLO_FRAME_BYTES_MAX)  # Only copies follow, and those are small.
            self.start_bundling()
            self.welcome.set_result(hello)
        return None

    def on_closed(self, reason: str) -> None:
        if not self.welcome.done():
            self.welcome.set_exception(ConnectionError(reason))
        if not self.closed.done():
            self.closed.set_result(reason)


class PeerLink:
    """Keeps reconnecting to one peer, and sends while connected.

    Nothing is queued for a disconnected peer (P31, P33). It asks later for what it missed.
    names: checks the peer's certificate. None for plain text.
    traffic: counts all connections with this peer. dialler: the class that connects to an address.
    """

    def __init__(
        self,
        peer: int,
        address: tuple[str, int],
        hello: Callable[[], Hello],
        owner: LinkOwner,
        queue_bytes_max: int,
        names: PeerNames | None = None,
        dialler: type[Dialler] = Dialler,
    ) -> None:
        self.peer = peer
        self.traffic = Traffic()
        self._address = address
        self._hello = hello
        self._owner = owner
        self._queue_bytes_max = queue_bytes_max
        self._names = names
        self._new_dialler = dialler
        self._dialler = self._dialler_to(address)
        self._stream: _Outbound | None = None
        self._lane: Lane | None = None
        self._position = 0
        self._is_left = False

    @property
    def is_up(self) -> bool:
        """Whether frames can be sent."""
        return self._stream is not None and self._stream.is_open

    def send(self, payload: bytes) -> None:
        """Send a message of the node, not of the core, or drop it if disconnected. It may be bundled."""
        if self._stream is not None:
            self._stream.send(payload)

    def flush(self) -> None:
        """Write the messages of this turn of the loop now."""
        if self._stream is not None:
            self._stream.flush()

    def send_at_once(self, framed: bytes) -> None:
        """Write a frame now, not at the end of this iteration of the event loop. Drop it if the link is down."""
        if self._stream is not None:
            self._stream.send_at_once(framed)

    @property
    def backlog_bytes(self) -> int:
        """Bulk that the peer has not read yet."""
        return 0 if self._lane is None else self._lane.backlog_bytes

    @property
    def piece_bytes(self) -> int:
        """The size of pieces that suits this link."""
        return PIECE_BYTES if self._lane is None else self._lane.piece_bytes

    @property
    def is_free(self) -> bool:
        """Whether the link is up, and is about to run out of bulk."""
        return self._lane is not None and self._lane.is_free

    def takes(self, key: Hashable) -> bool:
        """Whether the link is up, has room in its queue, and has no message with this key queued or in flight."""
        return self._lane is not None and self._lane.has_room() and not self._lane.carries(key)

    def has_room(self, share: float = 1.0) -> bool:
        """Whether the link is up and has room in its queue. share: the fraction of the queue that may be in use."""
        return self._lane is not None and self._lane.has_room(share)

    def carries(self, key: Hashable) -> bool:
        """Whether the parcel with this key is still queued or in flight."""
        return self._lane is not None and self._lane.carries(key)

    def send_bulk(self, parcel: Sequence[bytes], key: Hashable = None, at_once: bool = False) -> None:
        """Queue a message that may be large, to be sent as fast as the peer reads. Drop it if the link is down.

        parcel: the frames of the message. key: a name for it, by which `carries` tells whether it is still on its way.
        at_once: frames that need not wait for the peer are written now, not at the end of this turn of the event loop.
        """
        if self._lane is not None and self._stream is not None:
            write = self._stream.send_at_once if at_once else None  # None selects the lane's usual way to write.
            self._lane.send(parcel, key, write)

    def is_full(self, allowed_bytes: int = 0) -> bool:
        """Whether the link is up, and has no room in its queue.

        allowed_bytes: a backlog that still counts as room, even if the link is too slow to send it soon.
        """
        lane = self._lane
        if lane is None or lane.has_room():
            return False
        return lane.backlog_bytes > min(allowed_bytes, self._queue_bytes_max)

    @property
    def is_busy(self) -> bool:
        """Whether the link is up, and more bulk would have to queue."""
        return self._lane is not None and not self._lane.is_clear

    def check_losses(self) -> None:
        """Pace the connection if TCP has repeated a packet (P84). On a clean link, pacing would only cost time."""
        if self._stream is not None:
            self._stream.check_losses()

    def is_lossy(self) -> bool:
        """Return whether TCP has had to repeat a packet lately. Only Linux reports that."""
        return self._stream is not None and self._stream.is_lossy()

    def send_as_bulk(self, payload: bytes) -> None:
        """Like `send`, but behind the queued bulk. The caller has checked `is_full`."""
        if self._lane is not None and self._stream is not None:
            self._lane.send_message(payload, self._stream.send)

    def reading(self) -> Reading:
        """Return what to tell the peer about a mark of its own that is read now."""
        return Reading(asyncio.get_running_loop().time(), 0 if self._lane is None else self._lane.in_flight)

    def on_marked(self, position: int, reading: Reading | None = None) -> None:
        """The peer has read all bulk before `position`."""
        if self._lane is not None:
            self._lane.on_marked(position, reading)

    def look(self) -> None:
        """Do the periodic work of flow control. Called every few milliseconds."""
        if self._lane is not None:
            self._lane.look()

    def reset(self, reason: str) -> None:
        """Drop the connection and dial again."""
        if self._stream is not None:
            self._stream.abort(reason)

    def move(self, address: tuple[str, int]) -> None:
        """Use this address for the peer from now on."""
        if address != self._address:
            self._address, self._dialler = address, self._dialler_to(address)
            self.reset("the peer has another address")

    def leave(self) -> None:
        """End `run`, because the node is no longer a peer."""
        self._is_left = True
        if self._stream is not None:
            self._stream.close("this node is no longer a peer")

    async def run(self) -> None:
        """Keep the link up until cancelled, or until `leave` is called."""
        retry_s, complaint = _RETRY_S_MIN, ""
        clock = asyncio.get_running_loop().time
        warn_from_s = clock() + START_GRACE_S
        while not self._is_left:
            try:
                await self._connect_once()
                retry_s, complaint = _RETRY_S_MIN, ""
                continue
            except ConnectionRefusedError:
                problem = "nobody listens there" if clock() >= warn_from_s else complaint
                self._owner.on_peer_gone(self.peer)
            except Refused as refused:
                problem = f"refused: {refused}"
                retry_s = _REFUSED_RETRY_S
                self._owner.on_refused(self.peer, refused)
            except ssl.SSLError as error:
                problem = f"TLS: {explain(error)}"
            except (OSError, TimeoutError) as error:
                problem = str(error) or type(error).__name__
            if problem != complaint:
                complaint = problem
                log.warning("peer unreachable", extra={"peer": self.peer, "reason": problem})
            await asyncio.sleep(retry_s * random.uniform(0.5, 1.0))
            retry_s = min(_RETRY_S_MAX, retry_s * 2) if retry_s < _REFUSED_RETRY_S else _RETRY_S_MAX

    def _dialler_to(self, address: tuple[str, int]) -> Dialler:
        return self._new_dialler(*address, None if self._names is None else self._names.dialling)

    def _check(self, transport: asyncio.BaseTransport) -> None:
        if self._names is not None:
            self._names.check(transport, self.peer)

    async def _connect_once(self) -> None:
        """Connect, exchange hellos, and wait until the connection ends.

        Raises: OSError, TimeoutError or Refused, if the handshake fails.
        """
        stream = _Outbound(self._hello, self._check, partial(self._owner.decode_copy, self.peer), self._queue_bytes_max)
        dialler = self._dialler
        stream.traffic = self.traffic
        try:
            await dialler.connect(lambda: stream)
            await dialler.step("it accepts connections but does not answer a hello", self._await_welcome(stream))
            dialler.on_answer()
            self._stream, stream.is_admitted = stream, True
            clock = asyncio.get_running_loop().time
            self._lane = Lane(stream.send_frame, clock, self._queue_bytes_max, self._position)
            log.info("peer connected", extra={"peer": self.peer})
            reason = await asyncio.shield(stream.closed)
            log.warning("peer connection lost", extra={"peer": self.peer, "reason": reason})
        finally:
            stream.close("link ended")
            if self._stream is stream:
                assert self._lane is not None, "a link that is up has a lane"
                self._position = self._lane.position
                self._stream = self._lane = None
                self._owner.on_link_down(self.peer)

    async def _await_welcome(self, stream: _Outbound) -> None:
        await asyncio.wait([stream.welcome])
        await self._owner.admit(stream.welcome.result(), self.peer)
