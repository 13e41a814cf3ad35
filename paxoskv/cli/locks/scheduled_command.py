"""Runs the command of `lock --cron` or `lock --once-per` as the work of a job."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping

from paxoskv.aio import PeriodicJob
from paxoskv.cli.common.async_runner import take_signals_for_interrupt
from paxoskv.cli.common.failures import DONE, NOT_MET, Failure
from paxoskv.cli.locks.locked_subprocess import timed_out
from paxoskv.client import internals_for_recipes
from paxoskv.errors import LeaseLost, Unavailable
from paxoskv.recipes.base.endings import Ending
from paxoskv.recipes.base.running import RUN_LOGGER
from paxoskv.recipes.jobs.periodic_job import Held

Child = Callable[[Mapping[str, str], Callable[[], None]], Awaitable[int]]


class CommandJob:
    """held: holds the job during a block. child: runs the command with more variables, and reports a stop signal."""

    def __init__(self, job: PeriodicJob, held: Held, child: Child) -> None:
        self._job = job
        self._held = held
        self._child = child
        self._main = asyncio.current_task()
        self._timetable = job._timetable_of(self._call, held)
        self._code = DONE

    async def run(self) -> int:
        """Run the command unless this period is done, and return its exit code. Raises: LeaseLost, Failure."""
        logging.getLogger(RUN_LOGGER).addHandler(logging.NullHandler())  # The error says why it was stopped.
        outcome = await self._job._run_once(self._call, self._held)
        if outcome is None or outcome.error is None or isinstance(outcome.error, SystemExit):
            return self._code
        if isinstance(outcome.error, TimeoutError):
            raise timed_out(str(outcome.error))
        raise outcome.error

    async def run_forever(self) -> int:
        """Run the command in each period, until a signal arrives. If that ends a run, return its exit code."""
        await self._timetable.run()
        if why := internals_for_recipes.why_closed(self._job._kv):
            raise Unavailable(why)
        return self._code

    async def _call(self) -> Ending:
        self._code = NOT_MET
        variables = {"PAXOSKV_JOB_DUE": self._job.due.isoformat()}
        child = asyncio.ensure_future(self._child(variables, self._timetable.begin_stop))
        child.add_done_callback(lambda _: take_signals_for_interrupt(self._main))
        while not child.done():
            try:
                await asyncio.wait([child])
            except asyncio.CancelledError:
                if not self._job.is_lost:  # Otherwise the child ends the command, and still forwards signals.
                    child.cancel()
        try:
            self._code = child.result()
        except (Failure, LeaseLost, OSError, asyncio.CancelledError) as error:
            return Ending(error.with_traceback(None), was_cut_short=child.cancelled())
        task = asyncio.current_task()
        was_ended = task is not None and task.cancelling() > 0
        return Ending(None if was_ended else SystemExit(self._code), was_cut_short=was_ended)
