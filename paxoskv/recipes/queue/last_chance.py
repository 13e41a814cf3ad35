"""Runs a suspect alone if its next expiry would park it, so that no other item can get it parked (P92).

An item is no suspect until it has killed two workers, so until then it runs beside suspects that may be innocent.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress

from paxoskv.recipes.queue.run import ItemRun


class LastChance:
    """Keeps a worker's other places empty. places: the runs that take up one. on_free: the worker may claim again.

    limit_s: the longest wait for the other runs, and then for that of the suspect. Either may hang, which must not stop
    the worker.
    run: the one for which the worker claims nothing now.
    """

    def __init__(self, places: set[ItemRun], limit_s: float | None, on_free: Callable[[], None]) -> None:
        self.run: ItemRun | None = None
        self._places = places
        self._limit_s = limit_s
        self._on_free = on_free
        self._has_changed = asyncio.Event()

    def admit(self, runs: Sequence[ItemRun]) -> None:
        """Look at the runs of new claims before they begin. Beside a last chance, they return their items instead."""
        self.run = next((run for run in runs if run.is_last_chance), self.run)
        for run in runs:
            if self.run not in (None, run):
                run.withhold()

    def on_change(self) -> None:
        """Hear that a place may have become empty."""
        self._has_changed.set()

    async def serve(self, run: ItemRun, stopping: asyncio.Event) -> BaseException | None:
        """Do what `run.serve` does, once the other runs have ended."""
        timer = None
        try:
            if len(self._places) > 1:
                await run.excuse(True)  # One of the others may kill the worker meanwhile.
                await self._until_alone()
                if stopping.is_set() or not await run.excuse(False):
                    run.withhold()
            if self._limit_s is not None:
                timer = asyncio.get_running_loop().call_later(self._limit_s, self._free, run)
            return await run.serve()
        finally:
            if timer is not None:
                timer.cancel()
            self._free(run)

    async def _until_alone(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(self._limit_s):
                while len(self._places) > 1:
                    self._has_changed.clear()
                    await self._has_changed.wait()

    def _free(self, run: ItemRun) -> None:
        if self.run is run:
            self.run = None
            self._on_free()
