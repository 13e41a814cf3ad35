"""A job that runs once per period on any one host."""

from __future__ import annotations

from paxoskv.client.calls.base import Text
from paxoskv.client.recipes.line import directory, put_eventually, unless_lost
from paxoskv.client.recipes.locks import Holding
from paxoskv.client.recipes.periods import period_now, to_period_s
from paxoskv.client.recipes.terms import Work, check_work
from paxoskv.client.store import Store
from paxoskv.errors import LeaseLost


class PeriodicJob(Holding):
    """Runs a job once per period, however many hosts try to.

        await PeriodicJob(kv, "nightly", 24 * 3600).run(report)

    period_s: periods follow the UTC clock, so a day starts at midnight. Host clocks should differ by less than one
    period. ttl_s, value, timeout_s: as for a `Lock`, which is held while the job runs.
    """

    def __init__(
        self,
        kv: Store,
        name: Text,
        period_s: float,
        *,
        ttl_s: float = 10.0,
        value: Text = b"",
        timeout_s: float | None = None,
    ) -> None:
        super().__init__(kv, directory(name, "job"), ttl_s, timeout_s, value)
        self._period_s = to_period_s(period_s)
        self._done = self._directory[:-1] + f".done/{float(period_s)}".encode()

    async def run(self, work: Work) -> bool:
        """Run `work` unless it has run in this period. Return whether this call ran it.

        If another host is running it, wait, and take over if that host fails. work: an `async def` function, cancelled
        if the lock is lost. Its errors propagate, and the job then still counts as not done.
        Raises: LeaseLost after a long pause or disconnection, when another host may repeat the work; TimeoutError.
        """
        check_work(work)
        period, was_done = self.period, False
        if await self.is_done(period):
            return False
        try:
            async with self:
                if await self.is_done(period):
                    return False
                await unless_lost(self._held().lease, work())
                await self.finish(period)
                was_done = True
        except LeaseLost:  # a loss after the work has finished does not matter
            if not was_done:
                raise
        return True

    @property
    def period(self) -> int:
        """The number of the current period."""
        return period_now(self._period_s).number

    async def is_done(self, period: int) -> bool:
        """Whether the job has run in this period or a later one, possibly on a host whose clock is ahead."""
        done = (await self._kv.get(self._done)).value
        return done is not None and period <= int(done) <= max(period, self.period) + 1

    async def finish(self, period: int) -> None:
        """Record that the job has run in a period, as `run` does. Use this when holding the job in a block.

        This waits through any outage, and for room in a full store. Raises: GuardFailed if the job was lost.
        """
        await put_eventually(self._kv.guarded(self.guard), self._done, str(period))
