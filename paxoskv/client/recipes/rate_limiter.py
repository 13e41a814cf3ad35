"""A fixed-window rate limiter that counts in the store.

Every hit writes the key `NAME/.rate/PERIOD/KEY`, so the key's version is the count. A retried write counts once. The
key has a TTL that ends after the next period. While a member of the cluster lacks keys with a TTL, each client attaches
the keys of a period to a lease instead.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import NamedTuple
from weakref import WeakKeyDictionary

from paxoskv.client import ops
from paxoskv.client.arguments import to_bytes, to_int
from paxoskv.client.calls.base import Text
from paxoskv.client.recipes.line import ANSWER_S, described, directory, to_store
from paxoskv.client.recipes.periods import period_now, to_period_s
from paxoskv.client.store import Store
from paxoskv.client.transport.state import ClientState
from paxoskv.errors import BadRequest, LeaseNotFound, Overloaded, TooManyLeaseKeys, Unavailable
from paxoskv.kv.operations import EXPIRING

REMEMBERED_S = 0.5
"""A client refuses a key for this long without asking the store again. `reset` waits for as long."""

_TTL_S_MIN = 10.0
_TTL_RETRY_S = 600.0
"""The pause before a client tries a TTL again. An attempt can take the whole timeout while a member is down."""
_NO_TTL = (EXPIRING, "unknown options")
"""A refusal names the feature that a member lacks. A node that lacks it itself does not know the option."""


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

    A program can therefore create a limiter wherever it needs one.
    full: for each key at its limit, and that limit, the time until which it is refused without a request.
    needs_lease_until_s: until this time, counters get a lease instead of a TTL.
    """

    def __init__(self) -> None:
        self.full: dict[tuple[bytes, int], float] = {}
        self.needs_lease_until_s = 0.0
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
                self._lease = (await kv.grant(max(2 * period_s, _TTL_S_MIN))).lease
            return self._lease

    def drop(self, lease: int) -> None:
        """Stop using a lease that has ended or is full."""
        if self._lease == lease:
            self._lease = 0


_WINDOWS: WeakKeyDictionary[ClientState, defaultdict[float, Window]] = WeakKeyDictionary()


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
        self._window = _WINDOWS.setdefault(kv._state, defaultdict(Window))[period_s]

    def __repr__(self) -> str:
        return f"<RateLimiter: {self._limit} in {self._period_s:g} s, {described(self._directory)}>"

    async def hit(self, key: Text = b"") -> Hit:
        """Count a hit if the limit allows one more. key: what to limit, such as a user or an address.

        Each key has the full limit.
        Raises: Unavailable or a similar error during an outage. The program decides whether to allow the request then.
        """
        now, window = period_now(self._period_s), self._window
        counter = self._counter(now.number, key)
        full = self._kv.whole_key(counter), self._limit
        window.move(now.number)
        asked_s = self._clock()
        if asked_s < window.full.get(full, 0.0):
            return Hit(False, 0, now.left_s)
        ttl_s = max(now.left_s + self._period_s, _TTL_S_MIN)
        is_full = full in window.full and await self._is_still_full(counter)
        version = None if is_full else await self._count(counter, ttl_s)
        if (period_now(self._period_s).number - now.number) * self._period_s >= ttl_s:
            return await self.hit(key)  # the program paused for so long that the counter may have expired
        if version is None:
            window.full[full] = asked_s + REMEMBERED_S
            return Hit(False, 0, now.left_s)
        window.full.pop(full, None)
        return Hit(True, self._limit - version, now.left_s)

    async def reset(self, key: Text = b"") -> None:
        """Give a key its full limit again. When this returns, the next hit is allowed on every host.

        If the key was at its limit, this takes half a second, because hosts remember a refusal for that long.
        """
        number = period_now(self._period_s).number
        counters = [self._counter(number + skew, key) for skew in (-1, 0, 1)]  # the clocks of hosts differ
        found = [ops.get(counter) for counter in counters]
        done = await self._kv.txn(then=[*found, *map(ops.delete, counters)])
        if any(entry is not None and entry.version >= self._limit for entry in map(done.of, found)):
            await asyncio.sleep(1.05 * REMEMBERED_S)  # timers and the clocks of other hosts are not exact

    def _clock(self) -> float:
        self._kv._deadline_s()  # refuses another event loop, and a client that was not entered
        return self._kv._state.keeper.clock()

    def _counter(self, period: int, key: Text) -> bytes:
        return self._directory + b"%d/" % period + to_bytes("key", key)

    async def _is_still_full(self, counter: bytes) -> bool:
        """Whether a full counter has not been reset. This only reads, and an outage does not lift the limit."""
        try:
            entry = (await self._kv.with_timeout(min(self._kv._timeout_s, ANSWER_S)).get(counter)).entry
        except (Unavailable, Overloaded):
            return True
        return entry is not None and entry.version >= self._limit

    async def _count(self, counter: bytes, ttl_s: float) -> int | None:
        """Write the counter's key again, and return its new version, or None if the limit is reached."""
        window = self._window
        if self._clock() >= window.needs_lease_until_s:
            try:
                return await self._write(counter, ops.put(counter, b"", ttl_s=ttl_s))
            except (BadRequest, Unavailable) as error:
                if not any(words in str(error) for words in _NO_TTL):
                    raise
                window.needs_lease_until_s = self._clock() + _TTL_RETRY_S
        while True:
            lease = await window.lease(self._kv, self._period_s)
            try:
                return await self._write(counter, ops.put(counter, b"", lease=lease))
            except (LeaseNotFound, TooManyLeaseKeys):
                window.drop(lease)

    async def _write(self, counter: bytes, put: ops.Operation[ops.Written]) -> int | None:
        found = ops.get(counter)
        done = await self._kv.txn(compare=[ops.version(counter, "<", self._limit)], then=[put, found])
        entry = done.of(found) if done.succeeded else None
        return None if entry is None else entry.version
