"""The client port: connections, their limits, and notifications to all of them."""

from __future__ import annotations

import logging
from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from typing import Any

from paxoskv.backlog import Backlog
from paxoskv.grpc.http2 import PREFACE
from paxoskv.grpc.server import Server, ServerConnection
from paxoskv.grpc.status import Code, RpcError
from paxoskv.kv.rights import Rights, is_name
from paxoskv.net import protocol, shapes
from paxoskv.net.checks import NUMBER_MAX
from paxoskv.net.frames import CLIENT_FRAME_BYTES_MAX, NOT_HTTP, frame
from paxoskv.net.node_names import client_name
from paxoskv.net.peering import PEER_MAGIC
from paxoskv.net.protocol import ProtocolError
from paxoskv.net.shapes import Messages
from paxoskv.net.stream import HELLO_TIMEOUT_S, Act, FrameStream, Traffic, act_on_all
from paxoskv.node.access.logins import Logins
from paxoskv.node.answers import Waiter
from paxoskv.node.client_port.requests import Requests
from paxoskv.node.keys.watches import Watches
from paxoskv.packing import pack
from paxoskv.untrusted import shown

log = logging.getLogger(__name__)

WRITE_BYTES_MAX = 16 << 20
"""The most bytes of answers that may wait for a client that does not read. Beyond that it is disconnected (H5)."""

PAUSE_BYTES = 1 << 20
"""While more bytes of answers wait for a client, its reads are held back and its connection is not read (H5)."""


SIGN_OF_LIFE_S = 0.25
"""A waiting client gets a message at least this often. It would treat a silent node as dead, and send the same
request to another one (P46).
"""


class ClientStream(FrameStream):
    """One client connection: a hello, then any number of concurrent requests.

    Answers that the client does not read accumulate in the transport, and nowhere else. The bytes sent in the current
    turn count too, because a transport, such as uvloop's, may notice them only when the turn is over.
    """

    stuck_s = 60.0
    """A client that stalls for a while, in a debugger or under load, must not be treated as dead."""

    def __init__(self, clients: Clients) -> None:
        super().__init__(WRITE_BYTES_MAX)
        self.traffic = clients.traffic
        self._clients = clients
        self._kinds: dict[int, int] = {}
        self._welcomed = False
        self._in_flight = 0
        self._has_answered = False
        self._is_paused = False
        self._held: deque[Callable[[], object]] = deque()
        self.user: str | None = None
        self.epoch = 0
        self.reads_columns = False

    def on_payload(self, payload: bytes) -> Act | None:
        if self._bundled_bytes and (gets := shapes.GETS.read(payload)):
            return self._on_same_shape(gets, self._clients.requests.understand_gets)
        if self._bundled_bytes and (writes := shapes.WRITES.read(payload)):
            return self._on_same_shape(writes, self._clients.requests.understand_writes)
        fields = protocol.decode(payload, protocol.REQUEST_ITEMS_MAX)
        if not self._welcomed:
            self._on_hello(fields)
            return None
        if type(fields[0]) is tuple and self._bundled_bytes:
            return self._on_each(fields)
        return self._on_request(fields)

    @property
    def is_writable(self) -> bool:
        """Whether there is room for more than small answers."""
        return not self._is_paused and self._turn_bytes < PAUSE_BYTES and self.closed_because is None

    def answer(self, *answer: Any) -> None:
        """Answer one request of this connection. answer: its number, a status, and the other fields."""
        kind = self._kinds.pop(answer[0], protocol.WRITE) if self._kinds else protocol.WRITE
        if answer[1] == protocol.OK:
            self._clients.served[kind] += 1
        else:
            self._clients.count(kind, answer[1])
        self._in_flight -= 1
        self._has_answered = True
        self.send(pack(answer))

    def answer_all(self, kind: int, answers: list[tuple[Any, ...]]) -> None:
        """Send up to BUNDLE_MAX short answers, all of them OK, to requests of one kind."""
        self._clients.served[kind] += len(answers)
        self._in_flight -= len(answers)
        self._has_answered = True
        self.send_frame(frame(pack(answers)))

    def waiter(self, kind: int, number: int) -> Waiter:
        """Return the waiter for a request of a bundle that has to be answered separately."""
        self._kinds[number] = kind
        return Waiter(self, number)

    def push(self, payload: bytes) -> None:
        """Send a payload that answers no request."""
        self.send(payload)

    def hold(self, work: Callable[[], object]) -> None:
        """Postpone an answer until the client has read more of the earlier ones."""
        self._held.append(work)

    def tell(self, news: bytes) -> None:
        """Send a notification, if the handshake is complete."""
        if self._welcomed:
            self.send(news)

    def reassure(self, news: bytes) -> None:
        """Send a sign of life if the client is waiting and has had no answer since the last call."""
        if self._in_flight and not self._has_answered:
            self.tell(news)
        self._has_answered = False

    def become(self, user: str | None) -> None:
        """Set the connection's user. Later requests are checked against that user's permissions."""
        self.user = user
        self.epoch = self._clients.rights().epoch_of(user)

    def dismiss(self, reason: str) -> None:
        """Send GOODBYE and close. The client may reconnect."""
        self.tell(protocol.encode(0, protocol.GOODBYE, reason))
        self.close(reason)

    def on_closed(self, reason: str) -> None:
        self._held.clear()
        self._clients.forget(self)

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        transport.set_write_buffer_limits(high=PAUSE_BYTES)
        name = client_name(transport.get_extra_info("peercert") or {})
        self.become(name if name is not None and is_name(name) else None)
        self._clients.backlog.add(transport, partial(self.abort, "too many answers wait to be read"))
        self._clients.admit(self)

    def pause_writing(self) -> None:
        """Called by the transport above PAUSE_BYTES."""
        self._is_paused = True
        if self._transport and self.is_open:
            self._transport.pause_reading()
            self._clients.backlog.count(self._transport)

    def resume_writing(self) -> None:
        """Called by the transport when most of its buffer has been sent."""
        self._is_paused = False
        self.on_turn()
        if not self._is_paused and self._transport and self.is_open:
            self._transport.resume_reading()

    def on_turn(self) -> None:
        """Build the postponed answers, as far as there is room."""
        while self._held and self.is_writable:
            self._held.popleft()()

    def refusal(self, reason: str) -> bytes | None:
        if self._welcomed:
            return protocol.encode(0, protocol.GOODBYE, reason)
        return protocol.encode(protocol.MAGIC, 0, reason)

    def on_fault(self, reason: str, data: bytes) -> None:
        """Name the right port to a client of HTTP or gRPC, in its own protocol."""
        transport = self._transport
        if reason != NOT_HTTP or self._welcomed or transport is None or not self.is_open:
            self.refuse(reason)
            return
        log.warning("connection refused", extra={"remote": self.peername, "reason": reason})
        if not data.startswith(PREFACE):
            self.send_frame(f"HTTP/1.1 400 Bad Request\r\nContent-Length: {len(reason) + 1}\r\n\r\n{reason}\n".encode())
            self.close(reason)
            return
        self.connection_lost(None)  # Go's client shows only the error of a call, not that of a connection
        grpc = ServerConnection(self._clients.misdirected)
        transport.set_protocol(grpc)
        grpc.connection_made(transport)
        grpc.data_received(data)
        self._loop.call_later(HELLO_TIMEOUT_S, transport.abort)

    def _on_hello(self, fields: tuple[Any, ...]) -> None:
        if fields[0] == PEER_MAGIC:
            raise ProtocolError("this is the port for clients; peers have another one: check the --cluster list")
        if fields[0] != protocol.MAGIC or len(fields) < 2:
            raise ProtocolError(f"a client begins with {protocol.MAGIC!r} and its protocol version")
        if fields[1] != protocol.PROTOCOL:
            raise ProtocolError(f"client speaks protocol {shown(fields[1])}, this node {protocol.PROTOCOL}")
        self._welcomed = True
        self.hello_done(CLIENT_FRAME_BYTES_MAX)
        announced = fields[2] if len(fields) > 2 and type(fields[2]) is tuple else ()
        features = [feature for feature in protocol.CLIENT_FEATURES if feature in announced]
        self.send(self._clients.welcome(features) if features else self._clients.welcome())
        self.reads_columns = protocol.COLUMNS in features
        if protocol.BUNDLES in features:
            self.start_bundling()

    def _on_same_shape(
        self, requests: Messages, understand: Callable[[Messages, ClientStream], Act | None]
    ) -> Act | None:
        """Return what to do about requests of one shape."""
        if len(requests) == 1:
            return self._on_request(requests[0])
        in_flight = self._in_flight + len(requests)
        if in_flight <= self._clients.requests_max and (act := understand(requests, self)):
            self._in_flight = in_flight
            return act
        return self._on_each(requests)

    def _on_each(self, requests: Messages) -> Act:
        return partial(act_on_all, [self._on_request(request) for request in requests])

    def _on_request(self, fields: Any) -> Act | None:
        if (
            type(fields) is not tuple
            or len(fields) < 2
            or type(fields[1]) is not int
            or not 0 < fields[1] <= NUMBER_MAX
        ):
            raise ProtocolError("a request is [kind, number, ...] with a number from 1 to 2**63 - 1")
        self._in_flight += 1
        kind = fields[0]
        if kind != protocol.WRITE:  # writes are the common case, so only other kinds are recorded
            self._kinds[fields[1]] = kind if type(kind) is int and kind in protocol.KINDS else 0
        if self._in_flight > self._clients.requests_max and kind != protocol.CANCEL:  # a cancel only frees resources
            reason = f"more than {self._clients.requests_max} requests on one connection"
            Waiter(self, fields[1]).fail(protocol.OVERLOADED, reason)
            return None
        if kind == protocol.LOGIN:
            return self._clients.logins.understand(fields, self)
        return self._clients.requests.understand(fields, self)


class Clients:
    """All client connections of the node.

    identity: (cluster, node). leader: returns the fields of a welcome that describe the leader and the members.
    served: the number of requests answered with OK, by kind. Most are, so counting them must be cheap (P42).
    refused: the number of all others; see `answered`. traffic: of all connections.
    rights: returns the current users and roles. misdirected: refuses the calls of gRPC clients on this port.
    backlog: the answers that wait to be read, on all ports.
    """

    def __init__(
        self,
        requests: Requests,
        watches: Watches,
        identity: tuple[str, int],
        leader: Callable[[], tuple[Any, ...]],
        requests_max: int,
        connections_max: int,
        rights: Callable[[], Rights] = Rights,
    ) -> None:
        self.served = dict.fromkeys((0, *protocol.KINDS), 0)
        self.refused: Counter[tuple[int, int]] = Counter()
        self.traffic = Traffic()
        self.backlog = Backlog()
        self.misdirected = Server(lambda call, *_: call.fail(RpcError(Code.UNIMPLEMENTED, NOT_HTTP)), (), self.backlog)
        self.requests = requests
        self._watches = watches
        self.requests_max = requests_max
        self._identity = identity
        self._leader = leader
        self._connections_max = connections_max
        self._streams: dict[ClientStream, None] = {}
        self.rights = rights
        self.logins = Logins(rights, requests.when_fresh)

    def __len__(self) -> int:
        return len(self._streams)

    def count(self, kind: int, status: int) -> None:
        """Count an answered request, of any port. Only puts and gets that succeed raise `served` directly."""
        if status == protocol.OK:
            self.served[kind] += 1
        else:
            self.refused[kind, status] += 1

    @property
    def answered(self) -> Counter[tuple[int, int]]:
        """How many requests were answered, by kind and status of `paxoskv.net.protocol`; kind 0 is unknown."""
        return self.refused + Counter({(kind, protocol.OK): count for kind, count in self.served.items()})

    @property
    def reads(self) -> int:
        """How many reads of keys were answered."""
        return self.served[protocol.GET] + self.served[protocol.RANGE]

    def admit(self, stream: ClientStream) -> None:
        """Register a new connection, or refuse it if there are too many (H7)."""
        self._streams[stream] = None
        if len(self._streams) > self._connections_max:
            stream.refuse(f"this node serves at most {self._connections_max} connections: try another one")

    def forget(self, stream: ClientStream) -> None:
        """A connection is gone."""
        self._streams.pop(stream, None)
        self._watches.forget(stream)

    def welcome(self, *more: Any) -> bytes:
        """Return the answer to a hello. more: the fields after the endpoints."""
        return protocol.encode(protocol.MAGIC, protocol.PROTOCOL, *self._identity, *self._leader(), *more)

    def on_leader(self) -> None:
        """Notify all clients of the current leader."""
        self._notify_all(protocol.encode(0, protocol.LEADER, *self._leader()))

    def reassure(self) -> None:
        """Tell waiting clients that this node is alive, and check the backlog. To be called every SIGN_OF_LIFE_S."""
        self.backlog.check()
        if self._streams:
            news = protocol.encode(0, protocol.LEADER, *self._leader())
            for stream in list(self._streams):
                stream.reassure(news)

    def on_rights(self) -> None:
        """After a change of users or roles, disconnect the clients whose login is no longer valid."""
        rights = self.rights()
        for stream in list(self._streams):
            if stream.epoch != rights.epoch_of(stream.user):
                stream.dismiss(f"the user {stream.user} was deleted or has a new password")

    def close(self, reason: str) -> None:
        """Send GOODBYE to all clients and close their connections."""
        self._notify_all(protocol.encode(0, protocol.GOODBYE, reason))
        self.misdirected.close(reason)
        for stream in list(self._streams):
            stream.close(reason)

    def _notify_all(self, payload: bytes) -> None:
        for stream in list(self._streams):
            stream.tell(payload)
