"""One end of a simulated connection, with the interface of an asyncio transport."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from paxoskv.node.peers.inbound import Inbound
from paxoskv.verification.simulator.machines.links import (
    MIRRORED,
    Link,
    LinkFaults,
    flip_bit,
    frames_in,
    mirrored_tag,
    tag_of,
)

if TYPE_CHECKING:
    import asyncio

    from paxoskv.verification.simulator.machines.network import Network
    from paxoskv.verification.simulator.machines.process import Process

USER_TIMEOUT_S = 5.0
"""Bytes wait this long at a cut link. The sender's kernel then gives up the connection (R22)."""

_LATE_S_MAX = 2.0
"""A repeated or reordered frame arrives within this time, perhaps after a later connection has begun."""


class Transport:
    """One end of a connection, with the interface of an asyncio transport.

    link: carries what is written here. is_closed: nothing is written or received here any more.
    is_broken: data in transit will not arrive. is_dialled: this end opened the connection.
    """

    __slots__ = (
        "_held",
        "_held_since",
        "_high",
        "_last_arrival",
        "_leaving",
        "_line",
        "_network",
        "_protocol",
        "_reads",
        "_stopped",
        "_unread",
        "is_broken",
        "is_closed",
        "is_dialled",
        "link",
        "outstanding",
        "peer",
        "process",
    )

    def __init__(self, network: Network, process: Process, link: Link) -> None:
        self.process = process
        self.link = link
        self.peer: Transport = self
        self.is_closed = False
        self.is_broken = False
        self.is_dialled = False
        self.outstanding = 0
        self._network = network
        self._protocol: Any = None
        self._last_arrival = 0.0
        self._leaving = 0
        self._line: deque[bytes | None] = deque()
        self._held = 0
        self._held_since = 0.0
        self._high = 1 << 16
        self._stopped = False
        self._reads = True
        self._unread: list[bytes] = []
        network.transports[self] = None
        process.transports[self] = None

    # Beginning

    def begin(self, factory: Callable[[], Any]) -> None:
        """In a turn of the listener: the connection is there."""
        self._protocol = factory()
        self._protocol.connection_made(self)
        self._read()

    def welcome(self, factory: Callable[[], Any], future: asyncio.Future[Transport]) -> None:
        """In a turn of the dialler: the connection is established. It is reset if the dialler has given up."""
        if future.done():
            self.is_closed = True
            self._vanish(reset=True)
            return
        self.begin(factory)
        future.set_result(self)

    # asyncio.Transport

    def write(self, data: bytes) -> None:
        """Send bytes."""
        if self.is_closed:
            return
        mood = self.link.mood
        if self.link.cut or mood is not self.link.calm_mood:
            self.link.troubled_writes += 1
        if not self.is_dialled and self._is_mirrored(data):
            self._network.on_copy()
        if self.link.record is not None and self.is_dialled:
            self.link.record.append(data)
        if mood.meddles:
            self._write_meddled(data, mood)
        elif mood.fragment and len(data) > 1 and self._network.rng.random() < mood.fragment:
            at = self._network.rng.randrange(1, len(data))
            self._carry(data[:at])
            self._carry(data[at:])
        else:
            self._carry(data)
        if self.get_write_buffer_size() > self._high and not self._stopped:
            self._stopped = True
            self._protocol.pause_writing()

    def close(self) -> None:
        """Close when everything written has arrived."""
        if not self.is_closed:
            self.is_closed = True
            self._send(None)
            self.process.loop.call_soon(self._lose, None)

    def abort(self) -> None:
        """Close at once; what is under way is lost."""
        if not self.is_closed:
            self._network.on_abort(getattr(self._protocol, "closed_because", None) or "")
            self.is_closed = True
            self._vanish(reset=True)
            self.process.loop.call_soon(self._lose, None)

    def is_closing(self) -> bool:
        """Whether it is closed, or about to be."""
        return self.is_closed

    def get_protocol(self) -> Any:
        """Return the protocol that receives the bytes."""
        return self._protocol

    def get_write_buffer_size(self) -> int:
        """Return how many written bytes the kernel has not taken yet."""
        return max(0, self.outstanding - self._network.kernel_bytes)

    def set_write_buffer_limits(self, high: int, low: int | None = None) -> None:
        """Ask for `pause_writing` beyond `high`."""
        self._high = high

    def pause_reading(self) -> None:
        """Leave what arrives to the kernel."""
        self._reads = False

    def resume_reading(self) -> None:
        """Take what has arrived meanwhile."""
        self._reads = True
        self.process.loop.call_soon(self._read)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return the other side's address, or its certificate if it has one. There is no socket."""
        if name == "peercert" and (user := self._network.users.get(self.link.to)) is not None:
            return {"subject": ((("commonName", user),),)}
        return (f"host{self.link.to}", 0) if name == "peername" else default

    # Faults

    def die(self, reset: bool) -> None:
        """Its process is gone. reset: the kernel notifies the other side, which it cannot do without power."""
        if not self.is_closed:
            self.is_closed = True
            if reset and self._network.rng.random() < 0.5:
                self._send(None)
            else:
                self._vanish(reset)
        self._network.transports.pop(self, None)

    def cut(self) -> None:
        """The connection breaks, and both ends notice, each in its own time; what is under way is lost."""
        self.is_broken = self.peer.is_broken = True
        for end in (self, self.peer):
            delay_s = self._network.delay(end.link)
            self._network.world.after(delay_s, partial(end.process.report, end._lose, _reset()))

    def release(self) -> None:
        """The link works again. The data that has waited arrives now, in the order in which it was sent."""
        held, self._held = self._held, 0
        for _ in range(held):
            self._let_arrive(self._network.world.now)

    def inject(self, data: bytes, delay_s: float) -> None:
        """Deliver extra bytes after a delay, out of order: a copy, or a delayed frame."""
        self.outstanding += len(data)
        self._network.world.after(delay_s, partial(self._arrive_anyhow, data))

    # On the way

    def _carry(self, data: bytes) -> None:
        link = self.link
        if link.cut == "drop":
            return
        self.outstanding += len(data)
        for piece in frames_in(data) if link.mood.bytes_per_s else (data,):
            self._send(piece)

    def _send(self, data: bytes | None) -> None:
        """Send bytes when the turn of the process is over and the link has carried earlier ones. None is the end."""
        world, link = self._network.world, self.link
        departs = max(self.process.writes_leave, world.now)
        if link.mood.bytes_per_s or self._leaving or not link.bottleneck.is_idle:
            self._leaving += 1
            world.at(departs, partial(self._queue, data))
        else:
            self._line.append(data)
            self._let_arrive(departs)

    def _queue(self, data: bytes | None) -> None:
        """Wait for a narrow link."""
        self._leaving -= 1
        self.link.bottleneck.take(self, data)

    def depart(self, data: bytes | None) -> None:
        """A narrow link has carried `data`, which now travels."""
        self._line.append(data)
        self._let_arrive(self._network.world.now)

    def next_arrival(self, departs: float) -> float:
        """Draw the arrival time of data that departs at `departs`. It is never before that of earlier data."""
        arrives = departs + self._network.delay(self.link)
        if arrives < self._last_arrival:
            arrives = self._last_arrival
        self._last_arrival = arrives
        return arrives

    def _let_arrive(self, departs: float) -> None:
        """Schedule one arrival. It delivers the oldest data in transit at that time, because TCP keeps the order."""
        self._network.world.at(self.next_arrival(departs), self._arrive_in_order)

    def _is_mirrored(self, frame: bytes) -> bool:
        """Only frames between peers have a tag. On a client's connection, the number of a request is in its place."""
        listener = self.peer if self.is_dialled else self
        return tag_of(frame) == MIRRORED and isinstance(listener._protocol, Inbound)

    def _write_meddled(self, data: bytes, mood: LinkFaults) -> None:
        """Apply the faults of the mood to every frame. Unaffected frames stay in order."""
        rng = self._network.rng
        for frame in frames_in(data):
            tag = mirrored_tag(frame) if self._is_mirrored(frame) else tag_of(frame)  # No message escapes its fault.
            if mood.corrupt and rng.random() < mood.corrupt:
                frame = flip_bit(frame, rng.randrange(8 * len(frame)))
            if mood.duplicate and rng.random() < mood.duplicate:
                self.inject(frame, rng.random() * rng.choice((0.01, 0.1, _LATE_S_MAX)))
            if mood.loss and rng.random() < mood.loss:
                continue
            for _ in range(mood.copies if tag in mood.copied_tags else 0):
                self.inject(frame, mood.copied_s * rng.uniform(0.5, 1.5))
            if tag in mood.held_tags:
                self.inject(frame, mood.held_s * rng.uniform(0.5, 1.5))
            elif mood.reorder and rng.random() < mood.reorder:
                self.inject(frame, rng.random() * rng.choice((0.005, 0.05, _LATE_S_MAX)))
            else:
                self._carry(frame)

    def _arrive_in_order(self) -> None:
        """The next bytes, or the end, reach the other host, unless something is in the way."""
        if self.is_broken:
            return
        if self.link.cut == "drop":
            self.outstanding -= len(self._line.popleft() or b"")
        elif self._is_blocked:
            self._hold()
        else:
            self._reach(self._line.popleft())

    def _arrive_anyhow(self, data: bytes) -> None:
        """Out-of-order bytes reach the other host. At a cut link they wait behind the others."""
        if self.is_broken:
            return
        if self.link.cut == "drop":
            self.outstanding -= len(data)
        elif self._is_blocked:
            self._line.append(data)
            self._hold()
        else:
            self._reach(data)

    @property
    def _is_blocked(self) -> bool:
        return bool(self._held or self.link.cut or self.link.to in self._network.off)

    def _reach(self, data: bytes | None) -> None:
        """Bytes, or the end, are at the other host."""
        network, peer = self._network, self.peer
        process = peer.process
        if not process.alive or peer.is_closed:
            if data is not None:
                self._answer_with_reset(data)
            return
        if data is None:
            process.report(peer._lose, None)
            return
        network.world.note(data)
        process.report(peer._receive, data)

    def _hold(self) -> None:
        """One more arrival has to wait for the link."""
        if not self._held:
            since = self._held_since = self._network.world.now
            self._network.world.after(USER_TIMEOUT_S, partial(self._lose_patience, since))
        self._held += 1

    def _lose_patience(self, since: float) -> None:
        if self._held and self._held_since == since and not self.is_broken:
            if not self.link.cut and self.link.to not in self._network.off:
                self.release()
                return
            self.is_broken = True
            self._network.on_timeout()
            self.process.report(self._lose, TimeoutError("the other side has not answered for too long"))

    def _answer_with_reset(self, data: bytes) -> None:
        """The other end is closed. Its kernel answers with a reset, if the link back works."""
        back = self.peer.link
        if back.cut:
            self._line.appendleft(data)
            self._hold()
            return
        self.is_broken = True
        delay_s = self._network.delay(back)
        self._network.world.after(delay_s, partial(self.process.report, self._lose, _reset()))

    def _vanish(self, reset: bool) -> None:
        """Lose the data in transit. With `reset`, the other side is notified."""
        self.is_broken = True
        if reset and not self.link.cut:
            delay_s = self._network.delay(self.link)
            self._network.world.after(delay_s, partial(self.peer.process.report, self.peer._lose, _reset()))

    # In a turn of the process

    def _receive(self, data: bytes) -> None:
        self._unread.append(data)
        self._read()

    def _read(self) -> None:
        """Pass received data to the protocol. It waits while reading is paused, or there is no protocol yet."""
        while self._protocol is not None and self._reads and self._unread:
            self._hand_over(self._unread.pop(0))

    def _hand_over(self, data: bytes) -> None:
        sender = self.peer
        sender.outstanding -= len(data)
        if sender._stopped and sender.get_write_buffer_size() <= sender._high // 4:
            sender._stopped = False
            sender.process.report(sender._resume)
        if not self.is_closed:
            self._protocol.data_received(data)

    def _resume(self) -> None:
        if not self.is_closed:
            self._protocol.resume_writing()

    def _lose(self, error: Exception | None) -> None:
        """Notify the protocol of the loss, once."""
        if self in self._network.transports:
            del self._network.transports[self]
            self.process.transports.pop(self, None)
            self.is_closed = True
            if self._protocol is not None:
                self._protocol.connection_lost(error)


def _reset() -> ConnectionResetError:
    return ConnectionResetError("connection reset by peer")
