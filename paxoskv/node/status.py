"""What a node tells about itself: its status, and what is wrong with it, in words for its operator."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from paxoskv.node.engine import Engine
from paxoskv.node.scrubber import Scrubber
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
    """Judges the disk and the records on it. A node that is not healthy may still vote and serve what it knows.

    state_error: tells what is wrong with the applied state, or with keeping it.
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
        """Log when something goes wrong, and when it is right again, until cancelled."""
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
        """Return the fields of a status that speak of it.

        quarantined: never while a node runs; `cluster status` fills it in for one that its peers will not have back.
        repairing: chosen values are missing here, so that the state stands still until peers have told them.
        faulty_slots: the first slots whose record is damaged. repaired_rows: those written anew since the start.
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
