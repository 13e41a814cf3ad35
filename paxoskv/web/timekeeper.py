"""Records when the revisions of a node came. It runs from the start, long before anybody opens the page."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

from paxoskv.node.server import Node
from paxoskv.web.times import Watch

LEVEL_MS = 1000

log = logging.getLogger(__name__)


class Timekeeper:
    """Runs a `Watch` on a node until it is closed."""

    def __init__(self, node: Node, directory: Path) -> None:
        self._node = node
        self.watch = Watch(directory, self._look)
        self._watching = asyncio.create_task(self.watch.run(), name="times of revisions")
        self._watching.add_done_callback(_tell)

    async def close(self) -> None:
        """Stop, and save the times."""
        self._watching.cancel()
        await asyncio.gather(self._watching, return_exceptions=True)

    def _look(self) -> tuple[int, float] | None:
        """Return revision and age of the log, None while this node may lack some of it."""
        machine, freshness = self._node.parts.engine.machine, self._node.service.freshness
        age_ms = freshness.age_ms()
        if age_ms is None or age_ms > LEVEL_MS:
            return None
        return machine.revision, (machine.now_ms + freshness.since_applied_ms()) / 1000


def _tell(task: asyncio.Task[None]) -> None:
    """A node goes on without the times of its revisions, but not in silence (P38)."""
    if not task.cancelled() and task.exception() is not None:
        log.error("times of changes are lost: please report this", exc_info=task.exception())
