"""Lets the first leader of a restored cluster raise the revision to its clock (P87).

Until a node has applied that command, it refuses writes, linearizable reads and new watches. It is not enough to
propose the command ahead of the writes: after a change of leader, its slot may hold a no-op while a later slot keeps
its write. So every leader that still finds the raise pending proposes it, and only the first one in the log counts.

A watch waits because the raise forgets the history. The raise has to, or a watch that comes from an earlier cluster
would resume at a revision that this cluster has skipped, and would never learn that the keys have gone back.
"""

import time

from paxoskv.kv.commands import finish_restore
from paxoskv.kv.validation import admit_own
from paxoskv.node.keys.proposals import Proposals
from paxoskv.node.replication.engine import Engine
from paxoskv.node.request_types import Callback, Waiter


class RestoreRaise:
    """Proposes the raise, and does so again whenever an attempt has ended and the raise is still pending."""

    def __init__(self, engine: Engine, proposals: Proposals) -> None:
        self._engine = engine
        self._proposals = proposals
        self._is_under_way = False

    def on_timer(self) -> None:
        """Propose the raise if it is this node's turn. A clock that is behind may have been corrected by now."""
        pending = self._engine.machine.pending_raise
        if pending is None or self._is_under_way or not self._engine.leads:
            return
        if pending.accepts(time_us := _wall_clock_us()):
            self._is_under_way = True
            self._proposals.submit(admit_own(finish_restore(time_us)), Waiter(Callback(self._on_answer)))

    def _on_answer(self, *_: object) -> None:
        self._is_under_way = False


def clock_problem(engine: Engine) -> str | None:
    """Return why this node's clock keeps a restored cluster from taking writes, or None if it does not."""
    pending = engine.machine.pending_raise
    if pending is None or not engine.leads or pending.accepts(time_us := _wall_clock_us()):
        return None
    behind_s = (pending.floor_us - time_us) / 1_000_000
    return (
        f"the restored cluster takes no write, because the clock of its leader is {behind_s:,.0f} s behind the backup,"
        " so fencing tokens could repeat. Correct the clock. If it is right, restore again with a --revision above"
        f" {pending.floor_us}, and above every revision of the earlier clusters"
    )


def _wall_clock_us() -> int:
    return time.time_ns() // 1000
