"""Leadership transfer to a chosen node, without an election timeout and without a pre-vote (P37).

The leader proposes nothing new, waits a moment for the slots in flight, and announces the successor to all nodes. The
successor campaigns at once. Its Prepare ends the old leadership like that of any other candidate. It finds the slots
that were still in flight in phase 1, as after a crash. If it does not take over, the leader continues under its ballot.

Two leaders never answer reads at the same time. With the announcement the leader gives up its lease. It begins no round
while it repeats that, so it gets no new lease meanwhile. The announcement ends the holds for earlier rounds only,
however late it arrives (P24, P31).
"""

from __future__ import annotations

from paxoskv.paxos.ballot import NodeId
from paxoskv.paxos.timing import Timing

_NEVER_S = float("-inf")


class Transfer:
    """The leader's side of one attempt. successor: the node that is to lead. slot_s: how long a slot takes."""

    def __init__(self, successor: NodeId, timing: Timing, slot_s: float, now: float) -> None:
        self.successor = successor
        self._timing = timing
        self._slot_s = min(slot_s, timing.repeat_s)
        self._began_s = now
        self._told_s = _NEVER_S

    def is_silent(self, now: float) -> bool:
        """Whether the successor is being announced in place of heartbeats. That ends before anybody misses them.

        If the successor still syncs its promise then, its answer to the next heartbeat ends this leadership.
        """
        return self._told_s > _NEVER_S and now - self._began_s <= self._timing.repeat_s

    def is_overdue(self, now: float) -> bool:
        """Whether the successor has had enough time to show that it campaigns. Clients wait meanwhile."""
        return now - self._began_s > self._timing.repeat_s + 2 * self._slot_s

    def is_time_to_tell(self, is_idle: bool, now: float) -> bool:
        """Whether to announce the successor now, perhaps again.

        is_idle: nothing is in flight, which is awaited briefly.
        """
        if self._told_s > _NEVER_S:
            return self.is_silent(now) and now - self._told_s >= self._timing.heartbeat_s
        return is_idle or now - self._began_s >= self._timing.heartbeat_s

    def on_told(self, now: float) -> None:
        """The announcement has been sent."""
        self._told_s = now
