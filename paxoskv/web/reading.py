"""Reads this node's applied state for the web page, checking permissions at the time of the reply.

These are stale reads, like `paxoskv get --consistency stale`, because operators need them most when quorum is lost.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any, NamedTuple

from paxoskv.kv.machine import Machine
from paxoskv.net import protocol
from paxoskv.node.answers import denial
from paxoskv.node.client_port.local_connection import Failed
from paxoskv.node.keys.browsing import Expiring, Readable
from paxoskv.web.node_view import NodeView
from paxoskv.web.slices import Steps
from paxoskv.web.visitor import Visitor

SEARCH_S = 1.0
"""After this time, a search returns what it has found so far."""


class State(NamedTuple):
    """The context of a read. The node's state may change between steps. now_s: when the read began."""

    view: NodeView
    visitor: Visitor
    readable: Readable
    now_s: float

    @property
    def machine(self) -> Machine:
        """The applied state."""
        return self.view.node.parts.engine.machine

    @property
    def is_late(self) -> bool:
        """Whether it is time to answer with what was found so far."""
        return time.time() - self.now_s > SEARCH_S

    def time_s(self, revision: int) -> float | None:
        """Return the time of a revision, or None if this node does not know it."""
        return self.view.times.of(revision, self.now_s)

    def left_ms(self, remaining_ms: int) -> int:
        """Return the time that a lease has left now. Log time has not advanced since the last slot."""
        return max(0, remaining_ms - self.view.node.service.freshness.since_applied_ms())


Work = Callable[[State], Steps[dict[str, Any]]]


class ReadRequest(NamedTuple):
    """A read of the keys start <= key < end.

    is_for_admins: only administrators may run it if permissions are enforced.
    """

    start: bytes
    end: bytes
    work: Work
    is_for_admins: bool = False


async def read(view: NodeView, visitor: Visitor, asked: ReadRequest, mark: str | None = None) -> dict[str, Any]:
    """Run a read, and return its result with a description of the node's state.

    mark: from the previous response to the same request. The work is skipped if nothing has changed since. Results that
    contain the remaining time of leases set the mark to None, because leases are renewed and end without a revision.
    Raises: Failed if the visitor may not read any of the keys.
    """
    while True:
        present = _mark(view, visitor)
        state = State(view, visitor, _readable(view, visitor, asked), time.time())
        about = _about(state, present)
        if present == mark:
            return {"is_same": True, **about}
        try:
            found = await view.slices.run(asked.work(state))
        except Expiring as error:
            raise Failed(protocol.OVERLOADED, str(error)) from None
        if present.startswith(f"{_rights(view, visitor)}-"):  # otherwise permissions changed during the read
            return {**about, **found}


def _mark(view: NodeView, visitor: Visitor) -> str:
    """Return a string that changes with the revision, and with the visitor's permissions."""
    return f"{_rights(view, visitor)}-{view.node.parts.engine.machine.revision}"


def _rights(view: NodeView, visitor: Visitor) -> str:
    return f"{view.node.service.rights.changes}.{view.node.service.rights.epoch_of(visitor.user)}"


def _readable(view: NodeView, visitor: Visitor, asked: ReadRequest) -> Readable:
    """Return what the visitor may read. Raises: Failed, if that is nothing."""
    distrusted = view.node.parts.engine.distrusted
    if distrusted is not None:
        raise Failed(protocol.UNAVAILABLE, distrusted)
    rights, user, (start, end, _, is_for_admins) = view.node.service.rights, visitor.present_user, asked
    readable = Readable.of(rights, user, start, end)
    if readable is None or (is_for_admins and rights.is_enforced and not rights.is_admin(user)):
        raise Failed(protocol.DENIED, denial(user))
    return readable


def _about(state: State, mark: str) -> dict[str, Any]:
    node, machine = state.view.node, state.machine
    return {
        "revision": machine.revision,
        "mark": mark,
        "oldest": machine.compacted_revision,
        "age_ms": node.service.freshness.age_ms(),
        "leader": node.parts.engine.replica.leader or 0,
        "now_s": round(state.now_s, 3),
        "times_since_s": state.view.times.since_s,
    }
