"""Whether a node is healthy: the problems of its disk, its journal, its state and its clock."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Any

from paxoskv.node.state.checkpointer import Checkpointer
from paxoskv.node.state.divergence import Divergence
from paxoskv.node.state.scrubber import Scrubber
from paxoskv.node.state.state_transfer import StateTransfer
from paxoskv.paxos.replica import Replica
from paxoskv.paxos.settings import Role
from paxoskv.storage.writer import JournalWriter

WATCH_S = 1.0

SLOW_SYNC_S = 0.2
"""A disk that needs this long for every sync is named in the log and in the status. The node stays healthy."""

HUNG_S = 8.0
"""A disk or a leader that has work and finishes none of it for this long is hung, and not merely slow."""

SLOTS_SHOWN = 64
"""Damaged slots named in the log and in the status."""

log = logging.getLogger(__name__)


class _Standstill:
    """Measures how long work has waited without progress. It counts checks, so a pause of the process adds nothing.

    position: returns a number that grows with each step of the work, or None while no work waits.
    """

    def __init__(self, position: Callable[[], int | None]) -> None:
        self._position = position
        self._seen: int | None = None
        self.seconds = 0.0

    def check(self) -> None:
        """Call this every WATCH_S."""
        position = self._position()
        self.seconds = self.seconds + WATCH_S if position is not None and position == self._seen else 0.0
        self._seen = position

    @property
    def is_hung(self) -> bool:
        """Whether the work has stood still for HUNG_S, and still does."""
        return self.seconds >= HUNG_S and self._position() == self._seen


class Health:
    """Collects the problems that the parts of a node know of. An unhealthy node may still vote and serve reads."""

    def __init__(
        self,
        replica: Replica,
        writer: JournalWriter,
        scrubber: Scrubber,
        checkpointer: Checkpointer,
        divergence: Divergence,
        transfer: StateTransfer,
        sync_s: Callable[[], float],
        clock_problem: Callable[[], str | None],
    ) -> None:
        self._clock_problem = clock_problem
        self._sync_s = sync_s
        self._checkpointer = checkpointer
        self._divergence = divergence
        self._transfer = transfer
        self._replica = replica
        self._writer = writer
        self._scrubber = scrubber
        self._syncs = _Standstill(lambda: writer.times.count if writer.backlog_records else None)
        self._proposals = _Standstill(lambda: replica.log.commit_slot if _awaits_votes(replica) else None)

    def error(self) -> str | None:
        """Return what is wrong, None if nothing is."""
        return self._divergence.error() or self._checkpointer.problem or self._obstacle() or self._damage()

    @property
    def is_reliable(self) -> bool:
        """Whether the other members can count on this node when one of them fails."""
        return self.error() is None and not self._syncs.is_hung

    def slow_sync_ms(self) -> int | None:
        """Return how long a sync takes, None unless the disk is slow."""
        return round(1000 * sync_s) if (sync_s := self._sync_s()) > SLOW_SYNC_S else None

    async def watch(self) -> None:
        """Log when the node becomes unhealthy or slow, and when it recovers, until cancelled."""
        logged: str | None = None
        was_slow = False
        while True:
            self._syncs.check()
            self._proposals.check()
            sync_ms = self.slow_sync_ms()
            if sync_ms and not was_slow:
                log.warning("the disk is slow, and writes may wait for it", extra={"sync_ms": sync_ms})
            was_slow = bool(sync_ms)
            error = self.error()
            if error is not None and logged is None:
                log.error("not healthy", extra={"reason": error})
            elif error is None and logged is not None:
                log.info("healthy again", extra={"repaired_rows": self._replica.log.repaired})
            logged = error
            await asyncio.sleep(WATCH_S)

    def gauges(self) -> dict[str, Callable[[], Any]]:
        """Return the status fields about health.

        can_write: the node is healthy, or its problem does not keep it from taking part in writes.
        quarantined: always false in a running node. `cluster status` sets it for a node that its peers refuse.
        repairing: chosen values are missing here, so the state cannot advance until peers have sent them.
        faulty_slots: the first slots whose record is damaged. repaired_rows: the rows rewritten since the start.
        """
        replica = self._replica
        return {
            "healthy": lambda: self.error() is None,
            "error": self.error,
            "can_write": lambda: not (self._divergence.error() or self._obstacle() or replica.log.is_repairing),
            "slow_sync_ms": self.slow_sync_ms,
            "quarantined": lambda: False,
            "repairing": lambda: replica.log.is_repairing,
            "faulty_slots": lambda: replica.damaged_slots[:SLOTS_SHOWN],
            "repaired_rows": lambda: replica.log.repaired + self._scrubber.repaired,
            **self._scrubber.gauges(),
        }

    def _obstacle(self) -> str | None:
        """Return why this node stores no votes, or why it leads and no value is chosen.

        A leader needs no vote of its own while a quorum of followers votes. It then stays healthy although its disk
        hangs.
        """
        if problem := self._writer.stalled or self._writer.held_back or self._transfer.problem or self._clock_problem():
            return problem
        if self._syncs.is_hung and (self._replica.role is not Role.LEADER or self._proposals.is_hung):
            return f"the disk hangs: no sync has ended for {self._syncs.seconds:.0f} s"
        if self._proposals.is_hung:
            return f"no write has completed for {self._proposals.seconds:.0f} s, because too few members vote"
        return None

    def _damage(self) -> str | None:
        log, damaged = self._replica.log, self._replica.damaged_slots
        if log.is_repairing:
            return (
                f"repairing: the chosen value in slot {log.commit_slot + 1} is lost here or is being read back, "
                f"damaged records: {len(damaged)}; waiting for a peer that knows it"
            )
        if damaged:
            by_whom = "they are being rewritten"
            if log.faulty and self._replica.leader is None:
                by_whom = "the next leader will rewrite them; its election needs enough nodes with intact records"
            return f"damaged records: {len(damaged)}, from slot {damaged[0]} on; {by_whom}"
        return None


def _awaits_votes(replica: Replica) -> bool:
    """Return whether a replica leads, and has an open slot or no room for one."""
    return replica.role is Role.LEADER and (
        replica.next_slot > replica.log.commit_slot + 1 or not replica.can_propose()
    )
