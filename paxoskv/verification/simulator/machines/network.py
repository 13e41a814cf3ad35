"""The simulated network: hosts, links between them, listening ports and handshakes.

A connection behaves like TCP. Bytes arrive in order or not at all, and a dead process resets the connection. Data waits
at a cut link until the sender times out. See `links` for other faults on the way, and `transport` for the ends.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from paxoskv.verification.simulator.machines.links import Link, LinkFaults
from paxoskv.verification.simulator.machines.transport import Transport
from paxoskv.verification.simulator.tracing.rare_events import Marks
from paxoskv.verification.simulator.world import World

if TYPE_CHECKING:
    import asyncio

    from paxoskv.verification.simulator.machines.process import Process


class Server:
    """A listening port."""

    def __init__(self, network: Network, process: Process, factory: Callable[[], Any], port: int) -> None:
        self.process = process
        self.factory = factory
        self._network = network
        self._port = port

    def close(self) -> None:
        """Refuse connections from now on."""
        if self._network.servers.get(self._port) is self:
            del self._network.servers[self._port]


class Network:
    """All links and connections.

    servers: by port. hosts: port -> host that owns it. off: hosts without power, which do not even refuse.
    aliases: port -> another one that is the same address.
    users: host -> the user name in its certificate.
    kernel_bytes: what the kernel buffers for a connection. Further data stays in the transport's own buffer.
    """

    def __init__(self, world: World, mood: LinkFaults, kernel_bytes: int, marks: Marks) -> None:
        self.world = world
        self.rng = world.rng("network")
        self.kernel_bytes = kernel_bytes
        self.servers: dict[int, Server] = {}
        self.hosts: dict[int, int] = {}
        self.aliases: dict[int, int] = {}
        self.off: set[int] = set()
        self.users: dict[int, str] = {}
        self.transports: dict[Transport, None] = {}
        self._marks = marks
        self._mood = mood
        self._links: dict[tuple[int, int], Link] = {}

    def link(self, frm: int, to: int) -> Link:
        """Return one direction between two hosts."""
        link = self._links.get((frm, to))
        if link is None:
            link = self._links[frm, to] = Link(self.world, frm, to, self._mood)
        return link

    def links(self, hosts: list[int]) -> list[Link]:
        """Return every link among `hosts`, both directions."""
        return [self.link(a, b) for a in hosts for b in hosts if a != b]

    def between(self, frm: int, to: int) -> list[Transport]:
        """Return the ends at `frm` of the open connections between two hosts, whichever side dialled."""
        return [t for t in self.transports if t.process.host == frm and t.peer.process.host == to and not t.is_closed]

    def restore(self, link: Link) -> None:
        """Let a cut link work again, and deliver the data that has waited for it."""
        if link.cut:
            link.cut = ""
            for transport in [t for t in self.transports if t.link is link]:
                transport.release()

    def resolve(self, port: int) -> int:
        """Return the one port that stands for all names of an address."""
        return self.aliases.get(port, port)

    # For loops

    def listen(self, process: Process, factory: Callable[[], Any], port: int) -> Server:
        """Accept connections at `port`."""
        port = self.resolve(port)
        server = self.servers[port] = Server(self, process, factory, port)
        self.hosts[port] = process.host
        return server

    def connect(self, process: Process, factory: Callable[[], Any], port: int) -> asyncio.Future[Transport]:
        """Begin a handshake; the future gets the dialler's end, or ConnectionRefusedError, or nothing at all."""
        future = process.loop.create_future()
        port = self.resolve(port)
        to = self.hosts[port]
        out, back = self.link(process.host, to), self.link(to, process.host)
        self.world.after(self.delay(out), lambda: self._greet(process, factory, port, out, back, future))
        return future

    def on_abort(self, reason: str) -> None:
        """A stream has closed its connection at once, because of `reason`."""
        if "has connected anew" in reason:
            self._marks.hit("connection superseded")
        elif "wait to be read" in reason:
            self._marks.hit("slow reader cut off")

    def on_copy(self) -> None:
        """A node sends the copy of a mirrored message."""
        self._marks.hit("message mirrored")

    def on_timeout(self) -> None:
        """A kernel has given up a connection."""
        self._marks.hit("connection timed out")

    def delay(self, link: Link) -> float:
        """Draw how long something travels on a link now."""
        mood = link.mood
        delay_s = mood.base_s + self.rng.expovariate(1.0) * mood.delay_s
        return delay_s + mood.stall_s if mood.stall and self.rng.random() < mood.stall else delay_s

    def _greet(
        self,
        process: Process,
        factory: Callable[[], Any],
        port: int,
        out: Link,
        back: Link,
        future: asyncio.Future[Transport],
    ) -> None:
        """The first packet of a handshake arrives."""
        if self.world.telling:
            self.world.tell(f"{process.name} connects to port {port}")
        if out.cut or back.cut or out.to in self.off:
            return
        server = self.servers.get(port)
        if server is None or not server.process.alive:
            refused = partial(process.report, _refuse, future)
            self.world.after(self.delay(back), refused)
            return
        near, far = Transport(self, process, out), Transport(self, server.process, back)
        near.peer, far.peer, near.is_dialled = far, near, True
        server.process.report(far.begin, server.factory)
        self.world.at(far.next_arrival(self.world.now), partial(process.report, near.welcome, factory, future))


def _refuse(future: asyncio.Future[Transport]) -> None:
    if not future.done():
        future.set_exception(ConnectionRefusedError("nobody listens there"))
