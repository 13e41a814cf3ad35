"""Repeats requests through a change of leader, for callers that never do so themselves: etcd's clients and the page.

A write is still applied at most once (P25). These callers have no sessions, so the node keeps one for each user.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from msgspec import Struct

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.internal.time_budget import LoopScheduler
from paxoskv.kv.commands import OPEN_SESSION
from paxoskv.kv.operations import Operation
from paxoskv.kv.replies import APPLIED, DENIED, SESSION_EXPIRED, TOO_MANY_REPLIES
from paxoskv.net import protocol
from paxoskv.net.stream import Act
from paxoskv.node.keys.reads import Reads
from paxoskv.node.replication.engine import Engine
from paxoskv.node.request_types import Call, Callback, Caller, Done, Refusal, Waiter

TIMEOUT_S = 7.0
"""How long a request waits for a leader, as in etcd."""
PAUSE_S_MIN, PAUSE_S_MAX = 0.01, 0.25
WINDOW = 1000
"""Unconfirmed writes of one session. The state machine keeps 1,024 replies for it."""

_TRANSIENT = (protocol.UNAVAILABLE, protocol.OUTCOME_UNKNOWN, protocol.OVERLOADED, protocol.SHUTTING_DOWN)


class WriteResult(Struct):
    """The reply of the state machine, which may be a refusal too. See `paxoskv.kv.replies`."""

    code: int
    revision: int
    slot: int
    values: Sequence[Any]  # the `reply` of the command in `paxoskv.kv.command_schema`


class Retries:
    """Makes the attempts.

    prepare: returns the action that sends an encoded command on behalf of a caller.
    on_expired: called for each attempt that meets an expired session, which its caller does not see.
    """

    def __init__(
        self,
        engine: Engine,
        reads: Reads,
        scheduler: LoopScheduler,
        prepare: Callable[[Caller, bytes, Waiter], Act | None],
        on_expired: Callable[[], None],
    ) -> None:
        self.engine = engine
        self.reads = reads
        self.scheduler = scheduler
        self.prepare = prepare
        self.on_expired = on_expired
        self.sessions: dict[str | None, Session] = {}
        self.is_closed = False  # the node has ended

    @property
    def is_idle(self) -> bool:
        """Whether no write is under way in any session."""
        return all(session.is_idle for session in self.sessions.values())

    def retry(self, began_s: float, work: Callable[[], None], pause_s_min: float = 0.0) -> bool:
        """Call `work` after a pause that grows with the wait. Return False instead if the time is over."""
        waited_s = self.scheduler.clock() - began_s
        if waited_s >= TIMEOUT_S:
            return False
        pause_s = min(PAUSE_S_MIN + waited_s / 8, PAUSE_S_MAX)
        self.scheduler.loop.call_later(max(pause_s, min(pause_s_min, TIMEOUT_S - waited_s)), work)
        return True

    def read(self, call: Call, mode: int, done: Done[None], began_s: float) -> None:
        """Call `done` when the state is fresh enough for `mode`, and the client has room for a response."""

        def on_refusal(number: int, *fields: Any) -> None:
            if not (call.is_open and self.retry(began_s, partial(self.read, call, mode, done, began_s))):
                done(Refusal(*fields))

        self.reads.read(mode, 0, lambda _: done(None), Waiter(Callback(on_refusal, call)))

    def submit(self, write: Write) -> None:
        """Send a write in the session of its user."""
        caller = write.caller
        user = caller.user and caller.user_in(self.engine.machine.rights)
        session = self.sessions.get(user)
        if session is None:
            session = self.sessions[user] = Session(self, user)
        session.submit(write)


class Write(Struct, eq=False):
    """One command, until it has an outcome."""

    retries: Retries
    caller: Caller
    command: Operation  # without the fields of the session
    call: Call | None  # None if the command has to be tried in any case
    done: Done[WriteResult]
    began_s: float
    session: Session | None = None
    seq: int = 0
    may_have_run: bool = False

    @property
    def is_wanted(self) -> bool:
        """Whether its client still waits, and its time is not over."""
        return (self.call is None or self.call.is_open) and self.retries.scheduler.clock() - self.began_s < TIMEOUT_S

    def send(self) -> None:
        """Make an attempt: under its number if it has a session."""
        caller, command, session = self.caller, self.command, self.session
        head = (command[0], 0, 0, 0) if session is None else (command[0], session.id, self.seq, session.acked)
        try:
            encoded = pack(head + command[1:])
        except OverflowError:
            self.fail(Refusal(protocol.BAD_REQUEST, "a number in the request has more than 64 bits", 0))
            return
        if self.retries.is_closed:
            self.fail(Refusal(protocol.SHUTTING_DOWN, "this node has stopped"))
        elif act := self.retries.prepare(caller, encoded, Waiter(Callback(self._on_answer, None, caller.address))):
            act()

    def _send_again(self) -> None:
        if self.call is None or self.call.is_open:
            self.send()
        else:
            self.fail(_given_up())

    def _on_answer(self, number: int, status: int, *fields: Any) -> None:
        if status != protocol.OK:
            self._on_refusal(Refusal(status, *fields))
            return
        code, revision, slot, *values = fields[1]
        if code == APPLIED or not self._is_refused(code):
            result, engine = WriteResult(code, revision, slot, values), self.retries.engine
            if slot <= engine.machine.applied_slot or engine.leads:
                self.end(result)
            else:
                self._end_when_applied(result)

    def _is_refused(self, code: int) -> bool:
        """Handle a reply that is about the session, and not about the command. Return whether it was one."""
        if code == TOO_MANY_REPLIES:
            self._on_refusal(Refusal(protocol.OVERLOADED, "too many writes of this user are open"))
        elif code == SESSION_EXPIRED and self.session is not None:
            self._on_expired(self.session)
        elif code == DENIED and self.may_have_run:  # the login may have ended since the attempt that ran
            self.fail(Refusal(protocol.DENIED, "the permissions changed before the outcome was known"))
        else:
            return False
        return True

    def _end_when_applied(self, result: WriteResult) -> None:
        """Let this follower catch up first, as etcd does, so that its watches and stale reads show the write.

        The write has been committed, so its client gets the result even if the read fails.
        """
        self.retries.reads.read(
            protocol.LINEARIZABLE, 0, lambda _: self.end(result), Waiter.of_read(lambda _: self.end(result))
        )

    def _on_refusal(self, refusal: Refusal) -> None:
        self.may_have_run |= refusal.status == protocol.OUTCOME_UNKNOWN
        asked_s = refusal.retry_after_ms / 1000 if refusal.status == protocol.OVERLOADED else 0.0
        if refusal.status not in _TRANSIENT or not self.retries.retry(self.began_s, self._send_again, asked_s):
            self.fail(refusal)

    def _on_expired(self, session: Session) -> None:
        """Move to a new session, unless an earlier attempt may have been applied in the old one."""
        self.retries.on_expired()
        self.session = None
        session.abandon()
        if self.may_have_run or not self.is_wanted:
            self.fail(Refusal(protocol.UNAVAILABLE, "the session expired before the outcome was known"))
        else:
            self.retries.submit(self)

    def fail(self, refusal: Refusal) -> None:
        """Give up. After an attempt that may have run, every other status would promise that nothing was written."""
        self.end(Refusal(protocol.OUTCOME_UNKNOWN, refusal.message) if self.may_have_run else refusal)

    def end(self, outcome: WriteResult | Refusal) -> None:
        """Report the outcome."""
        if self.session is not None:
            self.session.settle(self.seq)
        self.done(outcome)


def _given_up() -> Refusal:
    return Refusal(protocol.UNAVAILABLE, f"the write found no leader within {TIMEOUT_S:g} s, or its client has left")


class Session:
    """Numbers the writes of one user."""

    def __init__(self, retries: Retries, user: str | None) -> None:
        self.id = 0  # until it is open
        self.acked = 0  # all writes up to this number have ended
        self._last = 0
        self._retries = retries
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
            owner = Caller(write.caller.address, self._user)  # the session outlasts the login of its first write
            Write(self._retries, owner, (OPEN_SESSION,), None, self._on_opened, self._retries.scheduler.clock()).send()

    def _send(self, write: Write) -> None:
        self._last += 1
        write.session, write.seq = self, self._last
        write.send()

    def _on_opened(self, outcome: WriteResult | Refusal) -> None:
        if isinstance(outcome, WriteResult) and outcome.code == APPLIED:
            self.id, *_ = outcome.values
            self._send_queued()
            return
        if isinstance(outcome, Refusal) and outcome.status == protocol.OUTCOME_UNKNOWN:  # no write was sent yet
            outcome = Refusal(protocol.UNAVAILABLE, outcome.message)
        queue, self._queue = self._queue, deque()
        self.abandon()
        has_timed_out = not queue[0].is_wanted
        for write in queue:
            if has_timed_out and write.is_wanted:
                self._retries.submit(write)
            else:
                write.end(outcome)

    def settle(self, seq: int) -> None:
        """A write has ended, and will not be sent again."""
        if seq == self.acked + 1:
            self.acked = seq
        else:
            self._ended.add(seq)
        while self._ended and self.acked + 1 in self._ended:
            self.acked += 1
            self._ended.remove(self.acked)
        if self._queue and not self._is_due:
            self._is_due = True
            self._retries.scheduler.loop.call_soon(self._send_queued)

    def _send_queued(self) -> None:
        self._is_due = False
        while self._queue and self._last - self.acked < WINDOW:
            write = self._queue.popleft()
            if write.is_wanted:
                self._send(write)
            else:
                write.fail(_given_up())

    def abandon(self) -> None:
        """Let another session take the writes that have not been sent."""
        if self._retries.sessions.get(self._user) is self:
            del self._retries.sessions[self._user]
        while self._queue:
            self._retries.submit(self._queue.popleft())
