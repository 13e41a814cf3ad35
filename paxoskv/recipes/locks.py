"""Locks, readers-writer locks and semaphores, and the base class that they share with elections."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable
from types import TracebackType
from typing import Any, NamedTuple, Self

from paxoskv.client import internals_for_recipes
from paxoskv.client.arguments import Text, to_bytes, to_int, to_limit_s, to_seconds
from paxoskv.client.lease import GIVE_UP_S
from paxoskv.client.ops import Compare
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.client.tracing.decorators import Subject, traced
from paxoskv.client_process.caller_identity import Holder, acting_holder, noting_caller
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import BadRequest, LeaseLost, NotHeld
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.recipe_keys.wait_queues import split
from paxoskv.recipes.base.acquisitions_by_caller import Holders, is_behind_itself
from paxoskv.recipes.base.retry import ANSWER_S, asking, until
from paxoskv.recipes.base.wait_queue import QueuePosition, described, directory, to_store
from paxoskv.recipes.base.waiter_lookup import waiters_now

log = Log(__name__)

SELF_WAIT_S = 5.0
"""A caller that has waited this long behind a place that may be its own gets a warning."""

_RELEASE_IN_BLOCK = (
    "release it inside its block. Let the block end, or let the owner call `release` without `asyncio.shield`,"
    " which starts another task"
)


class Contender(NamedTuple):
    """A holder of, or waiter for, a lock, semaphore or election.

    value: its published value. token: increases in order of arrival. key: exists while it holds or waits. is_holder:
    False while it waits.
    """

    value: bytes
    token: int
    key: bytes
    is_holder: bool


class Holding:
    """The base class of recipes that are acquired in order of arrival, and released.

    Create a new object for each use, and pass it to the code that needs it. The caller of `acquire` can use a block to
    release it, but other code must call `release`. Leaving the block raises LeaseLost if it was lost, unless the block
    raised another error.

    An acquisition belongs to the thread or task that made it. Only this owner can ask `is_held`, or release it inside
    its block. The tasks that it then starts can use the acquisition. Other code can do so until the object is asked for
    again, and then gets RuntimeError. A caller that waits, was refused or has released it gets NotHeld.

    A waiter rejoins the line after an outage that is longer than its lease. It also waits for the clients of etcd that
    hold or await the same name. A holder loses it when its lease ends, its key is deleted, or its login ends.

    The client retries a release through failovers and cancellation, and `close` waits up to 3 s for it. One that is
    never released stays held, with a warning in the log, until its thread has ended and its object has been
    garbage-collected. A `put` on the holder's key detaches it from its lease. If that holder then dies or closes its
    client, only `paxoskv unlock` frees it.
    """

    _is_for_all = False
    """Whether the object stands for its whole process, so that any caller may use its present acquisition."""

    def __init__(
        self,
        kv: Store,
        directory: bytes,
        ttl_s: float,
        timeout_s: float | None,
        value: Text = b"",
        suffix: bytes = b"",
        max_hold_s: float | None = None,
    ) -> None:
        self._kv = to_store(kv)
        self._directory = directory
        self._ttl_s = ttl_s
        self._timeout_s = to_limit_s(timeout_s)
        self._max_hold_s = to_max_hold_s(max_hold_s)
        self._value = to_bytes("value", value)
        self._suffix = suffix
        self._what = described(directory)
        self._holders = Holders()
        self._left_early: tuple[QueuePosition, ...] = ()

    def _subject(self) -> Subject:
        return self._kv, *split(self._directory)

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self._what}>"

    @noting_caller
    def acquire(self, timeout_s: float | None = None, *, blocking: bool = True) -> Coroutine[Any, Any, bool]:
        """Wait until it is acquired, and return True. If the caller has lost it, this acquires it anew.

        timeout_s: limits the wait for other holders. A free lock is acquired even with 0. The constructor's timeout
        does not apply here: a longer wait only logs a warning.
        blocking: if False, return False instead of waiting. A caller that will not wait reads first, and writes only if
        it finds the lock free.
        Raises: TimeoutError if others still hold it; its subclass NoAnswer if no node answered; BadRequest if a lock of
        another class has the name. Ctrl-C or cancellation gives up the place in the line.
        """
        return self._acquire_anew(acting_holder(), timeout_s, blocking)

    @traced("release")
    async def release(self) -> None:
        """Release it to the next waiter. Raises: LeaseLost if it was already lost."""
        outside_blocks = (one for one in self._holders.held if not one.is_in_block)
        place = self._ours(outside_blocks) or self._ours(self._holders.places)
        if place is None:
            raise self._not_held()
        if place.is_in_block:
            self._refuse_others(place, _RELEASE_IN_BLOCK)
        internals_for_recipes.check_loop(self._kv)
        await self._give_up(place)

    async def __aenter__(self) -> Self:
        me = acting_holder()
        place = self._acquired_by(me)
        if place is None:
            await self._acquire(me, self._timeout_s, True)
            place = self._acquired_by(me)
            assert place is not None, "it was just acquired"
        elif place.lease.is_lost:  # lost since it was acquired, so the block must not run
            await self._release(place)
        place.is_in_block = True
        internals_for_recipes.begin_use(place.lease)
        return self

    @traced("release")
    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        held = self._holders.held
        place = self._holders.of_block((*self._left_early, *held))
        if place in self._left_early:
            self._left_early = tuple(other for other in self._left_early if other is not place)
            place = next((other for other in held if other.holder is place.holder), None)  # it was acquired again
        if place is None:
            if error is None:
                raise self._not_held()
        elif error is None:
            await self._release(place)
            if place.is_in_doubt:
                raise LeaseLost(f"{self._what} was lost by one of the blocks that share this object")
        else:
            await self._holders.remove(place).leave(GIVE_UP_S)

    @traced("contenders")
    async def contenders(self) -> list[Contender]:
        """Return the holders and then the waiters, in order of arrival, including the clients of etcd."""
        line = (await waiters_now(self._kv, self._directory, keys_only=False)).entries
        holders = wait_queues.count_holders(self._directory, [entry.key for entry in line])
        return [Contender(entry.value, entry.created, entry.key, at < holders) for at, entry in enumerate(line)]

    @property
    def token(self) -> int:
        """The fencing token. It increases with each holder, so other systems can reject a stale one (P27)."""
        return self._held().created

    @property
    def key(self) -> bytes:
        """The holder's key. It exists, with the creation revision `token`, for as long as this is held."""
        return self._held().key

    @property
    def guard(self) -> Compare:
        """A comparison for transactions and `guarded`. It is true while the store considers this held."""
        return self._held().guard

    @property
    def lost(self) -> asyncio.Event:
        """Set once it is lost, or may be. Stop any work that relies on it."""
        return self._held().lease.lost

    @property
    def is_held(self) -> bool:
        """Whether the caller holds it. This is False while waiting, and once it may have been lost."""
        if (place := self._held_now()) is None:
            return False
        self._refuse_others(place, "ask `is_held`. Code that works for it can ask `is_lost`")
        return not place.lease.is_lost

    @property
    def is_lost(self) -> bool:
        """Whether it may have been lost, or is still being waited for. This is accurate even right after a pause."""
        place = self._held_now()
        if place is None and not self._holders.places:
            raise self._not_held()
        return place is None or place.lease.is_lost

    @property
    def left_s(self) -> float:
        """Seconds until it can expire, even if no node is reachable. 0 once it is lost."""
        return self._held().lease.left_s

    def check(self) -> None:
        """Raises: LeaseLost if it may have been lost; its subclass NotHeld if it has not been acquired."""
        place = self._held()
        if place.lease.is_lost:
            raise LeaseLost(f"{self._what} was lost: {place.why_lost}")

    def extend(self) -> None:
        """Report progress, so that `max_hold_s` counts from now. This sends nothing, and never revives a lost lock.

        Without `max_hold_s`, this is the same as `check`. Raises: as `check`.
        """
        self._held().extend()
        self.check()

    async def _acquire_anew(self, me: Holder, timeout_s: float | bool | None, blocking: bool) -> bool:
        if isinstance(timeout_s, bool):  # `threading` and others take `blocking` as the first argument
            blocking = timeout_s and blocking
            timeout_s = None
        limit_s = to_limit_s(timeout_s, blocking)
        if lost := self._holders.lost_by(me):
            internals_for_recipes.check_loop(self._kv)
            self._note_early_end(lost)
            await self._holders.remove(lost).leave(GIVE_UP_S)
        is_acquired = await self._acquire(me, limit_s, blocking)
        if any(early.holder is me for early in self._left_early) and (place := self._acquired_by(me)):
            internals_for_recipes.begin_use(place.lease)  # The caller's block still runs, and its end releases this.
        return is_acquired

    @traced("acquire")
    async def _acquire(self, me: Holder, limit_s: float | None, blocking: bool) -> bool:
        if self._holders.waits_for_itself(me):
            raise RuntimeError(f"{self._what} is already held or awaited by this caller, and is not reentrant")
        until_s = until(limit_s)
        place = QueuePosition(self._kv, self._directory, self._ttl_s, self._what, me, self._value, self._suffix)
        loop = asyncio.get_running_loop()
        asked_s, late, gone_by_s = loop.time(), None, None
        warning = loop.call_later(SELF_WAIT_S, self._warn_of_deadlock, place) if me.held else None
        self._holders.add(place)
        try:
            async with asking(self._kv, self._what, until_s):
                # The key of a refused caller would refuse the next one, and so on, although nobody holds anything.
                is_blocked = limit_s == 0 and await place.is_line_blocked()
                if not is_blocked and not place.has_left:
                    await place.enter()
                    if limit_s is None and self._timeout_s is not None:
                        late = place.warn_after(self._timeout_s, asked_s, "acquire")
                    is_blocked = await place.wait_while_blocked(until_s)
                    if is_blocked and limit_s == 0:
                        place.mark_refused()
            if is_blocked and limit_s and not place.has_left:
                gone_by_s = min(loop.time() + GIVE_UP_S, asked_s + limit_s + ANSWER_S)
                is_blocked = await place.withdraw(gone_by_s)
            if place.has_left:
                raise LeaseLost(f"{self._what} was released while it was being waited for")
            if not is_blocked:
                self._holders.give_turn(place)
                place.hold()
                place.log_acquisition(asked_s)
                if self._max_hold_s is not None:
                    place.limit(self._max_hold_s)
        finally:
            if warning is not None:
                warning.cancel()
            if late is not None:
                late.cancel()
            if not place.has_turn:
                left_s = GIVE_UP_S if gone_by_s is None else max(gone_by_s - loop.time(), 0.0)
                await self._holders.remove(place).leave(left_s)
        if is_blocked and blocking:
            raise TimeoutError(f"{self._what} is held by somebody else after {limit_s:g} s")
        return not is_blocked

    def _warn_of_deadlock(self, place: QueuePosition) -> None:
        if is_behind_itself(place):
            log.warning("%s is not reentrant, but %s holds it and is waiting for it again", self._what, place.holder)

    def _note_early_end(self, place: QueuePosition) -> None:
        """Keep the end of a place's block from releasing the place of another caller."""
        if place.is_in_block:
            self._left_early += (place,)

    def _acquired_by(self, me: Holder) -> QueuePosition | None:
        """Return the place that a holder has acquired and can enter a block with."""
        return next((place for place in self._holders.held if place.holder is me and not place.is_in_block), None)

    def _held(self) -> QueuePosition:
        """Return the caller's place, or else another holder's of this object (see `Holders.ours`). Raises: NotHeld."""
        place = self._held_now()
        if place is None:
            raise self._not_held()
        return place

    def _held_now(self) -> QueuePosition | None:
        held = self._holders.held
        if held:
            internals_for_recipes.refuse_fork(self._kv)
        return self._ours(held)

    def _ours(self, places: Iterable[QueuePosition]) -> QueuePosition | None:
        return self._holders.ours(places, is_for_all=self._is_for_all)

    def _refuse_others(self, place: QueuePosition, action: str) -> None:
        if not self._is_for_all:
            place.holder.refuse_others(self._what, action)

    def _not_held(self) -> NotHeld:
        kind = self._what.split()[1]
        if self._holders.ours(self._holders.places, is_for_all=True):
            return NotHeld(f"the {kind} is not held yet: still waiting for {self._what}")
        return NotHeld(f"the {kind} is not held: acquire {self._what} first")

    async def _give_up(self, place: QueuePosition) -> None:
        """Release a place because the program has asked for that, perhaps before its block ends."""
        self._note_early_end(place)
        await self._release(place)

    async def _release(self, place: QueuePosition) -> None:
        if not await self._holders.remove(place).leave():
            raise self._lost_before_release(place)

    def _lost_before_release(self, place: QueuePosition) -> LeaseLost:
        return LeaseLost(f"{self._what} was lost before it was released: {place.why_lost}")


class Lock(Holding):
    """A distributed lock. Use `token` or `guard` to protect writes against a holder that pauses.

        async with Lock(kv, "jobs") as lock:
            await kv.txn(compare=[lock.guard], then=[...])

    To skip the work if the lock is taken, use `async with lock:` inside `if await lock.acquire(blocking=False):`.

    In an outage that lasts longer than `ttl_s`, a waiter can lose its place in line. It then joins the line again.
    Closing the client releases a lock that is held outside a block. In a block it only sets `lost`, and the lock stays
    until the block ends or `ttl_s` has passed. Leaving the block then raises LeaseLost, unless another exception, such
    as SystemExit, is already leaving it.

    ttl_s: the lock expires after this long without a keepalive. value: shown by `holder` and `contenders`. timeout_s:
    how long the block waits, as in `acquire`.
    max_hold_s: a holder that neither releases the lock nor calls `extend` for this long loses it to the next waiter.
    """

    def __init__(
        self,
        kv: Store,
        name: Text,
        *,
        ttl_s: float = 10.0,
        value: Text = b"",
        timeout_s: float | None = None,
        max_hold_s: float | None = None,
    ) -> None:
        super().__init__(kv, directory(name, "lock"), ttl_s, timeout_s, value, max_hold_s=max_hold_s)

    @traced("holder")
    async def holder(self) -> Entry | None:
        """Return the entry of the current holder, with its `value`, or None if the lock is free."""
        line = await waiters_now(self._kv, self._directory, keys_only=False)
        return line.entries[0] if line.entries else None


class RWLock:
    """A lock for many readers or one writer. It is granted in order of arrival, so a writer cannot starve.

        async with RWLock(kv, "catalogue").read() as held: ...

    timeout_s: how long a block waits for others, as in `acquire`. max_hold_s: as for a `Lock`.
    """

    def __init__(
        self,
        kv: Store,
        name: Text,
        *,
        ttl_s: float = 10.0,
        timeout_s: float | None = None,
        max_hold_s: float | None = None,
    ) -> None:
        self._kv = to_store(kv)
        self._directory = directory(name, "rwlock")
        self._ttl_s = ttl_s
        self._timeout_s = timeout_s
        self._max_hold_s = to_max_hold_s(max_hold_s)

    def read(self) -> Holding:
        """Return the lock for reading, to be entered or acquired."""
        return self._holding(wait_queues.READER)

    def write(self) -> Holding:
        """Return the lock for writing, to be entered or acquired."""
        return self._holding(wait_queues.WRITER)

    def _holding(self, suffix: bytes) -> Holding:
        return Holding(self._kv, self._directory, self._ttl_s, self._timeout_s, b"", suffix, self._max_hold_s)


class Semaphore(Holding):
    """A lock that allows up to `limit` holders.

    All users of a name should have the same limit. If they differ, for example during a rollout, the smallest limit
    among the current holders and waiters applies. The other arguments are as for a `Lock`.
    """

    def __init__(
        self,
        kv: Store,
        name: Text,
        limit: int,
        *,
        ttl_s: float = 10.0,
        value: Text = b"",
        timeout_s: float | None = None,
        max_hold_s: float | None = None,
    ) -> None:
        if to_int("limit", limit) < 1:
            raise BadRequest(f"the limit is {limit}: a semaphore must allow at least 1 holder")
        super().__init__(kv, directory(name, "semaphore"), ttl_s, timeout_s, value, b".%d" % limit, max_hold_s)


def to_max_hold_s(given: float | None) -> float | None:
    """Raises: TypeError, BadRequest."""
    if given is not None and not to_seconds("limit on holding", given) > 0:
        raise BadRequest(f"max_hold_s is {given}: it must be more than 0, or None for no limit")
    return given
