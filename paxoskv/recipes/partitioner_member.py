"""One member of a partitioner: its key, its name and its time limit."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from urllib.parse import quote

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.store import Store
from paxoskv.client_process.caller_identity import acting_holder
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import LeaseLost, LeaseNotFound
from paxoskv.recipes.base.retry import unless_lost
from paxoskv.recipes.base.wait_queue import QueuePosition, next_change

log = Log(__name__)


class Member(QueuePosition):
    """A member's key. That of a named member is `=NAME`, so only one process can have it.

    A second process with that name waits without a key, because every key counts as a member.
    sharing: lets one call at a time move parts or join again.
    """

    def __init__(
        self, kv: Store, directory: bytes, ttl_s: float, what: str, digest: bytes, name: bytes, max_hold_s: float | None
    ) -> None:
        super().__init__(kv, directory, ttl_s, what, acting_holder(), digest)
        self.sharing = asyncio.Lock()
        self._name = name
        self._named_key = directory + b"=" + quote(name, safe="").encode()
        self._max_hold_s = max_hold_s
        self._calls = 0
        self._taken_at = 0  # The last revision at which another process had the name.
        self._has_warned = False

    @property
    def is_lost(self) -> bool:
        """Whether others may have its parts. That includes the time in which it waits to join again."""
        lease = self.lease  # Any thread may ask, while the event loop replaces the lease.
        return not (self.may_exist and lease.is_entered) or lease.is_lost

    async def join(self) -> None:
        """Join for the first time. An outage fails the first attempt, but not the wait for a name."""
        with self.without_limit():
            if not await self._has_entered():
                await self.persist(partial(asyncio.sleep, 0), None)
            self.hold()

    async def enter(self) -> None:
        """Put the key, as soon as no other process has the name. Raises: LeaseLost, also after `leave`."""
        while not await self._has_entered():
            await unless_lost(self.lease, next_change(self._kv, self._named_key, self._taken_at))

    @contextmanager
    def without_limit(self) -> Iterator[None]:
        """Return a block in which the member waits for the cluster or for others, and so does not hang."""
        self.lift_limit()
        self._calls += 1
        try:
            yield
        finally:
            self._calls -= 1
            if self._max_hold_s is not None and not self._calls and self.may_exist and not self.lease.lost.is_set():
                self.limit(self._max_hold_s)

    async def _has_entered(self) -> bool:
        if self.has_left:
            raise LeaseLost(f"{self.what} was left")
        if not self._name:
            await super().enter()
            return True
        key, reading = self._named_key, ops.get(self._named_key)
        is_free = ops.lease(key, "=", 0)  # A key that a put has detached from its lease is no member.
        try:
            done = await self.transact(
                key, lambda lease: ops.txn([is_free], [ops.put(key, self._value, lease=lease)], [reading])
            )
        except LeaseNotFound:
            raise LeaseLost(f"{self.what}: lease {self.lease.id} expired before it was used") from None
        if not done.succeeded and (namesake := done.of(reading)) is not None:
            self._taken_at = done.revision
            self._warn_of_namesake(namesake.lease)
        self._has_warned &= not done.succeeded
        return done.succeeded

    def _warn_of_namesake(self, lease: int) -> None:
        """Warn once in each wait, unless the key is this member's own earlier one."""
        if not self._has_warned and not internals_for_recipes.is_revoking(self._kv, lease):
            self._has_warned = True
            message = "%s: another member has the name %.80r. This one waits until that member has left or expired"
            internals_for_recipes.warn(self._kv, log, message, self.what, self._name.decode(errors="backslashreplace"))
