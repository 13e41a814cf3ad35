"""What the handler of a call can ask of the node: fresh reads, writes, permissions, and the response header."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from hashlib import blake2b
from time import monotonic
from typing import Any, NamedTuple, Protocol

from paxoskv.etcd import errors
from paxoskv.etcd.messages import ResponseHeader
from paxoskv.etcd.writes import Command, Write, Writes, retry
from paxoskv.grpc.pacer import Pacer
from paxoskv.grpc.protobuf import BadMessage, encode, varint
from paxoskv.grpc.status import Code, RpcError
from paxoskv.kv.history import Compacted, FutureRevision
from paxoskv.kv.replies import APPLIED, DENIED, Reply
from paxoskv.kv.rights import READ, is_name
from paxoskv.net import protocol
from paxoskv.net.node_names import client_name
from paxoskv.node.answers import Waiter
from paxoskv.node.client_port.local_connection import LocalConnection
from paxoskv.node.server import Node

log = logging.getLogger(__name__)

FIELDS_MAX = 20_000
"""Fields in one request. The largest transaction has a few thousand; this many take some milliseconds (P42)."""
SCANS_MAX = 4
"""Large reads at the same time, and as many small ones. Each holds its whole response in memory."""


class Peer(Protocol):
    """The client's end of a connection."""

    peername: str
    certificate: dict[str, Any] | None


class Call(Protocol):
    """A call over gRPC or through the JSON gateway: see `paxoskv.grpc.server.ServerCall`."""

    metadata: Mapping[bytes, bytes]
    is_open: bool
    on_cancel: Callable[[], object] | None

    @property
    def peer(self) -> Peer: ...
    @property
    def is_writable(self) -> bool: ...
    def hold(self, work: Callable[[], object]) -> None: ...
    async def receive(self) -> bytes | None: ...
    def take(self) -> bytes | None: ...
    def send(self, message: bytes) -> None: ...
    def finish(self, message: bytes) -> None: ...
    def end(self) -> None: ...
    def fail(self, error: RpcError) -> None: ...


class Backend:
    """What all calls on one node share.

    term: the round of the latest leader, as the last header told it.
    lock_waiters: functions that make the calls that wait for a lock read their queue again.
    """

    def __init__(self, node: Node, pacer: Pacer) -> None:
        self.node = node
        self.pacer = pacer
        self.service = node.service
        self.engine = node.parts.engine
        self.machine = self.engine.machine
        self.clients = node.parts.clients
        self.writes = Writes(self._send, self._deliver)
        self.large_scans, self.small_scans = asyncio.Semaphore(SCANS_MAX), asyncio.Semaphore(SCANS_MAX)
        self.lock_waiters: set[Callable[[], None]] = set()
        self.snapshot_turn = asyncio.Lock()
        self.hashing = ThreadPoolExecutor(1, "passwords")
        self._cluster_id = int.from_bytes(blake2b(node.status.cluster.encode(), digest_size=8).digest())
        self._is_closed = False
        self._enter_term(1)

    def close(self) -> None:
        """The node has ended: writes that wait for another attempt are dropped."""
        self._is_closed = True
        self.hashing.shutdown(wait=False, cancel_futures=True)

    def _send(self, command: bytes, write: Write) -> None:
        if self._is_closed:
            write.end(errors.stopped())
        elif act := self.service.requests.understand((protocol.WRITE, 1, command), write):
            act()

    def _deliver(self, write: Write, reply: Reply) -> None:
        """End a write when this node has applied it too, as etcd does: its watches and serializable reads show it.

        A follower that lags catches up through a linearizable read.
        """
        if self.engine.leads or reply[2] <= self.machine.applied_slot:
            write.end(reply)
        else:
            delivery = _Delivery(write, reply)
            self.service.reads.read(protocol.LINEARIZABLE, 0, delivery.answer, Waiter(delivery, 1))

    def _enter_term(self, term: int) -> None:
        self.term = term
        self._header = encode(ResponseHeader(self._cluster_id, self.engine.replica.node, 0, term)) + b"\x18"

    def header(self, revision: int) -> bytes:
        """Return the first field of a response."""
        replica = self.engine.replica
        # The ballot of a candidate does not count: it may fail, and clients avoid nodes that show a lower term.
        if replica.ballot[0] > self.term and replica.leader is not None:
            self._enter_term(replica.ballot[0])
        body = self._header + varint(revision)
        return b"\x0a%c%b" % (len(body), body)


class Context:
    """One call, and who makes it. user: None if nobody has logged in.

    kind: the kind of request of `paxoskv.net.protocol` that it counts as, or None once it has been counted.
    """

    __slots__ = ("_epoch", "backend", "call", "kind", "machine", "user")

    def __init__(self, backend: Backend, call: Call, kind: int) -> None:
        self.kind: int | None = kind
        self.backend = backend
        self.machine = backend.machine
        self.call = call
        self.user: str | None = None
        self._epoch = 0

    def header(self) -> bytes:
        """Return the first field of a response, with the present revision."""
        return self.backend.header(self.machine.revision)

    def connect(self) -> LocalConnection:
        """Return a connection for requests of the client protocol."""
        return LocalConnection(self.backend.service, self.user, self.call.peer.peername)

    def count(self, status: int) -> None:
        """Count the outcome of the call. Only its first one counts."""
        if self.kind is not None:
            self.backend.clients.count(self.kind, status)
            self.kind = None

    def fail(self, error: Exception) -> None:
        """End the call because of an error. A bug in a handler ends that call, not the node."""
        if isinstance(error, Compacted | FutureRevision):
            error = errors.compacted() if isinstance(error, Compacted) else errors.future_revision()
        elif isinstance(error, BadMessage):
            error = RpcError(Code.INTERNAL, f"grpc: error unmarshalling request: {error}")
        if not isinstance(error, RpcError):
            log.error("a call of etcd's API failed unexpectedly: please report this", exc_info=error)
            error = errors.own(Code.INTERNAL, f"unexpected {type(error).__name__}: see the log of the node")
        self.count(errors.status_of(error))
        self.call.fail(error)

    def abort(self, error: RpcError) -> None:
        """End the call from outside its handler, and cancel the handler."""
        cancel = self.call.on_cancel
        self.fail(error)
        if cancel is not None:
            cancel()

    # Permissions

    def identify(self) -> bool:
        """Find the user, by the token or else by the certificate. Return False if a login is required and missing."""
        metadata = self.call.metadata
        if (b"token" in metadata or b"authorization" in metadata) and (token := self._token()):
            text = token.removeprefix(b"Bearer ").decode(errors="replace")
            self.user = self.backend.clients.logins.user_of(text, may_last=True)
        elif certificate := self.call.peer.certificate:
            name = client_name(certificate)
            self.user = name if name is not None and is_name(name) else None
        if self.user is None:
            return not self.machine.rights.is_enforced
        self._epoch = self.machine.rights.epoch_of(self.user)
        return True

    def _token(self) -> bytes | None:
        return self.call.metadata.get(b"token") or self.call.metadata.get(b"authorization")

    @property
    def is_logged_in(self) -> bool:
        """Whether the login still counts. A token ends when its user is deleted or gets another password."""
        return self.user is not None and (self._epoch == self.machine.rights.epoch_of(self.user) or not self._token())

    @property
    def lacks_login(self) -> bool:
        """Whether a login is required, and that of this call does not count."""
        return self.machine.rights.is_enforced and not self.is_logged_in

    def check_login(self) -> None:
        """Raise RpcError if the call lacks a login."""
        if self.lacks_login:
            raise self.denial()

    def check_read(self, start: bytes, end: bytes) -> None:
        """Raise RpcError unless the user may read an interval."""
        self.check_login()
        if not self.machine.rights.allows(self.user, READ, start, end):
            raise self.denial()

    def check_admin(self) -> None:
        """Raise RpcError unless the user may do everything."""
        self.check_login()
        if self.machine.rights.is_enforced and not self.machine.rights.is_admin(self.user):
            raise self.denial()

    def denial(self) -> RpcError:
        """Return the error for a missing permission. Without a login, it is the one that makes clients log in."""
        if self.is_logged_in:
            return errors.denied()
        return errors.invalid_token() if self._token() else errors.empty_user()

    # Reading

    def when_fresh(self, is_serializable: bool, on_outcome: Callable[[RpcError | None], None]) -> None:
        """Call `on_outcome` once the state has every acknowledged write, and the client has room for a response.

        is_serializable: the state of this node is enough, if it has been current once since the start.
        """
        _Barrier(self, is_serializable, on_outcome).send()

    async def fresh(self, is_serializable: bool = False) -> None:
        """Wait for the same. Raises: RpcError."""
        done: asyncio.Future[RpcError | None] = asyncio.get_running_loop().create_future()
        self.when_fresh(is_serializable, partial(_resolve, done))
        if (error := await done) is not None:
            raise error

    async def writable(self) -> None:
        """Wait until the client has room for a response."""
        while not self.call.is_writable:
            done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self.call.hold(partial(_resolve, done, None))
            await done

    # Writing

    def submit(
        self, command: Command, on_outcome: Callable[[Reply | RpcError], None], has_session: bool = True
    ) -> None:
        """Have a command applied."""
        writes, call = self.backend.writes, self.call
        write = Write(writes, command, self.user, call.peer.peername, call if call.is_open else None, on_outcome)
        if has_session:
            writes.submit(write)
        else:
            write.send()

    async def attempt(self, command: Command, has_session: bool = True) -> Reply:
        """Return the reply to a command, also if the state machine refused it. Raises: RpcError."""
        done: asyncio.Future[Reply | RpcError] = asyncio.get_running_loop().create_future()
        self.submit(command, partial(_resolve, done), has_session)
        if isinstance(outcome := await done, RpcError):
            raise outcome
        return outcome

    async def write(self, command: Command, has_session: bool = True) -> Reply:
        """Return the reply to a command that was applied. Raises: RpcError."""
        reply = await self.attempt(command, has_session)
        if reply[0] != APPLIED:
            raise self.denial() if reply[0] == DENIED else errors.of_reply(reply[0])
        return reply


def _resolve(future: asyncio.Future[Any], outcome: object) -> None:
    if not future.done():
        future.set_result(outcome)


class _Delivery(NamedTuple):
    """A reply that waits for a read. It is a `paxoskv.node.answers.Sink`."""

    write: Write
    reply: Reply
    is_writable: bool = True

    def answer(self, number: object, *fields: Any) -> None:
        """The write has been committed, so its client gets the reply even if the read failed."""
        self.write.end(self.reply)

    def hold(self, work: Callable[[], object]) -> None:
        work()

    def flush(self) -> None:
        """The response leaves at the end of this turn of the event loop."""


class _Barrier:
    """A read that waits for the leader's confirmation, and through elections. It is a `paxoskv.node.answers.Sink`."""

    __slots__ = ("_began_s", "_context", "_is_serializable", "_on_outcome")
    is_writable = True

    def __init__(self, context: Context, is_serializable: bool, on_outcome: Callable[[RpcError | None], None]) -> None:
        self._context = context
        self._is_serializable = is_serializable
        self._on_outcome = on_outcome
        self._began_s = monotonic()

    def send(self) -> None:
        service = self._context.backend.service
        # After a crash, the state may lack writes that this very node has acknowledged.
        is_local = self._is_serializable and service.freshness.age_ms() is not None
        service.reads.read(protocol.STALE if is_local else protocol.LINEARIZABLE, 0, self._serve, Waiter(self, 1))

    def _serve(self, _: object = None) -> None:
        if self._context.call.is_writable:
            self._on_outcome(None)
        else:
            self.hold(self._serve)

    def hold(self, work: Callable[[], object]) -> None:
        self._context.call.hold(work)

    def answer(self, number: int, *fields: Any) -> None:
        """The node answers only if the read could not be confirmed."""
        if not (self._context.call.is_open and retry(self._began_s, self.send)):
            self._on_outcome(errors.timed_out())

    def flush(self) -> None:
        """The response leaves at the end of this turn of the event loop."""
