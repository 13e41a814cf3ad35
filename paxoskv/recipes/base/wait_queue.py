"""The waiting line on which locks, semaphores and elections are built. Each waiter has a key under its own lease."""

from __future__ import annotations

import asyncio
import math
import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.arguments import Interval, Text, interval, to_bytes, to_key
from paxoskv.client.calls.watches import read_all
from paxoskv.client.renewal.kept_lease import LeaseOwner
from paxoskv.client.results import Entry
from paxoskv.client.store import Store
from paxoskv.client_process.caller_identity import BLOCKED, LAST_REQUEST, Holder
from paxoskv.client_process.safe_logging import Log
from paxoskv.errors import BadRequest, Compacted, LeaseLost, LeaseNotFound, PaxoskvError, PermissionDenied
from paxoskv.internal.untrusted_input import shown
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.recipe_keys.wait_queues import AHEAD_MAX, NEAR_MAX
from paxoskv.net.field_validation import NUMBER_MAX
from paxoskv.recipes.base import rivals
from paxoskv.recipes.base.key_loss_detection import may_watch
from paxoskv.recipes.base.leased_key import LeasedKey
from paxoskv.recipes.base.retry import RETRY_S, is_over, through_outages
from paxoskv.recipes.base.waiter_lookup import Waiters, waiters_now, waiters_without_etcd

log = Log(__name__)

NAME_BYTES_MAX = 300
"""The longest name of a party or a member. A host's full name fits, and so does the key that encodes it."""


def to_store(given: object) -> Store:
    """Check and return the client for a recipe. Raises: TypeError, also for a blocking client."""
    if not isinstance(given, Store):
        raise TypeError(
            f"a recipe needs a client from `paxoskv.connect`, or a view of one, not {type(given)}. For a blocking"
            " client, use the recipe of the same name in `paxoskv.sync`"
        )
    if given._makes_spans is True:  # A mock of a client has every attribute.
        given = given.scoped(b"")
        given._makes_spans = False  # The requests of a recipe are no calls of the user.
    return given


def directory(name: Text, kind: str) -> bytes:
    """Return the prefix of all keys of a recipe: `NAME/.KIND/`.

    No such prefix is a prefix of another, because no part of a name may begin with a dot. Raises: BadRequest.
    """
    prefix = to_key(name)
    if b"/." in prefix or prefix.startswith(b"."):
        raise BadRequest(
            f"the name {shown(name)} has a part that begins with a dot, which is reserved for the keys of recipes:"
            " put another character before that dot, or percent-encode it"
        )
    return wait_queues.directory_of(prefix, kind.encode())


def to_name(option: str, given: Text | None) -> bytes:
    """Return the name of a party or a member, or b"" for None. Raises: TypeError, BadRequest."""
    if given is None:
        return b""
    name = to_bytes(f"name of the {option}", given)
    if not 0 < len(name) <= NAME_BYTES_MAX:
        raise BadRequest(
            f"{option} is {shown(given)}: it must have 1 to {NAME_BYTES_MAX} bytes, or be None for no name"
        )
    return name


def described(directory: bytes) -> str:
    """Return the name of a directory's recipe for messages, such as `the lock 'jobs'`."""
    name, kind = wait_queues.split(directory)
    return f"the {kind.decode()} {name.decode(errors='backslashreplace')!r:.80}"


class QueuePosition(LeasedKey):
    """A place in a waiting line: a key under its own lease. The key's creation revision gives its position.

    directory: the line's key prefix. suffix: follows the lease number in the key. what: the recipe's name in messages.
    holder: the owning task or thread. has_turn: the wait is over. is_in_block: a `with` block will release it.
    has_left: it was given up. request: its number in LAST_REQUEST. pid: of its process.
    is_in_doubt: the block that releases it may be that of a lost place.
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
        super().__init__(kv, ttl_s, LeaseOwner(self, what, BLOCKED.get()))
        self.holder = holder
        self.has_turn = self.is_in_block = self.has_left = self.is_in_doubt = False
        self.request = LAST_REQUEST.get()
        self.pid = os.getpid()
        self._directory = directory
        self.what = what
        self._value = value
        self._suffix = suffix
        self._ahead: list[bytes] | None = None  # The earlier keys at the revision `seen`, if they are known.
        self._last_holder = self._predecessor = b""  # Two of those keys when the wait timed out.
        self._may_have_rival = False  # The key was put without the conditions that rule out an older rival.
        self._may_miss_etcd = False  # The user may not read the keys of etcd's clients, so `_ahead` lacks them.

    @property
    def line(self) -> bytes:
        """The line's whole key prefix, which is the same through every view."""
        return self._kv.whole_key(self._directory)

    async def is_line_blocked(self) -> bool:
        """Whether this place would have to wait if it joined now. False grants nothing, because only the log does.

        Of a long line, the node sends only the end. That would hide the holders of a full semaphore with a large limit.
        A key that this client is removing does not count, because the read can overtake that write.
        That of a refused try does count. Otherwise every try would join behind it, and be refused in its turn.
        """
        key = self._key_of(0)
        needs_all = (wait_queues.limit_of(key) or 0) > AHEAD_MAX
        line = await self._read_line(0 if needs_all else NUMBER_MAX)
        ahead = [entry.key for entry in line.entries if not internals_for_recipes.is_revoking(self._kv, entry.lease)]
        return bool(wait_queues.blockers(self._directory, ahead, key))

    async def enter(self) -> None:
        """Join the end of the line. If this is cancelled, nothing outlasts the lease.

        Raises: BadRequest if a lock of another class has the name. The caller then has no key, which would make the
        next callers of that class fail too.
        """
        line = self._directory if wait_queues.split(self._directory)[1] in wait_queues.KINDS else b""
        try:
            if rivals.are_hidden(self._kv, self._directory) or not await self._put_unless_rival(line):
                await self._put_after_asking(line)
        except LeaseNotFound:
            raise LeaseLost(f"{self.what}: lease {self.lease.id} expired before it was used") from None

    def warn_after(self, timeout_s: float, asked_s: float, call: str) -> asyncio.TimerHandle:
        """Warn if a call that ignores its recipe's timeout waits for longer than that. Cancel this when it ends."""
        message = (
            "%s: `%s()` has waited for longer than timeout_s=%g, and goes on waiting, because the constructor's "
            "timeout_s limits only a `with` block. To limit this wait, pass timeout_s to the call"
        )
        warn = partial(internals_for_recipes.warn, self._kv, log, message, self.what, call, timeout_s)
        return asyncio.get_running_loop().call_at(asked_s + timeout_s, warn)

    async def leave(self, timeout_s: float | None = None) -> bool:
        """Give up the place, and return whether it was still held. timeout_s: as in `Lease.end`."""
        self.has_left = True
        return await self.release(timeout_s)

    async def wait_while_blocked(self, until_s: float | None) -> bool:
        """Wait until no waiter blocks this one, or until the loop time `until_s`. Return whether one still does.

        Raises: PaxoskvError, as `persist`.
        """
        if self._ahead == [] and not (self._may_have_rival or self.lease.is_lost):
            return False
        return await self.persist(lambda: self._wait(until_s), until_s)

    async def withdraw(self, until_s: float) -> bool:
        """Try until the loop time `until_s` to leave after a timeout. Return False if the turn has come instead.

        Those ahead may have timed out too, with their writes under way. If every waiter left because of them, the turn
        would reach only waiters that have given up. So a waiter leaves only while a key ahead of it still exists, and
        otherwise looks again. Unless this returns False, call `leave` afterwards.
        """
        with suppress(TimeoutError, PaxoskvError):  # The wait has timed out all the same, and `leave` retries.
            async with asyncio.timeout_at(until_s):
                witness = self._last_holder
                while not await self.release_if(ops.present(witness)):
                    if not await self._wait(-math.inf):
                        return False
                    witness = self._predecessor  # Holders may change faster than a waiter can look.
        return True

    async def persist[T](self, work: Callable[[], Awaitable[T]], until_s: float | None) -> T:
        """Run `work`, which needs the place, and return its result. After an outage, rejoin the line and run it again.

        Raises: as `through_outages`; LeaseLost if `leave` was called meanwhile.
        """

        async def in_line() -> T:
            if not await self.resume():
                await self.enter()
            return await work()

        return await through_outages(self._kv, in_line, until_s, lambda: self.has_left)

    def find(self, line: Sequence[Entry]) -> int:
        """Return the number of waiters ahead of this one. Raises: LeaseLost if it is not in the line."""
        self.lease.check()
        for at, entry in enumerate(line):
            if entry.key == self.key:
                return at
        self.mark_deleted()
        raise LeaseLost(f"{self.what}: lease {self.lease.id} expired while waiting")

    def _key_of(self, lease: int) -> bytes:
        return b"%b%016x%b" % (self._directory, lease, self._suffix)

    async def _put_unless_rival(self, line: bytes) -> bool:
        """Put the key if there is no rival. Return False if the user may not read the keys that tell."""
        conditions = rivals.conditions(self._directory)
        try:
            while True:
                self._ahead = await self.put(self._key_of, self._value, line, conditions)
                if self.may_exist:
                    return True
                conditions = rivals.conditions(self._directory, await rivals.refuse_visible(self._kv, self._directory))
        except PermissionDenied:
            if not conditions:
                raise
            return False

    async def _put_after_asking(self, line: bytes) -> None:
        """Put the key if the node knows of no rival. One may come in between, so `_wait` asks again."""
        await rivals.refuse_hidden(self._kv, self._directory, self._key_of(0))
        self._may_have_rival = True
        self._ahead = await self.put(self._key_of, self._value, line)
        rivals.note_hidden(self._kv, self._directory)

    async def _is_behind_hidden_key(self) -> bool:
        """Whether a client of etcd is ahead, whose key the user may not read. Raises: BadRequest for a rival."""
        must_wait = await rivals.must_wait(self._kv, self._directory, self.key)
        self._may_have_rival = False
        return must_wait

    async def _outwait_hidden_keys(self) -> None:
        """Ask until no such key is ahead. The user may not watch them. Only a waiter whose turn is next asks."""
        while True:
            await asyncio.sleep(RETRY_S)
            self.lease.check()
            if not await self._is_behind_hidden_key():
                return

    async def _wait(self, until_s: float | None) -> bool:
        # Older keys can only go away, so once the node has found none, it need not be asked again.
        is_past_hidden_keys = self._may_have_rival and not await self._is_behind_hidden_key()
        while True:
            ahead = await self._read_ahead() if self._ahead is None else self._ahead
            self._ahead = None
            self.lease.check()
            blockers = wait_queues.blockers(self._directory, ahead, self.key)
            must_ask = self._may_miss_etcd and not is_past_hidden_keys
            if not blockers and not (must_ask and await self._is_behind_hidden_key()):
                return False
            if is_over(until_s):
                known = ahead if blockers else [self.key]  # A hidden key cannot be a witness for `withdraw`.
                self._last_holder, self._predecessor = known[: wait_queues.limit_of(self.key) or 1][-1], known[-1]
                return True
            if not blockers:
                waiting = self._outwait_hidden_keys()
            elif len(ahead) <= NEAR_MAX and all(key.startswith(self._directory) for key in ahead):
                waiting = self._move_up(ahead)
            else:
                waiting = self._outwait_one(blockers)
            del ahead  # A long line would stay in memory for the whole wait.
            with suppress(Compacted, TimeoutError):  # then read again, for the last time after a timeout
                async with asyncio.timeout_at(until_s):
                    await waiting

    async def _read_line(self, token: int) -> Waiters:
        if rivals.are_hidden(self._kv, self._directory):
            return await waiters_without_etcd(self._kv, self._directory)
        return await waiters_now(self._kv, self._directory, token=token)

    async def _read_ahead(self) -> list[bytes]:
        line = await self._read_line(self.created)
        self.seen, self._may_miss_etcd = line.revision, not line.is_complete
        return [entry.key for entry in line.entries[: self.find(line.entries)]]

    async def _move_up(self, ahead: list[bytes]) -> None:
        """Wait for the turn, or until the place's own key is deleted.

        Nobody can join ahead of this place, so the deletions tell all, and the turn begins without another read.
        """

        def is_enough(deleted: set[bytes], revision: int) -> bool:
            if self.key not in deleted:
                ahead[:] = [key for key in ahead if key not in deleted]
                if wait_queues.blockers(self._directory, ahead, self.key):
                    return False
                self._ahead = ahead
                self.seen = revision
            return True

        await self.wait_for_deletions([Interval(self._directory, wait_queues.end_of(self._directory))], is_enough)

    async def _outwait_one(self, keys: Sequence[bytes]) -> None:
        """Wait until one of these keys is deleted."""
        if len(keys) == 1 or (len(keys) <= NEAR_MAX and may_watch(self._kv)):
            where = [Interval(key, key + b"\0") for key in keys]
        else:  # Every release wakes such a waiter, but the node sends one message for all identical watches.
            where = [Interval(self._directory, wait_queues.end_of(self._directory))]
        await self.wait_for_deletions(where, lambda deleted, _: not deleted.isdisjoint(keys))


class WaitQueue(NamedTuple):
    """The waiters of a line at a revision, in order of arrival."""

    entries: list[Entry]
    revision: int


async def line_now(kv: Store, directory: bytes, *, keys_only: bool = True) -> WaitQueue:
    """Read a line."""
    entries, revision = await read_all(kv, interval(directory, None, None), keys_only)
    return WaitQueue(sorted(entries, key=lambda entry: entry.created), revision)


async def next_change(kv: Store, directory: bytes, revision: int) -> None:
    """Wait for a change in a directory after `revision`. Also return if that was compacted: the caller reads again."""
    with suppress(Compacted):
        async with kv.watch(directory, revision=revision + 1) as events:
            await events.next()
