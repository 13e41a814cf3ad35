"""The waiting line on which locks, semaphores and elections are built. Each waiter has a key under its own lease."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from typing import NamedTuple, TypeVar

from paxoskv.client.arguments import interval, to_key
from paxoskv.client.caller import BLOCKED, Holder
from paxoskv.client.calls.base import Text
from paxoskv.client.calls.watches import read_all
from paxoskv.client.lease import GIVE_UP_S, Lease
from paxoskv.client.ops import Compare, delete, guard
from paxoskv.client.recipes.held_keys import HeldKeys
from paxoskv.client.recipes.leased_writes import put_leased
from paxoskv.client.recipes.retry import through_outages, unless_lost
from paxoskv.client.recipes.waiters import waiters_now
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.client.transport.keeper import LeaseOwner
from paxoskv.errors import (
    BadRequest,
    Compacted,
    LeaseLost,
    LeaseNotFound,
    PaxoskvError,
)
from paxoskv.kv import lines
from paxoskv.untrusted import shown


def to_store(given: object) -> Store:
    """Check and return the client for a recipe. Raises: TypeError, also for a blocking client."""
    if not isinstance(given, Store):
        raise TypeError(
            f"a recipe needs a client from `paxoskv.connect`, or a view of one, not {type(given)}. For a blocking"
            " client, use the recipe of the same name in `paxoskv.sync`"
        )
    return given


def directory(name: Text, kind: str) -> bytes:
    """Return the prefix of all keys of a recipe: `NAME/.KIND/`.

    No such prefix is a prefix of another, because no part of a name may begin with a dot. Raises: BadRequest.
    """
    prefix = to_key(name)
    if b"/." in prefix or prefix.startswith(b"."):
        raise BadRequest(
            f"the name {shown(name)} has a part that begins with a dot, which is reserved for the keys of recipes"
        )
    return prefix + f"/.{kind}/".encode()


def described(directory: bytes) -> str:
    """Return the name of a directory's recipe for messages, such as `the lock 'jobs'`."""
    name, kind = lines.split(directory)
    return f"the {kind.decode()} {name.decode(errors='backslashreplace')!r:.80}"


T = TypeVar("T")

NEAR_MAX = 8
"""A waiter with at most this many ahead follows them all. The others watch only their blockers, so that a release wakes
few waiters however long the line is."""


class Place:
    """A place in a waiting line: a key under its own lease. The key's creation revision gives its position.

    directory: the line's key prefix. suffix: follows the lease number in the key. what: the recipe's name in messages.
    holder: the owning task or thread. has_turn: the wait is over. is_in_block: a `with` block will release it.
    has_left: it was given up.
    """

    def __init__(
        self,
        kv: Store,
        directory: bytes,
        ttl_s: float,
        what: str,
        holder: Holder,
        value: bytes = b"",
        suffix: bytes = b"",
    ) -> None:
        self.holder = holder
        self.key = b""
        self.created = 0
        self.has_turn = self.is_in_block = self.has_left = False
        self._kv = kv
        self._directory = directory
        self._ttl_s = ttl_s
        self._what = what
        self._value = value
        self._suffix = suffix
        self._is_in_line = False
        self._seen = 0  # a revision at which the key existed
        self._ahead: list[bytes] | None = None  # as of the key's creation, until the wait begins
        self._owner = LeaseOwner(self, what, BLOCKED.get())
        self.lease = self._new_lease()

    @property
    def guard(self) -> Compare:
        """A compare that the key still exists, so that no later waiter can have acquired what this place holds."""
        return guard(self._kv.whole_key(self.key), self.created)

    @property
    def why_lost(self) -> str:
        """The reason for messages, once the place is lost."""
        if self.lease._entered().has_lost_key:
            return "its key was deleted, or its lease was revoked"
        return f"its {self._ttl_s:g} s lease expired or was revoked"

    async def enter(self) -> None:
        """Join the end of the line. If this is cancelled, nothing outlasts the lease."""
        line = self._directory if lines.split(self._directory)[1] in lines.KINDS else b""
        try:
            placed = await put_leased(self._kv, self.lease, self._ttl_s, self._key_of, self._value, line)
        except LeaseNotFound:
            raise LeaseLost(f"{self._what}: lease {self.lease.id} expired before it was used") from None
        self.key, self.created, self._ahead = placed
        self._is_in_line = True
        self._seen = self.created

    def hold(self, others: Collection[bytes] = (), revision: int = 0) -> None:
        """Count the lease as lost if the place's key or one of the others is deleted. revision: when all existed."""
        HeldKeys(self._kv, self.lease, [self.key, *others], revision or self._seen)

    async def leave(self, timeout_s: float | None = None) -> bool:
        """Give up the place, and return whether it was still held. timeout_s: as in `Lease.end`."""
        self.has_left = True
        if not self.lease.is_entered:
            return True
        self.lease._entered().needs_key = self._is_in_line
        was_lost = self.lease.is_lost
        return await self.lease.end(timeout_s) or (await self._delete_overwritten() and not was_lost)

    async def _delete_overwritten(self) -> bool:
        """Delete the key if a put has detached it from the lease, because it would never expire. Return True if so."""
        if self.lease._entered().has_lost_key and not self._kv._state.keeper.is_closed:
            with suppress(PaxoskvError):  # the caller reports the loss
                kv = self._kv.with_timeout(GIVE_UP_S)
                return (await kv.txn(compare=[self.guard], then=[delete(self.key)])).succeeded
        return False

    async def wait_for_turn(self, until_s: float | None) -> Sequence[bytes]:
        """Wait until no waiter blocks this one, or until the loop time `until_s`. Return the remaining blockers.

        Raises: PaxoskvError, as `persist`.
        """
        return await self.persist(lambda: self._wait(until_s), until_s)

    async def persist(self, work: Callable[[], Awaitable[T]], until_s: float | None) -> T:
        """Run `work`, which needs the place, and return its result. After an outage, rejoin the line and run it again.

        Raises: as `through_outages`; LeaseLost if `leave` was called meanwhile.
        """

        async def in_line() -> T:
            await self._return()
            return await work()

        return await through_outages(self._kv, in_line, until_s, lambda: self.has_left)

    def find(self, line: Sequence[Entry]) -> int:
        """Return the number of waiters ahead of this one. Raises: LeaseLost if it is not in the line."""
        self.lease.check()
        for at, entry in enumerate(line):
            if entry.key == self.key:
                return at
        self._is_in_line = False
        self._kv._state.keeper.lose_key(self.lease._entered())
        raise LeaseLost(f"{self._what}: lease {self.lease.id} expired while waiting")

    def _key_of(self, lease: int) -> bytes:
        return b"%b%016x%b" % (self._directory, lease, self._suffix)

    def _new_lease(self, existing: Lease | None = None) -> Lease:
        lease = self._kv.lease(self._ttl_s, existing=existing)
        lease._owner = self._owner
        return lease

    async def _return(self) -> None:
        """Rejoin the line if necessary. The old place may still exist, because leases do not age during an outage."""
        if self._is_in_line and self.lease.is_lost:
            lease = self._new_lease(self.lease)
            try:
                await lease.__aenter__()
                self.lease = lease
            except LeaseNotFound:
                self._is_in_line = False
        if not self._is_in_line:
            if self.lease.is_entered:
                await self.lease.end(GIVE_UP_S)
            self.lease = self._new_lease()
            await self.enter()

    async def _wait(self, until_s: float | None) -> Sequence[bytes]:
        ahead, self._ahead = self._ahead, None
        while True:
            if ahead is None:
                line, self._seen, _ = await waiters_now(self._kv, self._directory)
                ahead = [entry.key for entry in line[: self.find(line)]]
            self.lease.check()
            blockers = lines.blockers(self._directory, ahead, self.key)
            if not blockers or (until_s is not None and asyncio.get_running_loop().time() >= until_s):
                return blockers
            is_near = len(ahead) <= NEAR_MAX and all(key.startswith(self._directory) for key in ahead)
            waiting = self._moved_up(ahead) if is_near else self._left(set(blockers))
            ahead = None
            with suppress(Compacted, TimeoutError):  # then read again, for the last time after a timeout
                async with asyncio.timeout_at(until_s):
                    ahead = await unless_lost(self.lease, waiting)

    async def _moved_up(self, ahead: list[bytes]) -> list[bytes] | None:
        """Wait for the turn, and return the keys that are still ahead. Return None if the place's own key is deleted.

        Nobody can join ahead of this place, so the deletions tell all, and the turn begins without another read.
        """
        async with self._kv.watch(self._directory, revision=self._seen + 1, puts=False) as watch:
            while True:
                batches = [await watch._next_batch(False), *iter(watch._pop, None)]
                deleted = {event.key for batch in batches for event in batch.events}
                if self.key in deleted:
                    return None
                ahead = [key for key in ahead if key not in deleted]
                if not lines.blockers(self._directory, ahead, self.key):
                    self._seen = batches[-1].revision
                    return ahead

    async def _left(self, names: set[bytes]) -> None:
        """Wait until one of these keys is deleted."""
        only = next(iter(names)) if len(names) == 1 else None
        where = None if only else self._directory
        async with self._kv.watch(where, key=only, revision=self._seen + 1, puts=False) as events:
            async for event in events:
                if event.key in names:
                    return


class Line(NamedTuple):
    """The waiters of a line at a revision, in order of arrival."""

    entries: list[Entry]
    revision: int


async def line_now(kv: Store, directory: bytes, *, keys_only: bool = True) -> Line:
    """Read a line."""
    entries, revision = await read_all(kv, interval(directory, None, None), keys_only)
    return Line(sorted(entries, key=lambda entry: entry.created), revision)


async def next_change(kv: Store, directory: bytes, revision: int) -> None:
    """Wait for a change in a directory after `revision`. Also return if that was compacted: the caller reads again."""
    with suppress(Compacted):
        async with kv.watch(directory, revision=revision + 1) as events:
            await events.next()
