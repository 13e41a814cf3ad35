"""Writes of etcd's clients: repeated through a change of leader, and still applied at most once (P25).

Those clients have no sessions and never repeat a write. So the node does both for them, with one session per user.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from time import monotonic
from typing import Any, Protocol

from paxoskv.etcd import errors
from paxoskv.grpc.status import RpcError
from paxoskv.kv.commands import OPEN_SESSION
from paxoskv.kv.replies import APPLIED, SESSION_EXPIRED, TOO_MANY_REPLIES, Reply
from paxoskv.net import protocol
from paxoskv.packing import pack

TIMEOUT_S = 7.0
"""How long a request waits for a leader, as in etcd."""
PAUSE_S_MIN, PAUSE_S_MAX = 0.01, 0.25
WINDOW = 1000
"""Unconfirmed writes of one session. The state machine keeps 1,024 replies for it."""

_TRANSIENT = (protocol.UNAVAILABLE, protocol.OUTCOME_UNKNOWN, protocol.OVERLOADED, protocol.SHUTTING_DOWN)

Command = tuple[Any, ...]
"""The number of a command and its arguments, without the fields of the session."""


class Wanted(Protocol):
    """The call that waits for a write."""

    @property
    def is_open(self) -> bool: ...


def retry(began_s: float, work: Callable[[], object]) -> bool:
    """Call `work` after a pause that grows with the wait. Return False instead if the request has timed out."""
    waited_s = monotonic() - began_s
    if waited_s >= TIMEOUT_S:
        return False
    asyncio.get_running_loop().call_later(min(PAUSE_S_MIN + waited_s / 8, PAUSE_S_MAX), work)
    return True


class Writes:
    """The sessions of a node. send: gives an encoded command to the node, which answers to the `Write`.

    deliver: ends a write with its reply, now or later.
    """

    def __init__(self, send: Callable[[bytes, Write], None], deliver: Callable[[Write, Reply], None]) -> None:
        self.send = send
        self.deliver = deliver
        self.sessions: dict[str | None, Session] = {}

    @property
    def is_idle(self) -> bool:
        """Whether no write is under way in any session."""
        return all(session.is_idle for session in self.sessions.values())

    def submit(self, write: Write) -> None:
        """Send a write in the session of its user."""
        session = self.sessions.get(write.user)
        if session is None:
            session = self.sessions[write.user] = Session(self, write.user)
        session.submit(write)


class Write:
    """One command, until it has an outcome. It is a `paxoskv.node.answers.Sink`.

    call: once it is closed, the command is not sent again; None if the command has to be tried in any case.
    on_outcome: called exactly once.
    """

    __slots__ = (
        "_began_s",
        "_call",
        "_command",
        "_may_have_run",
        "_on_outcome",
        "_writes",
        "peername",
        "seq",
        "session",
        "user",
    )
    is_writable = True

    def __init__(
        self,
        writes: Writes,
        command: Command,
        user: str | None,
        peername: str,
        call: Wanted | None,
        on_outcome: Callable[[Reply | RpcError], None],
    ) -> None:
        self._writes = writes
        self._command = command
        self.user = user
        self.peername = peername
        self._call = call
        self._on_outcome = on_outcome
        self._began_s = monotonic()
        self._may_have_run = False
        self.session: Session | None = None
        self.seq = 0

    @property
    def is_wanted(self) -> bool:
        """Whether its client still waits, and its time is not over."""
        return (self._call is None or self._call.is_open) and monotonic() - self._began_s < TIMEOUT_S

    def send(self) -> None:
        """Send the command: under its number if it has a session."""
        command, session = self._command, self.session
        head = (command[0], 0, 0, 0) if session is None else (command[0], session.id, self.seq, session.acked)
        self._writes.send(pack(head + command[1:]), self)

    def _send_again(self) -> None:
        if self._call is None or self._call.is_open:
            self.send()
        else:
            self.end(errors.timed_out())

    def answer(self, number: int, *fields: Any) -> None:
        """Take the answer to one attempt."""
        if fields[0] != protocol.OK:
            self._on_failure(fields[0], fields[1])
            return
        reply = fields[2]
        if reply[0] == TOO_MANY_REPLIES:
            self._on_failure(protocol.OVERLOADED, "")
        elif reply[0] == SESSION_EXPIRED and self.session is not None:
            self._on_expired(self.session)
        else:
            self._writes.deliver(self, reply)

    def _on_failure(self, status: int, message: str) -> None:
        self._may_have_run |= status == protocol.OUTCOME_UNKNOWN
        if not (status in _TRANSIENT and retry(self._began_s, self._send_again)):
            # Every other error would promise that nothing was written.
            self.end(errors.timed_out() if self._may_have_run else errors.of_status(status, message))

    def _on_expired(self, session: Session) -> None:
        """Move to a new session, unless an earlier attempt may have been applied in the old one."""
        self.session = None
        session.abandon()
        if self._may_have_run or not self.is_wanted:
            self.end(errors.timed_out())
        else:
            self._writes.submit(self)

    def end(self, outcome: Reply | RpcError) -> None:
        """Report the outcome."""
        if self.session is not None:
            self.session.settle(self.seq)
        self._on_outcome(outcome)

    def hold(self, work: Callable[[], object]) -> None:
        """There is always room for the answer."""
        work()

    def flush(self) -> None:
        """The response leaves at the end of this turn of the event loop."""

    def push(self, payload: bytes) -> None:
        """A write watches nothing."""


class Session:
    """Numbers the writes of one user. id: 0 until it is open. acked: all writes up to this number have ended."""

    def __init__(self, writes: Writes, user: str | None) -> None:
        self.id = self.acked = self._last = 0
        self._writes = writes
        self._user = user
        self._ended: set[int] = set()
        self._queue: deque[Write] = deque()
        self._is_due = False

    @property
    def is_idle(self) -> bool:
        """Whether all its writes have ended."""
        return self.acked == self._last and not self._queue

    def submit(self, write: Write) -> None:
        """Send a write as soon as the session is open and has room."""
        if self.id and not self._queue and self._last - self.acked < WINDOW:
            self._send(write)
            return
        self._queue.append(write)
        if not self.id and len(self._queue) == 1:
            Write(self._writes, (OPEN_SESSION,), self._user, write.peername, None, self._on_opened).send()

    def _send(self, write: Write) -> None:
        self._last += 1
        write.session, write.seq = self, self._last
        write.send()

    def _on_opened(self, outcome: Reply | RpcError) -> None:
        if not isinstance(outcome, RpcError) and outcome[0] == APPLIED:
            self.id = outcome[3]
            self._send_queued()
            return
        queue, self._queue = self._queue, deque()
        self.abandon()
        has_timed_out = not queue[0].is_wanted
        for write in queue:
            if has_timed_out and write.is_wanted:
                self._writes.submit(write)
            else:
                write.end(outcome)

    def settle(self, seq: int) -> None:
        """A write has ended, and will not be sent again."""
        self._ended.add(seq)
        while self.acked + 1 in self._ended:
            self.acked += 1
            self._ended.remove(self.acked)
        if self._queue and not self._is_due:
            self._is_due = True
            asyncio.get_running_loop().call_soon(self._send_queued)

    def _send_queued(self) -> None:
        self._is_due = False
        while self._queue and self._last - self.acked < WINDOW:
            write = self._queue.popleft()
            if write.is_wanted:
                self._send(write)
            else:
                write.end(errors.timed_out())

    def abandon(self) -> None:
        """Let another session take the writes that have not been sent."""
        if self._writes.sessions.get(self._user) is self:
            del self._writes.sessions[self._user]
        while self._queue:
            self._writes.submit(self._queue.popleft())
