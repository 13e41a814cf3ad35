"""Views that store Python values."""

import asyncio
from abc import abstractmethod
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from types import TracebackType
from typing import Any, NamedTuple, Self

from paxoskv.client.arguments import (
    NOT_GIVEN,
    NotGiven,
    Text,
    check_delete_condition,
    to_bytes,
    to_key,
    to_pairs,
    to_patience_s,
)
from paxoskv.client.calls.base import Consistency
from paxoskv.client.calls.keys import delete_matching
from paxoskv.client.calls.ranges import RangeCalls
from paxoskv.client.calls.watches import KeyObserver, WatchCalls
from paxoskv.client.conflicts import Conflicts
from paxoskv.client.lease_arguments import LeaseLike, to_ttl_ms
from paxoskv.client.results import CasResult, DeleteResult, Entry, PutResult
from paxoskv.client.tracing.decorators import Subject, traced
from paxoskv.client.transaction import Transaction, transacted
from paxoskv.client.transport.watch_events import Event
from paxoskv.client.typed.class_fields import field_names
from paxoskv.client.typed.codecs import JSON as JSON, Codec as Codec, decode_value
from paxoskv.client.typed.data_keys import LockChanges, is_etcd_lock, is_of_recipe
from paxoskv.client.typed.unknown_fields import UnknownFields
from paxoskv.client.unchecked_reads import reads_for_itself
from paxoskv.client.watch import Watch
from paxoskv.client_process.warn_once import place_of
from paxoskv.errors import BadRequest
from paxoskv.kv.operations import TTL_MS_MAX, Compare

_NO_RETURN = (
    "not written: the function {} has returned None. A function of `update` that changes, keeps or makes a value must"
    " also return it. To store null, or to leave a key missing, use `transact`"
)


class TypedEntry[T](NamedTuple):
    """A key that exists. revision: the revision of its last change, for `cas`."""

    key: bytes
    value: T
    revision: int


class TypedEvent[T](NamedTuple):
    """A change to a key. value: the new value, or None if the key was deleted. event: the undecoded event."""

    key: bytes
    value: T | None
    event: Event

    @property
    def revision(self) -> int:
        """The revision of the change."""
        return self.event.revision


class View(WatchCalls):
    """What a typed view needs of a `Store`."""

    @abstractmethod
    def scoped(self, prefix: Text) -> View: ...

    @abstractmethod
    def with_timeout(self, timeout_s: float) -> View: ...

    @abstractmethod
    def guarded(self, *guards: Compare) -> View: ...

    async def _pause(self, seconds: float) -> None:
        """Sleep. As a call of the store, this runs on the loop even for the blocking client."""
        await asyncio.sleep(seconds)


class TypedTransaction[T]:
    """A `Transaction` whose values are Python values. The work of a typed view's `transact` gets one."""

    def __init__(self, transaction: Transaction, codec: Codec[T]) -> None:
        self._transaction = transaction
        self._codec = codec
        self._values = UnknownFields(codec)

    async def get(self, key: Text) -> T | None:
        """Return the value of `key`, or None if it does not exist. Changes to it are stored only by `put`."""
        data = await self._transaction.get(key)
        return None if data is None else self._values.decode(to_key(key), data)

    async def scan(self, prefix: Text) -> dict[bytes, T]:
        """Return the keys that the view's `scan` would yield, with their values. See `Transaction.scan`."""
        kv, entries = self._transaction._kv, await self._transaction._entries(to_bytes("prefix", prefix))
        return {
            entry.key: self._values.decode(entry.key, entry.value)
            for entry in entries
            if not is_of_recipe(kv, prefix, entry.key) and not is_etcd_lock(kv, entry, self._codec)
        }

    def put(
        self,
        key: Text,
        value: T,
        *,
        lease: LeaseLike | None = None,
        keep_lease: bool = False,
        ttl_s: float | None = None,
        inherit_unknown: bool | None = None,
    ) -> None:
        """Set `key` to `value` when the transaction commits, like the client's `put`.

        What the work has read keeps the stored fields that the class does not know, as in `update`, which also explains
        `inherit_unknown`. Raises: Refused.
        """
        name = to_key(key)
        data = self._values.encode(name, value, inherit_unknown)
        self._transaction.put(name, data, lease=lease, keep_lease=keep_lease, ttl_s=ttl_s)

    def delete(self, key: Text) -> None:
        """Remove `key` when the transaction commits."""
        self._transaction.delete(key)
        self._values.forget(to_key(key))


type TypedWork[T, R] = Callable[[TypedTransaction[T]], Awaitable[R]]
"""What the `transact` of a typed view does."""


class TypedStore[T]:
    """A view created by `typed`. Use the store itself for other calls. Decoding may raise InvalidValue."""

    # The blocking client runs these coroutines on its caller's thread, so they may await only calls of `_store`.

    def __init__(self, keys: View, ranges: RangeCalls, codec: Codec[T]) -> None:
        self._store = keys
        self._ranges = ranges
        self._codec = codec

    def _subject(self) -> Subject:
        return self._store, b"", b""

    @traced("get")
    async def get(self, key: Text, *, consistency: Consistency = "linearizable") -> T | None:
        """Return the value of `key`, or None if it does not exist. Use `find` if None is a possible value."""
        found = await self.find(key, consistency=consistency)
        return None if found is None else found.value

    @traced("find")
    async def find(self, key: Text, *, consistency: Consistency = "linearizable") -> TypedEntry[T] | None:
        """Return the value of `key` and the revision of its last change, None if it does not exist."""
        entry = (await self._store.get(key, consistency=consistency)).entry
        return None if entry is None else decode_entry(self, entry)

    @traced("get_many")
    async def get_many(self, keys: Iterable[Text], *, consistency: Consistency = "linearizable") -> dict[bytes, T]:
        """Return the values of those keys that exist, at one revision."""
        found = await self._store.get_many(keys, consistency=consistency)
        return {key: self._decoded(entry) for key, entry in found.entries.items()}

    @traced("put")
    async def put(
        self,
        key: Text,
        value: T,
        *,
        lease: LeaseLike | None = None,
        keep_lease: bool = False,
        if_absent: bool = False,
        if_present: bool = False,
        ttl_s: float | None = None,
    ) -> PutResult:
        """Set `key` to `value`, like the client's `put`."""
        return await self._store.put(
            key,
            self._codec.encode(value),
            lease=lease,
            keep_lease=keep_lease,
            if_absent=if_absent,
            if_present=if_present,
            ttl_s=ttl_s,
        )

    @traced("put_many")
    async def put_many(
        self,
        items: Mapping[str, T] | Mapping[bytes, T] | Iterable[tuple[Text, T]],
        *,
        lease: LeaseLike | None = None,
        ttl_s: float | None = None,
    ) -> PutResult:
        """Set several keys atomically, like the client's `put_many`."""
        encoded = [(key, self._codec.encode(value)) for key, value in to_pairs(items)]
        return await self._store.put_many(encoded, lease=lease, ttl_s=ttl_s)

    @traced("cas")
    async def cas(
        self,
        key: Text,
        value: T,
        *,
        absent: bool = False,
        revision: int | None = None,
        keep_lease: bool = False,
        ttl_s: float | None = None,
    ) -> CasResult:
        """Set `key` to `value` if it is absent, or was last changed at `revision`, like the client's `cas`.

        Values cannot be compared, because a codec may have several encodings for one value.
        """
        content = self._codec.encode(value)
        return await self._store.cas(key, content, absent=absent, revision=revision, keep_lease=keep_lease, ttl_s=ttl_s)

    @traced("delete")
    async def delete(
        self, key: Text, *, expect: T | NotGiven = NOT_GIVEN, revision: int | NotGiven = NOT_GIVEN
    ) -> DeleteResult:
        """Remove `key`, if it exists and meets the condition, like the client's `delete`.

        expect: costs a read, because a codec may have several encodings for one value, so decoded values are compared.
        """
        check_delete_condition(expect, revision)
        if revision is not NOT_GIVEN:
            return await self._store.delete(key, revision=revision)
        if expect is NOT_GIVEN:
            return await self._store.delete(key)
        raw = self._codec.encode(expect)
        stored = self._codec.decode(raw)  # JSON turns a tuple into a list, for example
        return await delete_matching(
            self._store, key, lambda entry: entry.value == raw or self._decoded(entry) == stored
        )

    @reads_for_itself
    @traced("update")
    async def update(
        self,
        key: Text,
        change: Callable[[T | None], T],
        *,
        ttl_s: float | None = None,
        timeout_s: float | None = None,
        inherit_unknown: bool | None = None,
    ) -> T:
        """Atomically replace the value of `key` (None if absent) with the result of `change`, and return it.

        The key keeps its lease. `change` runs again after a conflict, so it should have no side effects. Stored
        fields that the class does not know are kept, because a newer program may have written them. Those of an inner
        object stay with it if it is changed in place or moved.
        ttl_s: the TTL of the key if this call creates it, as in `incr`. timeout_s: as in `transact`.
        inherit_unknown: whether a different object that replaces one with such fields gets them. Pass True for a
        changed copy of a frozen object, and False to drop them. An item of a list inherits from the one at its index.
        Raises: Refused for such a replacement without `inherit_unknown`; BadRequest if `change` returns None for an
        object, a list, a missing key, or a value of `JSON` other than null. Nothing is written then.
        """
        if ttl_s is not None and to_ttl_ms(ttl_s) > TTL_MS_MAX:  # A node would see it only once the key is absent.
            raise BadRequest(f"the time to live is {ttl_s} s: it must be at most {TTL_MS_MAX // 1000} s")
        conflicts = Conflicts(change, timeout_s, self._store._timeout_s)
        while True:
            entry = (await self._store.get(key)).entry
            values = UnknownFields(self._codec)
            before = None if entry is None else values.decode(entry.key, entry.value)
            after = change(before)
            if after is None and (entry is None or not _may_become_null(self._codec, before, entry.value)):
                raise BadRequest(_NO_RETURN.format(place_of(change)))
            raw = values.encode(to_key(key), after, inherit_unknown)
            if entry is None:
                result = await self._store.cas(key, raw, absent=True, ttl_s=ttl_s)
            else:
                result = await self._store.cas(key, raw, revision=entry.modified, keep_lease=entry.lease != 0)
            if result.succeeded:
                return after
            await self._store._pause(conflicts.next_pause_s())

    @traced("transact")
    async def transact[R](self, work: TypedWork[T, R], *, timeout_s: float | None = None) -> R:
        """Run an atomic read-modify-write like the client's `transact`. `work` takes a `TypedTransaction`."""
        return await transacted(self._store, work, timeout_s, lambda plain: TypedTransaction(plain, self._codec))

    @traced("scan")
    async def scan(self, prefix: Text | None = None) -> AsyncIterator[tuple[bytes, T]]:
        """Yield all keys that begin with `prefix`, with their values, at one revision.

        The keys of locks and other recipes are skipped, unless `prefix` names their directory `NAME/.KIND/`. An
        empty key that is named after its lease, like a lock of etcd's clients, is skipped if it cannot be decoded.
        """
        async for page in self._pages(prefix):
            for entry in page:
                if not is_lock(self, entry):
                    yield entry.key, self._decoded(entry)

    async def _pages(self, prefix: Text | None = None) -> AsyncIterator[Sequence[Entry]]:
        async for page in self._ranges._pages(prefix):
            yield [entry for entry in page if not is_of_recipe(self._store, prefix, entry.key)]

    def watch(
        self,
        prefix: Text | None = None,
        *,
        revision: int | None = None,
        after: Event | None = None,
        previous: bool = False,
    ) -> TypedWatch[T]:
        """Return a watch of the keys that `scan` would yield. The arguments are those of the client's `watch`.

        A deletion has no lease, so that of an etcd client's lock from before the watch is skipped only with `previous`.
        """
        watch = self._store.watch(prefix, revision=revision, after=after, previous=previous)
        return TypedWatch(self, watch, prefix, has_previous=previous)

    def watch_key(
        self, key: Text, *, revision: int | None = None, after: Event | None = None, previous: bool = False
    ) -> TypedWatch[T]:
        """Return a watch of exactly one key. The other arguments are those of `watch`."""
        watch = self._store.watch_key(key, revision=revision, after=after, previous=previous)
        return TypedWatch(self, watch, key, has_previous=previous)

    def observe(self, key: Text) -> AsyncGenerator[T | None]:
        """Yield the value of `key` and then every change to it, with None while it does not exist."""
        entries = KeyObserver(self._store, to_key(key)).items()
        return entries.map(lambda entry: None if entry is None else self._decoded(entry))

    def scoped(self, prefix: Text) -> TypedStore[T]:
        """Return a view in which every key is relative to `prefix`."""
        return self._over(self._store.scoped(prefix))

    def with_timeout(self, timeout_s: float) -> TypedStore[T]:
        """Return a view with a different timeout per call, including retries."""
        return self._over(self._store.with_timeout(timeout_s))

    def guarded(self, *guards: Compare) -> TypedStore[T]:
        """Return a view whose writes fail with GuardFailed unless all guards are true."""
        return self._over(self._store.guarded(*guards))

    def _over(self, view: View) -> TypedStore[T]:
        return TypedStore(view, view, self._codec)

    def _decoded(self, entry: Entry) -> T:
        return decode_value(self._codec, entry.key, entry.value)


class TypedWatch[T]:
    """A `Watch` whose values are decoded. It starts when it is entered, or else with the first iteration.

    Reading raises ValueError for a value that cannot be decoded, and can then continue with the next change.
    """

    def __init__(self, view: TypedStore[T], watch: Watch, prefix: Text | None, *, has_previous: bool) -> None:
        self._view = view
        self._watch = watch
        self._prefix = prefix
        self._locks = lock_changes(view, has_previous=has_previous)

    async def __aenter__(self) -> Self:
        await self._watch.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.aclose()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> TypedEvent[T]:
        return await self._first_shown(self._next_unless_closed)

    @property
    def revision(self) -> int:
        """All changes up to this revision have been read, so a new watch can resume at the next. 0 before the start."""
        return self._watch.revision

    async def next(self, timeout_s: float | None = None) -> TypedEvent[T]:
        """Return the next change. Raises: TimeoutError if none arrives in time. See `Watch.next`."""
        return await self._first_shown(self._reader_within(timeout_s))

    def close(self) -> None:
        """End the watch. It cannot be read any more."""
        self._watch.close()

    async def aclose(self) -> None:
        """End the watch. This alias of `close` is for `contextlib.aclosing`."""
        self.close()

    async def _first_shown(self, read: Callable[[], Awaitable[Event]]) -> TypedEvent[T]:
        while True:
            if not self._locks.includes(event := await read()):
                return decode_event(self._view, event)

    async def _next_unless_closed(self) -> Event:
        if self._watch._is_closed:
            raise StopAsyncIteration
        return await self._next()

    def _reader_within(self, timeout_s: float | None) -> Callable[[], Coroutine[Any, Any, Event]]:
        """Return a function like `_next` whose calls share one timeout, so that skipped changes do not prolong it."""
        patience_s = to_patience_s(timeout_s)
        deadline_s: float | None = None

        async def read() -> Event:
            nonlocal deadline_s
            await self._watch._begun()
            if deadline_s is None and patience_s is not None:
                deadline_s = asyncio.get_running_loop().time() + patience_s
            try:
                async with asyncio.timeout_at(deadline_s):
                    return await self._next()
            except TimeoutError:
                raise TimeoutError(f"no change came within {timeout_s} s") from None

        return read

    async def _next(self) -> Event:
        """Return the next change undecoded, because a blocking client decodes on its caller's thread."""
        while True:
            event = await self._watch.next()
            if not is_of_recipe(self._view._store, self._prefix, event.key):
                return event


def _may_become_null[T](codec: Codec[T], value: object, data: bytes) -> bool:
    """Whether None for a stored value is meant, and does not come from a forgotten `return`.

    An object or a list invites a change in place. For any other value, a type such as `int | None` says that None is
    meant, and other types refuse it. `JSON` declares nothing.
    """
    if codec is JSON:
        return value is None
    kind: type = type(value)
    return not (
        isinstance(value, dict | list | set) or field_names(kind) is not None or data.lstrip().startswith((b"{", b"["))
    )


def store_of[T](view: TypedStore[T]) -> View:
    """Return the store whose values a view decodes."""
    return view._store


def decode_entry[T](view: TypedStore[T], entry: Entry) -> TypedEntry[T]:
    """Decode an entry with the codec of a view."""
    return TypedEntry(entry.key, view._decoded(entry), entry.modified)


def decode_event[T](view: TypedStore[T], event: Event) -> TypedEvent[T]:
    """Decode an event with the codec of a view."""
    return TypedEvent(event.key, None if event.entry is None else view._decoded(event.entry), event)


def is_lock[T](view: TypedStore[T], entry: Entry | None) -> bool:
    """Whether a view hides a key as a lock of etcd's clients. This runs its codec."""
    return is_etcd_lock(view._store, entry, view._codec)


def lock_changes[T](view: TypedStore[T], *, has_previous: bool) -> LockChanges[T]:
    """Return what tells the changes of such locks in one watch of a view."""
    return LockChanges(view._store, view._codec, has_previous=has_previous)
