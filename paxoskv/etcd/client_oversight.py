"""Counts and blocks the clients of etcd's API, over gRPC and HTTP/1, for `paxoskv clients`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from functools import partial
from itertools import chain
from weakref import WeakKeyDictionary

from paxoskv.etcd import errors, messages as m, methods
from paxoskv.etcd.call_context import Context, Peer
from paxoskv.grpc.protobuf import Message
from paxoskv.grpc.server import Server, ServerConnection
from paxoskv.grpc.status import Code, RpcError
from paxoskv.net import protocol
from paxoskv.net.client_identity import ETCD_CLIENT
from paxoskv.net.client_reports import Block
from paxoskv.node.admin import OpenConnection, applies
from paxoskv.node.api import NodeApi
from paxoskv.node.request_types import Caller

CLOSE_S = 1.0
"""A blocked gRPC connection stays open this long. Go's client would reconnect at once, and each time with a handshake.

It is accepted at all because only a call can carry the reason, and only a call shows whether it is a health probe.
"""

_PROBES = {
    one.path.encode()
    for one in (
        methods.HEALTH_CHECK,
        methods.HEALTH_WATCH,
        methods.STATUS,
        methods.ALARM,
        methods.AUTHENTICATE,  # for `etcdctl endpoint health --user`
        methods.MEMBER_LIST,  # for its --cluster
    )
}
_WAITING = {
    one.path.encode()
    for one in (methods.WATCH, methods.KEEP_ALIVE, methods.SNAPSHOT, methods.OBSERVE, methods.LOCK, methods.CAMPAIGN)
}
_HEALTH_KEY = b"health"
"""`etcdctl endpoint health` reads this key."""


class EtcdClients:
    """A port of the node's `Oversight`. open_calls: returns those that wait, which include all streams."""

    def __init__(self, node: NodeApi, grpc: Server, open_calls: Callable[[], Iterable[Context]]) -> None:
        self._oversight = node.admin.oversight
        self._logins = node.logins
        self._defer = node.scheduler.scans.defer_timed
        self._grpc = grpc
        self._open_calls = open_calls
        self._callers = WeakKeyDictionary[Peer, Caller]()  # of the gRPC connections that have called during the census
        self._closing: set[ServerConnection] = set()
        self._oversight.ports.append(self)

    def admit(self, context: Context, request: Message, size_bytes: int) -> None:
        """Count a new call, unless it is blocked. Raises: RpcError."""
        peer = context.call.peer
        is_probe = _path(context) in _PROBES or _is_health_read(request)
        if not is_probe and self._oversight.refuses(peer.peername, ETCD_CLIENT):
            self._close_soon(peer)
            raise _blocked()
        if self._oversight.census is not None:
            context.identify()
            self.count(context, request, size_bytes)

    def count(self, context: Context, request: Message, size_bytes: int) -> None:
        """Count a call, or a further request of a stream, if there is a census."""
        if (census := self._oversight.census) is not None:
            peer = context.call.peer
            census.count(context.caller, ETCD_CLIENT, size_bytes, (request,), partial(_sample, context))
            peer.on_sent = partial(self._count_sent, context.caller)
            if peer in self._grpc.connections:
                self._callers[peer] = context.caller

    def _count_sent(self, caller: Caller, size_bytes: int) -> None:
        if (census := self._oversight.census) is not None:
            census.count_sent(caller, ETCD_CLIENT, size_bytes)

    def _peers(self) -> dict[Peer, Caller]:
        """Return the gRPC connections and the open calls over HTTP/1. A token names a user only with its call."""
        of_certificate, known = self._logins.of_certificate, self._callers
        peers: dict[Peer, Caller] = {
            one: known.get(one) or of_certificate(one.peername, one.certificate) for one in self._grpc.connections
        }
        for context in self._open_calls():
            if context.call.is_open and context.caller.address:
                peers[context.call.peer] = context.caller
        return peers

    def open_connections(self) -> list[OpenConnection]:
        """Return the connections. One over HTTP/1 counts only while it has a call open."""
        return [OpenConnection(caller, ETCD_CLIENT, peer.certificate) for peer, caller in self._peers().items()]

    def on_census(self) -> None:
        """Begin or cease to count what is sent."""
        self._callers.clear()
        for peer, caller in self._peers().items():
            peer.on_sent = None if self._oversight.census is None else partial(self._count_sent, caller)

    def end_blocked(self, block: Block) -> int:
        """End the streams and the waits for a lock. Other calls get their answer, so their outcome is known."""
        peers = {peer for peer in self._peers() if applies(block, peer.peername, ETCD_CLIENT)}
        calls = [context for context in self._open_calls() if context.call.peer in peers]
        for context in calls:
            if _path(context) in _WAITING:
                self._defer(partial(_abort, context))
        peers -= {context.call.peer for context in calls if _path(context) in _PROBES}
        for peer in peers:
            self._close_soon(peer)
        return len(peers)

    def _close_soon(self, peer: Peer) -> None:
        if isinstance(peer, ServerConnection) and peer not in self._closing:
            self._closing.add(peer)
            asyncio.get_running_loop().call_later(CLOSE_S, self._defer, partial(self._close, peer))

    def _close(self, connection: ServerConnection) -> None:
        """Close a connection, unless its block has ended meanwhile."""
        self._closing.remove(connection)
        if any(applies(block, connection.peername, ETCD_CLIENT) for block in self._oversight.blocks):
            connection.close(protocol.BLOCKED)


def _abort(context: Context) -> None:
    if context.call.is_open:
        context.abort(_blocked())


def _blocked() -> RpcError:
    return errors.own(Code.UNAVAILABLE, protocol.BLOCKED)


def _path(context: Context) -> bytes:
    return context.call.metadata[b":path"]


def _is_health_read(request: Message) -> bool:
    return isinstance(request, m.RangeRequest) and request.key == _HEALTH_KEY and not request.range_end


def _sample(context: Context, request: Message) -> tuple[str, bytes]:
    return _path(context).rpartition(b"/")[2].decode(), _key_of(request)


def _key_of(request: object) -> bytes:
    """Return the first key in a request, or the name of its lock or election."""
    match request:
        case m.TxnRequest():
            return _key_of(next(chain(request.compare, request.success, request.failure), None))
        case m.RequestOp():
            return _key_of(request.request_range or request.request_put or request.request_delete_range)
        case m.WatchRequest():
            return _key_of(request.create_request)
    key = getattr(request, "key", None) or getattr(request, "name", None)
    return bytes(key) if isinstance(key, bytes | memoryview) else b""
