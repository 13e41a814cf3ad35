"""Runs the work of one attempt at a job, and keeps the job's lease until that work has ended."""

import asyncio
from contextlib import suppress

from paxoskv.client import internals_for_recipes
from paxoskv.client.renewal.kept_lease import RENEWALS_PER_TTL
from paxoskv.client.store import Store
from paxoskv.errors import LeaseLost, LeaseNotFound, PaxoskvError
from paxoskv.recipes.base.retry import RETRY_S
from paxoskv.recipes.base.running import RunningWork
from paxoskv.recipes.base.wait_queue import QueuePosition


class RunningAttempt(RunningWork):
    """Work that runs while a job is held. has_used_guard: the store may have refused its writes."""

    def __init__(self, kv: Store, place: QueuePosition, what: str) -> None:
        super().__init__(kv, what, place.lease, self._loss_of_job)
        self.has_used_guard = False
        self._place = place
        place.log_loss(False)  # `tell` logs it.
        self._keeping = asyncio.create_task(self._keep_lease())

    def tell(self, reason: Exception) -> bool:
        """Tell the work to stop. A loss may follow another reason, and then gets its own warning."""
        if is_new := super().tell(reason):
            self._place.log_loss(not self._lease.is_lost)
        return is_new

    def close(self) -> None:
        """End the supervision, after the outcome has been recorded."""
        self.notice.set()
        self._keeping.cancel()

    async def _keep_lease(self) -> None:
        """Renew a lease that is in doubt while the store has it, so that no second run begins beside this one."""
        lease = self._lease
        await lease.lost.wait()
        self.tell(self._loss())
        while not internals_for_recipes.why_closed(self._kv):
            pause_s = RETRY_S
            with suppress(PaxoskvError):  # The outage goes on.
                try:
                    await self._kv.keep_alive(lease.id)
                except LeaseNotFound:
                    return
                pause_s = lease.ttl_s / RENEWALS_PER_TTL
            await asyncio.sleep(pause_s)

    def _loss_of_job(self) -> LeaseLost:
        return LeaseLost(f"{self._what} was lost: {internals_for_recipes.why_closed(self._kv) or self._place.why_lost}")
