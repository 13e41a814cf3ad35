"""Keeps all jobs of a process."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import Context
from datetime import tzinfo
from typing import Self

from paxoskv.client import internals_for_recipes
from paxoskv.client.arguments import Text, to_key, to_limit_s
from paxoskv.client.lease_arguments import to_ttl_ms
from paxoskv.client.store import Store
from paxoskv.client_process import hooks
from paxoskv.errors import BadRequest
from paxoskv.internal.untrusted_input import shown
from paxoskv.recipes.base.stoppable import STOP_S, is_cancelled
from paxoskv.recipes.base.wait_queue import to_store
from paxoskv.recipes.base.work import Call, Work, check_after_run, check_work
from paxoskv.recipes.jobs.periodic_job import PeriodicJob
from paxoskv.recipes.jobs.timetable import Timed, Timetable


class Scheduler:
    """Runs each of its jobs once per period, on one of the replicas that have started it.

        jobs = Scheduler(kv)

        @jobs.job("nightly", cron="30 3 * * *")
        async def report(): ...

        async with jobs: ...

    A plain function gets a thread for each run. `jobs["nightly"]` is the `PeriodicJob`, with `due`, `guard` and `lost`.
    Closing the client calls `stop`. An event loop that ends without either cancels running work.

    after_run: a plain function that is called after each run, in the same thread. Django's database connections
    are closed without it.
    stop_timeout_s: how long a stop waits for running work.
    """

    def __init__(self, kv: Store, *, after_run: Work | None = None, stop_timeout_s: float = STOP_S) -> None:
        check_after_run(after_run)
        to_limit_s(stop_timeout_s)
        self._kv = to_store(kv)
        self._after_run = after_run
        self._stop_timeout_s = stop_timeout_s
        self._jobs: dict[bytes, PeriodicJob] = {}
        self._timed: list[Timed] = []
        self._timetable = Timetable(self._kv, [])
        self._task: asyncio.Task[None] | None = None

    def __getitem__(self, name: Text) -> PeriodicJob:
        return self._jobs[to_key(name)]

    def job[WorkT: Work](
        self,
        name: Text,
        period_s: float | None = None,
        *,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
        ttl_s: float = 10.0,
        max_attempts: int | None = 3,
        retry_delay_s: float = 1.0,
        time_limit_s: float | None = None,
        real_thread: bool = False,
    ) -> Callable[[WorkT], WorkT]:
        """Return a decorator that adds a function as a job, and leaves it unchanged. See `paxoskv.PeriodicJob`.

        real_thread: under gevent and eventlet, a blocking scheduler gives each run a real thread instead of a greenlet.
        """
        if callable(name):
            raise TypeError("a job needs a name and a schedule, as in @jobs.job('nightly', cron='30 3 * * *')")
        to_ttl_ms(ttl_s)  # Otherwise only the first run would find a mistake.
        job = PeriodicJob(
            self._kv,
            name,
            period_s,
            cron=cron,
            timezone=timezone,
            ttl_s=ttl_s,
            max_attempts=max_attempts,
            retry_delay_s=retry_delay_s,
            time_limit_s=time_limit_s,
        )

        def add(work: WorkT) -> WorkT:
            if self._is_started():
                raise RuntimeError(f"the scheduler has started: add the job {shown(name)} before `start`")
            if to_key(name) in self._jobs:
                raise BadRequest(f"the scheduler already has a job {shown(name)}: give each job its own name")
            self._timed.append(job._timed(self._call_of(job, work, real_thread=real_thread)))
            self._jobs[to_key(name)] = job
            return work

        return add

    async def start(self) -> None:
        """Keep the schedules in the background. This waits for no node, and does nothing if it has started."""
        internals_for_recipes.check_loop(self._kv)
        if not self._is_started():
            self._timetable = Timetable(self._kv, self._timed)
            # The jobs must not inherit the locks or the request of the code that happens to start them.
            self._task = asyncio.create_task(_keep(self._timetable), name="paxoskv scheduler", context=Context())
            internals_for_recipes.stop_before_closing(self._kv, self._task, self.__aexit__)

    async def stop(self, timeout_s: float | None = None) -> bool:
        """Begin no further run, and wait until running work has ended and is recorded. Return whether it has.

        timeout_s: by default `stop_timeout_s`. Work that still runs then is treated as at its time limit.
        """
        limit_s = to_limit_s(timeout_s)
        return await self._timetable.stop(self._stop_timeout_s if limit_s is None else limit_s)

    async def run_forever(self) -> None:
        """Keep the schedules in the foreground until SIGTERM, a cancellation, `stop` or the client's end, and stop."""
        loop = asyncio.get_running_loop()
        async with self:
            with hooks.on_sigterm(lambda: loop.call_soon_threadsafe(self._timetable.begin_stop)):
                await self._timetable.stopping.wait()

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        if not self._timetable.is_cut_off:
            await self.stop()

    def _is_started(self) -> bool:
        return self._task is not None and not self._timetable.stopping.is_set()

    def _call_of(self, job: PeriodicJob, work: Work, *, real_thread: bool) -> Call:
        check_work(work)
        # Only the end of the event loop cancels a scheduler's timetable, and a hung thread must not prevent that end.
        return job._call_of(work, in_thread=True, is_abandoned=is_cancelled, after_run=self._after_run)


async def _keep(timetable: Timetable) -> None:
    """Run a timetable. An interrupt that has hit a coroutine ends the event loop, as in any other task."""
    if (interrupt := await timetable.run()) is not None:
        raise interrupt
