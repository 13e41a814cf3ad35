"""The status and the health of a node, as reported to its operator."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from paxoskv.node.replication.engine import Engine
from paxoskv.node.state.scrubber import Scrubber
from paxoskv.paxos.replica import Replica
from paxoskv.storage.writer import JournalWriter
from paxoskv.version import __version__, commit

WATCH_S = 1.0

SLOTS_SHOWN = 64
"""Damaged slots named in the log and in the status."""

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Status:
    """Makes the answer to STATUS. gauges: more fields, each a function called when asked."""

    cluster: str
    endpoint: str
    engine: Engine
    gauges: dict[str, Callable[[], Any]]
    started_s: float

    def report(self) -> dict[str, Any]:
        """Return the fields of this node; `leader` is 0 while none is known."""
        replica, machine = self.engine.replica, self.engine.machine
        return {
            "cluster": self.cluster,
            "node": replica.node,
            "version": __version__,
            "commit": commit(),
            "endpoint": self.endpoint,
            "role": replica.role.value,
            "leader": replica.leader or 0,
            "ballot": list(replica.ballot),
            "promised": list(replica.promised),
            "commit_slot": replica.log.commit_slot,
            "applied_slot": machine.applied_slot,
            "checkpoint_slot": 0,
            "compacted_slot": replica.log.compacted_slot,
            "revision": machine.revision,
            "digest": machine.digest(),
            "uptime_s": round(time.monotonic() - self.started_s, 3),
            "time_s": round(time.time(), 3),
            **{name: gauge() for name, gauge in self.gauges.items()},
        }


class Health:
    """Reports problems of the disk, the journal and the state. An unhealthy node may still vote and serve reads.

    state_error: returns the problem with the applied state or with saving it, if there is one.
    """

    def __init__(
        self, replica: Replica, writer: JournalWriter, scrubber: Scrubber, state_error: Callable[[], str | None]
    ) -> None:
        self._state_error = state_error
        self._replica = replica
        self._writer = writer
        self._scrubber = scrubber

    def error(self) -> str | None:
        """Return what is wrong, None if nothing is."""
        return self._state_error() or self._writer.stalled or self._writer.held_back or self._damage()

    async def watch(self) -> None:
        """Log when the node becomes unhealthy and when it recovers, until cancelled."""
        told: str | None = None
        while True:
            error = self.error()
            if error is not None and told is None:
                log.error("not healthy", extra={"reason": error})
            elif error is None and told is not None:
                log.info("healthy again", extra={"repaired_rows": self._replica.log.mended})
            told = error
            await asyncio.sleep(WATCH_S)

    def gauges(self) -> dict[str, Callable[[], Any]]:
        """Return the status fields about health.

        quarantined: always false in a running node. `cluster status` sets it for a node that its peers refuse.
        repairing: chosen values are missing here, so the state cannot advance until peers have sent them.
        faulty_slots: the first slots whose record is damaged. repaired_rows: the rows rewritten since the start.
        """
        replica = self._replica
        return {
            "healthy": lambda: self.error() is None,
            "error": self.error,
            "quarantined": lambda: False,
            "repairing": lambda: replica.log.is_repairing,
            "faulty_slots": lambda: replica.damaged_slots[:SLOTS_SHOWN],
            "repaired_rows": lambda: replica.log.mended + self._scrubber.mended,
            **self._scrubber.gauges(),
        }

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
