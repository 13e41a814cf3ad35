"""A fixed-window rate limiter that counts in the store.

Every hit writes the key `NAME/.rate/PERIOD/KEY`, so the key's version is the count. A retried write counts once. Each
client attaches the keys of a period to a lease, which expires after the period.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import NamedTuple
from weakref import WeakKeyDictionary

from paxoskv.client import ops
from paxoskv.client.arguments import to_bytes, to_int
from paxoskv.client.calls.base import Text
from paxoskv.client.recipes.line import described, directory, to_store
from paxoskv.client.recipes.periods import period_now, to_period_s
from paxoskv.client.store import Store
from paxoskv.client.wire import Wire
from paxoskv.errors import BadRequest, LeaseNotFound, TooManyLeaseKeys

_LEASE_S_MIN = 10.0


class Hit(NamedTuple):
    """The result of `RateLimiter.hit`. It is true if the request is allowed.

    left: the hits remaining in this period. retry_after_s: the time until the next period.
    """

    allowed: bool
    left: int
    retry_after_s: float

    def __bool__(self) -> bool:
        return self.allowed


class Window:
    """A client's state for the current period. All its limiters with the same period length share it.

    A program can therefore create a limiter wherever it needs one. full: the keys at their limit, with that limit.
    """

    def __init__(self) -> None:
        self.full: set[tuple[bytes, int]] = set()
        self._number = 0
        self._lease = 0
        self._granting = asyncio.Lock()

    def move(self, number: int) -> None:
        """Reset the state if a new period has begun."""
        if number != self._number:
            self._number, self._lease = number, 0
            self.full.clear()

    async def lease(self, kv: Store, period_s: float) -> int:
        """Return a lease that outlives this period and the next. Concurrent callers get the same one."""
        async with self._granting:
            if not self._lease:
                self._lease = (await kv.grant(max(2 * period_s, _LEASE_S_MIN))).lease
            return self._lease

    def drop(self, lease: int) -> None:
        """Stop using a lease that has ended or is full."""
        if self._lease == lease:
            self._lease = 0


_WINDOWS: WeakKeyDictionary[Wire, defaultdict[float, Window]] = WeakKeyDictionary()


class RateLimiter:
    """Allows `limit` hits per key and period, across all hosts.

        if not await RateLimiter(kv, "logins", limit=5, period_s=60).hit("ana"): ...

    Periods are fixed windows of the clock. Around the start of one, up to twice the limit can pass in a short time.
    """

    def __init__(self, kv: Store, name: Text, limit: int, period_s: float) -> None:
        if to_int("limit", limit) < 1:
            raise BadRequest(f"the limit is {limit}: it must be at least 1")
        self._kv = to_store(kv)
        self._directory = directory(name, "rate")
        self._limit = limit
        self._period_s = to_period_s(period_s)
        self._window = _WINDOWS.setdefault(kv._wire, defaultdict(Window))[period_s]

    def __repr__(self) -> str:
        return f"<RateLimiter: {self._limit} in {self._period_s:g} s, {described(self._directory)}>"

    async def hit(self, key: Text = b"") -> Hit:
        """Count a hit if the limit allows one more. key: what to limit, such as a user or an address.

        Each key has the full limit.
        Raises: Unavailable or a similar error during an outage. The program decides whether to allow the request then.
        """
        now, name = period_now(self._period_s), to_bytes("key", key)
        counter = self._directory + b"%d/" % now.number + name
        full = self._kv.whole_key(counter), self._limit
        window = self._window
        window.move(now.number)
        if full in window.full:
            return Hit(False, 0, now.left_s)
        lease = await window.lease(self._kv, self._period_s)
        try:
            version = await self._count(counter, lease)
        except (LeaseNotFound, TooManyLeaseKeys):
            window.drop(lease)
            return await self.hit(key)  # in a new period, if we paused until the lease ended
        if version is None:
            window.full.add(full)
            return Hit(False, 0, now.left_s)
        return Hit(True, self._limit - version, now.left_s)

    async def _count(self, counter: bytes, lease: int) -> int | None:
        """Write the counter's key again, and return its new version, or None if the limit is reached."""
        found = ops.get(counter)
        done = await self._kv.txn(
            compare=[ops.version(counter, "<", self._limit)], then=[ops.put(counter, b"", lease=lease), found]
        )
        entry = done.of(found) if done.succeeded else None
        return None if entry is None else entry.version
