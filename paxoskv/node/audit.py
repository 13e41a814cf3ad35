"""The audit log: who asked for what, from where, and what came of it; never a value, a password or a token.

The node that is asked tells it, a line for each request that only administrators may make, and for each write if it is
told to (`asked`, `write`). Besides, every node tells whose rights have changed, when that takes effect there
(`RightsAudit`). These lines are written whatever `log_level` is.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

from paxoskv.kv.commands import (
    CLOSE_SESSION,
    COMPACT,
    FIRST_REVISION,
    GOVERN,
    GRANT,
    GRANT_WITH,
    KEEP_ALIVE,
    OPEN_SESSION,
    REVOKE,
    BadCommand,
)
from paxoskv.kv.gate import as_tuple, decode_command
from paxoskv.kv.machine import Machine
from paxoskv.kv.replies import APPLIED, COMPARE_FAILED, DENIED, NO_SUCH_USER
from paxoskv.kv.rights import (
    ADD_ROLE,
    ADD_USER,
    ALLOW,
    BOUND_BYTES_MAX,
    COPY,
    DROP_ROLE,
    DROP_USER,
    ENFORCE,
    GIVE,
    SET_PASSWORD,
    SET_USER,
    TAKE,
    WITH_VERIFIER,
    WRITE,
    Action,
)
from paxoskv.kv.schema import Command
from paxoskv.net import protocol
from paxoskv.node import membership
from paxoskv.node.answers import Sink, Waiter
from paxoskv.node.logs import Whole, cut
from paxoskv.untrusted import shown

log = logging.getLogger(__name__)
log.setLevel(logging.INFO)

_WORDS = {
    SET_USER: "set user",
    DROP_USER: "delete user",
    GIVE: "give role",
    TAKE: "take role",
    ALLOW: "allow",
    DROP_ROLE: "delete role",
    ENFORCE: "enforce",
    COPY: "let back up",
    SET_PASSWORD: "set password",
    ADD_USER: "add user",
    ADD_ROLE: "add role",
}

_WISHES = {
    membership.ADD: "add member",
    membership.PROMOTE: "promote member",
    membership.REMOVE: "remove member",
    membership.MOVE: "move member",
    membership.QUORUM: "set quorum",
}
_CHANGE_ITEMS = 5
"""Of a request to change members, after its number."""

_REPLIES = {APPLIED: "ok", COMPARE_FAILED: "compare_failed", DENIED: "denied", NO_SUCH_USER: "not_found"}
"""What the codes of replies are called; all others are "refused"."""

_UNTOLD = (OPEN_SESSION, CLOSE_SESSION, KEEP_ALIVE, FIRST_REVISION, GOVERN)
"""Commands that change nothing of a user's, or are told anyway."""


LEVEL_MS = 1_000
"""A node that knows what was decided so long ago is level: what it carries out now is news."""

UNTOLD_MAX = 1_000

LINE_CHARS_MAX = 16 << 10
"""What a line names at most, a longer key aside; further lines name the rest."""

KEYS_BYTES_MAX = 2 * BOUND_BYTES_MAX + len("[, )")
"""Of a key, or of a range with both of its bounds."""


class RightsAudit:
    """Tells each change of rights that was tried, once this node knows whether it is news.

    A node that is new, or was away, carries out old changes one after the other. They are told when it is level, with
    `at_latest`: the log counts the time since, but not that in which nobody could write.
    age_ms: how old is what the node knows, None if it was never level.
    """

    def __init__(self, machine: Machine, age_ms: Callable[[], int | None]) -> None:
        self._machine = machine
        self._age_ms = age_ms
        self._untold: deque[tuple[int, str | None, Action, int]] = deque()
        machine.rights.trail.clear()  # of what the journal has, which was told before the restart

    def on_applied(self) -> None:
        """Changes were tried in the slot that was applied just now."""
        trail = self._machine.rights.trail
        while trail:
            self._untold.append((self._machine.now_ms, *trail.popleft()))
        self.tell()

    def tell(self) -> None:
        """Log what was tried, unless it is too early."""
        age_ms = self._age_ms() if self._untold else None
        if (age_ms is None or age_ms > LEVEL_MS) and len(self._untold) < UNTOLD_MAX:
            return
        while self._untold:
            then_ms, user, action, code = self._untold.popleft()
            told = {"by": user, "change": _WORDS[action[0]], "on": Whole(map(_text, _harmless(action)))}
            told["result"] = "done" if code == APPLIED else "refused"
            if (ago_ms := self._machine.now_ms - then_ms) > LEVEL_MS:
                then = datetime.now(UTC) - timedelta(milliseconds=ago_ms)
                told["at_latest"] = then.isoformat(timespec="seconds")
            log.info("rights", extra=told)


def _harmless(action: Action) -> list[Any]:
    """Return what a change is about, without passwords."""
    kind, *arguments = action
    return arguments[: 1 if kind in WITH_VERIFIER else None]


def asked(waiter: Waiter, action: str, on: Iterable[Any], is_write: bool = True) -> Waiter:
    """Return who waits instead, so that a line tells the outcome; a peer that passes something on has told it.

    is_write: the answer ends with the reply of the state machine.
    """
    address = getattr(waiter.sink, "peername", None)
    if address is None:
        return waiter
    told = {"user": waiter.user, "remote": address, "action": action}
    return Waiter(_AuditedSink(waiter.sink, told, _portions(map(_text, on)), is_write), waiter.number)


def administering(waiter: Waiter, request: tuple[Any, ...]) -> Waiter:
    """Do the same for a request that only administrators may make, unless it changes and copies nothing."""
    kind, _, *more = request
    if kind == protocol.TRANSFER:
        return asked(waiter, "transfer", more, is_write=False)
    if kind == protocol.BACKUP:
        return asked(waiter, "backup", (), is_write=False)
    if kind != protocol.CHANGE or len(more) != _CHANGE_ITEMS or more[-1]:  # it was only to be rehearsed
        return waiter
    wish, *whom = more[:-1]
    action = _WISHES.get(wish, "change members") if type(wish) is int else "change members"
    return asked(waiter, action, filter(None, whom), is_write=False)


def governing(waiter: Waiter, action: Action) -> Waiter:
    """Do the same for a change of users or roles."""
    return asked(waiter, _WORDS[action[0]], _harmless(action))


def writing(waiter: Waiter, command: bytes) -> Waiter:
    """Do the same for a write of a client, whatever it has sent."""
    try:
        fields = decode_command(command)
    except BadCommand:
        return asked(waiter, "write", ())
    return waiter if fields.op in _UNTOLD else asked(waiter, fields.name, _written(fields))


def _written(command: Command) -> Iterator[Any]:
    """Yield the keys and ranges that a command may write, or the lease or revision that it is about."""
    for access, start, end in command.needs():
        if access == WRITE:
            yield start if end == start + b"\0" else b"[%b, %b)" % (start, end)
    if command.op in (GRANT, GRANT_WITH, REVOKE, COMPACT):
        yield as_tuple(command)[4]


def _text(part: Any) -> str:
    """Return a name, a number or a key as text: whole, unless it is so long that it can only be refused."""
    if type(part) is bytes:
        text = part.decode(errors="backslashreplace")
        return text if len(part) <= KEYS_BYTES_MAX else cut(text)
    return cut(part) if type(part) is str else shown(part)


def _portions(texts: Iterable[str]) -> list[Whole]:
    """Return what each line names, in order."""
    portions, size = [Whole()], 0
    for text in texts:
        if portions[-1] and size + len(text) > LINE_CHARS_MAX:
            portions.append(Whole())
            size = 0
        portions[-1].append(text)
        size += len(text)
    return portions


class _AuditedSink:
    """Passes an answer on to the client that waits for it, and tells what it says. on: see `_portions`."""

    def __init__(self, sink: Sink, told: dict[str, Any], on: list[Whole], is_write: bool) -> None:
        self._sink = sink
        self._told = told
        self._on = on
        self._is_write = is_write
        self.user: str | None = told["user"]

    @property
    def is_writable(self) -> bool:
        return self._sink.is_writable

    def hold(self, work: Callable[[], object]) -> None:
        self._sink.hold(work)

    def answer(self, number: int, *fields: Any) -> None:
        """Answer, and log the outcome."""
        outcome = self._outcome(*fields)
        for part, on in enumerate(self._on, 1):
            of_many = {"part": f"{part}/{len(self._on)}"} if len(self._on) > 1 else {}
            log.info("audit", extra=self._told | {"on": on, "outcome": outcome} | of_many)
        self._sink.answer(number, *fields)

    def flush(self) -> None:
        self._sink.flush()

    def _outcome(self, status: int, *rest: Any) -> str:
        if status == protocol.OK and self._is_write:
            return _REPLIES.get(rest[-1][0], "refused")
        return protocol.STATUSES.get(status, "refused")
