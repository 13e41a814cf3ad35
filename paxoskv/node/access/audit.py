"""The audit log: which user requested what, from which address, and with what outcome.

It never contains a value, a password or a token. The node that receives a request logs it: every request that needs an
administrator, and every write if `audit_writes` is set. In addition, every node logs each change of rights when it
applies that change (`RightsAudit`). These lines are written regardless of `log_level`.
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
    RAISE_REVISION,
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
from paxoskv.node.answers import Sink, Waiter
from paxoskv.node.replication import membership
from paxoskv.node.runtime.logs import Untruncated, cut
from paxoskv.untrusted import shown

log = logging.getLogger("paxoskv.node.audit")  # the manual names it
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
"""The number of items in a request to change members, not counting its kind and number."""

_REPLIES = {APPLIED: "ok", COMPARE_FAILED: "compare_failed", DENIED: "denied", NO_SUCH_USER: "not_found"}
"""The names of reply codes. All other codes are logged as "refused"."""

_UNTOLD = (OPEN_SESSION, CLOSE_SESSION, KEEP_ALIVE, FIRST_REVISION, GOVERN)
"""Commands that change no user data, or that are logged separately."""


LEVEL_MS = 1_000
"""A node whose state is at most this old counts as caught up, so the changes that it applies are recent."""

UNTOLD_MAX = 1_000

LINE_CHARS_MAX = 16 << 10
"""The most characters of keys in one line, unless a single key is longer. The rest goes into further lines."""

KEYS_BYTES_MAX = 2 * BOUND_BYTES_MAX + len("[, )")
"""The length of a key, or of a range with both of its bounds."""


class RightsAudit:
    """Logs each attempted change of rights, once this node knows whether the change is recent.

    A node that is new or was down applies old changes while it catches up. It logs them when it has caught up, with the
    field `at_latest`. That is an upper bound, because log time does not advance while the cluster cannot write.
    age_ms: returns the age of the node's state, or None if the node has never caught up.
    """

    def __init__(self, machine: Machine, age_ms: Callable[[], int | None]) -> None:
        self._machine = machine
        self._age_ms = age_ms
        self._untold: deque[tuple[int, str | None, Action, int]] = deque()
        machine.rights.trail.clear()  # changes replayed from the journal were logged before the restart

    def on_applied(self) -> None:
        """Record the changes that were attempted in the slot that was just applied."""
        trail = self._machine.rights.trail
        while trail:
            self._untold.append((self._machine.now_ms, *trail.popleft()))
        self.tell()

    def tell(self) -> None:
        """Log the recorded changes, unless the node is still catching up."""
        age_ms = self._age_ms() if self._untold else None
        if (age_ms is None or age_ms > LEVEL_MS) and len(self._untold) < UNTOLD_MAX:
            return
        while self._untold:
            then_ms, user, action, code = self._untold.popleft()
            told = {"by": user, "change": _WORDS[action[0]], "on": Untruncated(map(_text, _harmless(action)))}
            told["result"] = "done" if code == APPLIED else "refused"
            if (ago_ms := self._machine.now_ms - then_ms) > LEVEL_MS:
                then = datetime.now(UTC) - timedelta(milliseconds=ago_ms)
                told["at_latest"] = then.isoformat(timespec="seconds")
            log.info("rights", extra=told)


def _harmless(action: Action) -> list[Any]:
    """Return the arguments of a change, without passwords."""
    kind, *arguments = action
    return arguments[: 1 if kind in WITH_VERIFIER else None]


def asked(waiter: Waiter, action: str, on: Iterable[Any], is_write: bool = True) -> Waiter:
    """Return a waiter that also logs the outcome. A forwarded request is logged by the node that forwarded it.

    is_write: the answer ends with the reply of the state machine.
    """
    address = getattr(waiter.sink, "peername", None)
    if address is None:
        return waiter
    told = {"user": waiter.user, "remote": address, "action": action}
    return Waiter(_AuditedSink(waiter.sink, told, _portions(map(_text, on)), is_write), waiter.number)


def administering(waiter: Waiter, request: tuple[Any, ...]) -> Waiter:
    """Audit a request that needs an administrator, unless it neither changes nor copies anything."""
    kind, _, *more = request
    if kind == protocol.TRANSFER:
        return asked(waiter, "transfer", more, is_write=False)
    if kind == protocol.BACKUP:
        return asked(waiter, "backup", (), is_write=False)
    if kind == protocol.UPGRADE and more == [0]:  # not a dry run
        return asked(waiter, "finish upgrade", (), is_write=False)
    if kind != protocol.CHANGE or len(more) != _CHANGE_ITEMS or more[-1]:  # a dry run
        return waiter
    wish, *whom = more[:-1]
    action = _WISHES.get(wish, "change members") if type(wish) is int else "change members"
    return asked(waiter, action, filter(None, whom), is_write=False)


def governing(waiter: Waiter, action: Action) -> Waiter:
    """Audit a change of users or roles."""
    return asked(waiter, _WORDS[action[0]], _harmless(action))


def writing(waiter: Waiter, command: bytes) -> Waiter:
    """Audit a client's write, even a malformed one."""
    try:
        fields = decode_command(command)
    except BadCommand:
        return asked(waiter, "write", ())
    return waiter if fields.op in _UNTOLD else asked(waiter, fields.name, _written(fields))


def _written(command: Command) -> Iterator[Any]:
    """Yield the keys and ranges that a command may write, or the lease or revision that it refers to."""
    for access, start, end in command.needs():
        if access == WRITE:
            yield start if end == start + b"\0" else b"[%b, %b)" % (start, end)
    if command.op in (GRANT, GRANT_WITH, REVOKE, COMPACT, RAISE_REVISION):
        yield as_tuple(command)[4]


def _text(part: Any) -> str:
    """Return a name, number or key as text. It is truncated only if it is too long to be valid."""
    if type(part) is bytes:
        text = part.decode(errors="backslashreplace")
        return text if len(part) <= KEYS_BYTES_MAX else cut(text)
    return cut(part) if type(part) is str else shown(part)


def _portions(texts: Iterable[str]) -> list[Untruncated]:
    """Split the texts into one list per log line, keeping their order."""
    portions, size = [Untruncated()], 0
    for text in texts:
        if portions[-1] and size + len(text) > LINE_CHARS_MAX:
            portions.append(Untruncated())
            size = 0
        portions[-1].append(text)
        size += len(text)
    return portions


class _AuditedSink:
    """Passes an answer on to the client, and logs its outcome. on: see `_portions`."""

    def __init__(self, sink: Sink, told: dict[str, Any], on: list[Untruncated], is_write: bool) -> None:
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
