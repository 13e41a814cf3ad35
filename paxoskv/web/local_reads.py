"""Reads this node's applied state for the web page, checking permissions at the time of the reply.

These are stale reads, like `paxoskv get --consistency stale`, because operators need them most when quorum is lost.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any, NamedTuple

from paxoskv.internal.time_budget import Steps
from paxoskv.node.api import NodeApi
from paxoskv.node.reads.ls_and_history import Listing, Readable
from paxoskv.node.reads.view import View
from paxoskv.node.request_types import Caller
from paxoskv.web.cluster_overview import NodeView

SEARCH_S = 1.0
"""After this time, a search returns what it has found so far."""
MEASURING_S = 4.0
"""The same for the sizes of a folder. A second later, the page would refuse the read."""


class State(NamedTuple):
    """The context of a read. The node's state may change between steps. now_s: when the read began."""

    node: NodeApi
    listing: Listing
    now_s: float

    @property
    def view(self) -> View:
        """The state as the visitor may read it."""
        return self.listing.view

    @property
    def readable(self) -> Readable:
        """The keys that the visitor may read."""
        return self.listing.readable

    @property
    def is_late(self) -> bool:
        """Whether it is time to answer with what was found so far."""
        return time.time() - self.now_s > SEARCH_S

    @property
    def is_out_of_time(self) -> bool:
        """The same for a read that cannot be continued."""
        return time.time() - self.now_s > MEASURING_S

    def time_s(self, revision: int) -> float | None:
        """Return the time of a revision, or None if this node does not know it."""
        return self.view.time_s(revision, self.now_s)


Work = Callable[[State], Steps[dict[str, Any]]]


class ReadRequest(NamedTuple):
    """A read of the keys start <= key < end.

    is_for_admins: only administrators may run it if permissions are enforced.
    """

    start: bytes
    end: bytes
    work: Work
    is_for_admins: bool = False


async def read(view: NodeView, caller: Caller, asked: ReadRequest, mark: str | None = None) -> dict[str, Any]:
    """Run a read, and return its result with a description of the node's state.

    mark: from the previous response to the same request. The work is skipped if nothing has changed since. Results that
    contain the remaining time of leases set the mark to None, because leases are renewed and end without a revision.
    Raises: Refusal if the caller may not read any of the keys.
    """
    node = view.node
    while True:
        state = State(node, node.reader.listing(caller, asked.start, asked.end), time.time())
        if asked.is_for_admins:
            state.view.check_admin()
        revisions = f"{node.state.compacted_revision}.{node.state.revision}"
        rights = node.state.rights
        about = _about(state, f"{rights.changes}.{rights.epoch_of(caller.user_in(rights))}-{revisions}")
        if about["mark"] == mark:
            return {"is_same": True, **about}
        if (found := await node.reader.browse(asked.work(state))) is not None:
            return {**about, **found}


def _about(state: State, mark: str) -> dict[str, Any]:
    node = state.node
    return {
        "revision": node.state.revision,
        "mark": mark,
        "oldest": node.state.compacted_revision,
        "age_ms": node.freshness.age_ms(),
        "leader": node.leadership.leader or 0,
        "now_s": round(state.now_s, 3),
        "times_since_s": node.timekeeper.times.since_s,
    }
