"""The blocking scheduler."""

from __future__ import annotations

import signal
from contextlib import ExitStack, suppress
from functools import partial
from typing import Self

from paxoskv import client as aio
from paxoskv.client.calls.base import Text
from paxoskv.client.recipes.scheduler import may_handle_sigterm
from paxoskv.client.recipes.timetable import STOP_S, Timetable
from paxoskv.client.recipes.work import Call, Ending, Work, check_work, followed_by
from paxoskv.client.threads import in_thread
from paxoskv.sync.facade import Part, direct
from paxoskv.sync.jobs import KEPT, Kept, ending_of, stop_at_exit, wait_for_ending
from paxoskv.sync.recipes import Holding, PeriodicJob
from paxoskv.sync.store import Store, asyncio_store


class _WithThreads(aio.Scheduler):
    """Runs no code of the user on the loop, which renews the leases of all blocking clients."""

    def _call_of(self, job: aio.PeriodicJob, work: Work) -> Call:
        check_work(work, is_blocking=True)

        async def call() -> Ending:
            try:
                thread = in_thread(partial(ending_of, followed_by(work, self._after_run)))
            except RuntimeError as error:  # The process can start no further thread.
                return Ending(error)
            return await wait_for_ending(self._kv, thread)

        return call


class Scheduler(Part[aio.Scheduler]):
    """Runs each of its jobs once per period, on one of the replicas that have started it.

        jobs = Scheduler(kv)

        @jobs.job("nightly", cron="30 3 * * *")
        def report(): ...

        jobs.start()

    Each run gets a thread. `jobs["nightly"]` is the `PeriodicJob`, with `due`, `guard` and `lost`. An orderly exit of
    the process calls `stop`, and so does closing the client. A forked child runs no jobs until it calls `start`.

    after_run: called after each run, in the same thread. It can close database connections.
    stop_timeout_s: how long a stop waits for running work.
    """

    def __init__(self, kv: Store, *, after_run: Work | None = None, stop_timeout_s: float = STOP_S) -> None:
        super().__init__(_WithThreads(asyncio_store(kv), after_run=after_run, stop_timeout_s=stop_timeout_s), kv)
        self._faces: dict[aio.PeriodicJob, PeriodicJob] = {}

    job = direct(aio.Scheduler.job)

    def __getitem__(self, name: Text) -> PeriodicJob:
        job = self._aio[name]
        face = PeriodicJob.__new__(PeriodicJob)
        Holding.__init__(face, job, self._whole)
        return self._faces.setdefault(job, face)

    def start(self) -> None:
        """Keep the schedules in the background. This does nothing if it has started."""
        loop = self._running()
        for name in self._aio._jobs:
            self[name]._running()  # In a forked child, this forgets what the parent holds.
        if self._aio._timetable in KEPT and not self._is_kept():
            self._aio._task = None
        loop.call(self._start(Kept(loop, self._aio._stop_timeout_s, self._client_link())))

    def stop(self, timeout_s: float | None = None) -> bool:
        """Begin no further run, and wait until running work has ended and is recorded. Return whether it has.

        timeout_s: by default `stop_timeout_s`. Work that still runs then is treated as at its time limit.
        """
        return not self._is_kept() or self._running().call(self._aio.stop(timeout_s))

    def run_forever(self) -> None:
        """Keep the schedules in the foreground until SIGTERM, Ctrl-C, `stop` or the client's end, and stop."""
        with self, ExitStack() as handlers, suppress(KeyboardInterrupt):
            if may_handle_sigterm():
                handlers.callback(signal.signal, signal.SIGTERM, signal.SIG_DFL)
                signal.signal(signal.SIGTERM, signal.default_int_handler)
            self._running().call(self._aio._timetable.stopping.wait())

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        if not self._aio._timetable.is_cut_off:
            self.stop()

    async def _start(self, kept: Kept) -> None:
        await self._aio.start()
        timetable = self._aio._timetable
        assert self._aio._task is not None, "it has started"
        stop_at_exit(timetable, kept)
        self._aio._task.add_done_callback(partial(self._on_ended, timetable))

    def _on_ended(self, timetable: Timetable, _: object) -> None:
        """Forget a timetable. Until then this callback keeps the client, whose collection would end the jobs."""
        KEPT.pop(timetable, None)

    def _is_kept(self) -> bool:
        kept = KEPT.get(self._aio._timetable)
        return kept is not None and not kept.loop.is_inherited
