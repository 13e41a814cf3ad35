"""The client's API, and views of it."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from typing import Any

from paxoskv.client import observing, ops, outcomes
from paxoskv.client.arguments import Interval, interval, to_bytes, to_key, to_revision, to_timeout_s
from paxoskv.client.calls.base import Text
from paxoskv.client.calls.browsing import BrowsingCalls
from paxoskv.client.calls.cluster import ClusterCalls
from paxoskv.client.calls.keys import KeyCalls
from paxoskv.client.calls.leases import LeaseCalls
from paxoskv.client.calls.ranges import RangeCalls
from paxoskv.client.codecs import Codec, T, to_codec
from paxoskv.client.events import Event
from paxoskv.client.results import Entries, Entry, TxnResult
from paxoskv.client.steps import scoped, scoped_compares, to_compares
from paxoskv.client.transaction import Transaction, transacted
from paxoskv.client.transport import answers
from paxoskv.client.transport.answers import WriteAnswer
from paxoskv.client.typed import TypedStore
from paxoskv.client.watch import Watch
from paxoskv.errors import BadRequest
from paxoskv.kv import replies
from paxoskv.kv.operations import Compare
from paxoskv.net import protocol
from paxoskv.untrusted import shown

Work = Callable[[Transaction], Awaitable[T]]
"""What `transact` does."""


class Store(KeyCalls, RangeCalls, BrowsingCalls, LeaseCalls, ClusterCalls):
    """A view of a cluster through a client: the client itself is one, and the methods below make others.

    Keys and values are bytes; str is sent as UTF-8. Besides the errors named, every call may raise Unavailable,
    Overloaded, BadRequest and TooLarge, and every write OutcomeUnknown: see `paxoskv.errors`.
    """

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of the keys that begin with {self._prefix!r}>"

    async def txn(
        self,
        *,
        compare: Sequence[ops.Compare] = (),
        then: Sequence[ops.Operation[Any]] = (),
        otherwise: Sequence[ops.Operation[Any]] = (),
    ) -> TxnResult:
        """Run `then` if all comparisons are true, else `otherwise`, at one revision. See `paxoskv.ops`.

        Raises: Refused, with the index of the refused operation. Nothing is applied in that case.
        """
        operation, scope = ops.txn(compare, then, otherwise), self._prefix

        def parse(answer: tuple[Any, ...]) -> WriteAnswer:
            ballot, reply = answers.write_answer(answer)
            code, revision, slot = reply[:3]
            if code == replies.APPLIED:
                result = outcomes.carried_out(operation, reply[3:5], scope, (revision, slot, ballot))
                return ballot, (code, revision, slot, result)
            return ballot, reply

        _, reply = await self._write_keys(scoped(operation, scope), parse)
        result: TxnResult = reply[3]
        return result

    async def transact(self, work: Work[T]) -> T:
        """Run an atomic read-modify-write over several keys, and return the result of `work`.

        work: an `async def` function that takes a `Transaction`. It reads a consistent snapshot, and its writes are
        committed atomically when it returns. It runs again if a key that it read has changed, so it should have no side
        effects.
        Raises: TooLarge if it reads or writes too many keys; any error from `work`, with nothing written.
        """
        return await transacted(self, work)

    def watch(
        self,
        prefix: Text | None = None,
        *,
        key: Text | None = None,
        start: Text | None = None,
        end: Text | None = None,
        revision: int | None = None,
        after: Event | None = None,
        previous: bool = False,
        puts: bool = True,
        deletes: bool = True,
    ) -> Watch:
        """Return a watch of the keys that begin with `prefix`, of one `key`, or of the keys `start <= key < end`.

        The prefix "config/app" also matches "config/apple". Use `watch_key` for a single key. This call does no I/O.

        revision: the first revision to report, past or future. By default, changes after the watch starts.
        after: resume after this event from a watch of the same keys, possibly within the same revision.
        previous: include the old entry in each event. puts, deletes: which kinds of events to report.
        """
        if key is not None and not prefix is start is end is None:
            raise BadRequest("a watch takes only one of: a key, a prefix, or start and end")
        if revision is not None and to_revision("revision", revision) == 0:
            raise BadRequest("revisions count from 1")
        if after is not None:
            if revision is not None:
                raise BadRequest("a watch takes revision or after, not both")
            if not isinstance(after, Event):
                raise TypeError(f"after must be an event from a watch, not {shown(after)}")
        where = interval(prefix, start, end, self._prefix)
        if key is not None:
            where = Interval(self.whole_key(key), self.whole_key(key) + b"\0")
        options = bool(previous) * protocol.PREVIOUS | (not puts) * protocol.NO_PUT | (not deletes) * protocol.NO_DELETE
        return Watch(self._wire, where, options, revision, self._timeout_s, len(self._prefix), after)

    def watch_key(
        self,
        key: Text,
        *,
        revision: int | None = None,
        after: Event | None = None,
        previous: bool = False,
        puts: bool = True,
        deletes: bool = True,
    ) -> Watch:
        """Return a watch of exactly one key. The other arguments are those of `watch`."""
        return self.watch(key=key, revision=revision, after=after, previous=previous, puts=puts, deletes=deletes)

    def observe(self, key: Text) -> AsyncGenerator[Entry | None, None]:
        """Yield the entry of `key` and then every change to it, with None while it does not exist.

        This continues through failovers and outages. If the reader is so slow that the next change has been compacted,
        it skips to the current entry.
        """
        return observing.of_key(self, to_key(key))

    def observe_range(
        self, prefix: Text | None = None, *, start: Text | None = None, end: Text | None = None
    ) -> AsyncGenerator[Entries, None]:
        """Yield a dict of the entries in a range, and a new one after each revision that changes them.

        The arguments are those of `range`. Each dict is a full copy, so use a `Cache` for thousands of keys.
        """
        return observing.of_range(self, interval(prefix, start, end))

    def scoped(self, prefix: Text) -> Store:
        """Return a view in which every key is relative to `prefix`, on the way in and on the way out."""
        return Store(self._wire, self._prefix + to_bytes("prefix", prefix), self._timeout_s, self._guards)

    def with_timeout(self, timeout_s: float) -> Store:
        """Return a view with a different timeout per call, including retries."""
        return Store(self._wire, self._prefix, to_timeout_s(timeout_s), self._guards)

    def guarded(self, *guards: Compare) -> Store:
        """Return a view whose key writes fail with GuardFailed unless all guards are true.

        With `Lock.guard`, a holder that has unknowingly lost its lock cannot change anything (P27). Reads are not
        guarded. The view refuses `compact` and changes to leases.
        """
        whole = scoped_compares(to_compares("guards", guards), self._prefix)
        return Store(self._wire, self._prefix, self._timeout_s, (*self._guards, *whole))

    def typed(self, codec: Codec[T] | type[T]) -> TypedStore[T]:
        """Return a view whose values are Python values.

        codec: `paxoskv.JSON`, another `Codec`, or a type whose values are validated and stored as JSON: a dataclass, a
        msgspec struct, a pydantic model, or a type such as `list[int]`.
        """
        return TypedStore(self, self, to_codec(codec))
