"""Views that store Python values, and the codecs that convert them to bytes."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol, TypeVar, runtime_checkable

from paxoskv.client.arguments import to_bytes
from paxoskv.client.calls.base import Consistency, LeaseLike, Text
from paxoskv.client.calls.ranges import RangeCalls
from paxoskv.client.events import Event
from paxoskv.client.recipe_keys import etcd_lock_name, is_recipe_key
from paxoskv.client.results import CasResult, DeleteResult, Entry, PutResult
from paxoskv.errors import BadRequest
from paxoskv.untrusted import shown

if TYPE_CHECKING:
    from paxoskv.client.store import Store

T = TypeVar("T")


@runtime_checkable
class Codec(Protocol[T]):
    """Turns values into bytes and back."""

    def encode(self, value: T) -> bytes:
        """Return the bytes of a value. Raises: BadRequest if it cannot be encoded."""

    def decode(self, data: bytes) -> T:
        """Return the value. Raises: ValueError if the bytes cannot be decoded."""


class _Json:
    """Compact JSON in UTF-8. Keys keep their order. NaN is refused, because JSON has none."""

    def encode(self, value: Any) -> bytes:
        """Return the bytes of a value. Raises: BadRequest if it cannot be encoded as JSON."""
        try:
            return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()
        except (TypeError, ValueError, RecursionError) as error:
            raise BadRequest(f"the value cannot be encoded as JSON: {error}") from None

    def decode(self, data: bytes) -> Any:
        """Return the value. Raises: ValueError."""
        return json.loads(data)


JSON: Codec[Any] = _Json()


class TypedEntry(NamedTuple, Generic[T]):
    """A key that exists. revision: the revision of its last change, for `cas`."""

    key: bytes
    value: T
    revision: int


class TypedEvent(NamedTuple, Generic[T]):
    """A change to a key. value: the new value, or None if the key was deleted. event: the undecoded event."""

    key: bytes
    value: T | None
    event: Event


class TypedStore(Generic[T]):
    """A view created by `typed`. Use the store itself for other calls. Decoding may raise ValueError."""

    def __init__(self, keys: Store, ranges: RangeCalls, codec: Codec[T]) -> None:
        self._store = keys
        self._ranges = ranges
        self._codec = codec

    async def get(self, key: Text, *, consistency: Consistency = "linearizable") -> T | None:
        """Return the value of `key`, or None if it does not exist. Use `find` if None is a possible value."""
        found = await self.find(key, consistency=consistency)
        return None if found is None else found.value

    async def find(self, key: Text, *, consistency: Consistency = "linearizable") -> TypedEntry[T] | None:
        """Return the value of `key` and the revision of its last change, None if it does not exist."""
        entry = (await self._store.get(key, consistency=consistency)).entry
        return None if entry is None else TypedEntry(entry.key, self._decoded(entry), entry.modified)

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

    async def cas(
        self, key: Text, value: T, *, absent: bool = False, revision: int | None = None, keep_lease: bool = False
    ) -> CasResult:
        """Set `key` to `value` if it is absent, or was last changed at `revision`, like the client's `cas`.

        Values cannot be compared, because a codec may have several encodings for one value.
        """
        content = self._codec.encode(value)
        return await self._store.cas(key, content, absent=absent, revision=revision, keep_lease=keep_lease)

    async def delete(self, key: Text) -> DeleteResult:
        """Remove `key`, if it exists."""
        return await self._store.delete(key)

    async def update(self, key: Text, change: Callable[[T | None], T]) -> T:
        """Atomically replace the value of `key` (None if absent) with the result of `change`, and return it.

        The key keeps its lease. `change` runs again after a conflict, so it should have no side effects.
        """
        while True:
            entry = (await self._store.get(key)).entry
            after = change(None if entry is None else self._decoded(entry))
            raw = self._codec.encode(after)
            if entry is None:
                result = await self._store.cas(key, raw, absent=True)
            else:
                result = await self._store.cas(key, raw, revision=entry.modified, keep_lease=entry.lease != 0)
            if result.succeeded:
                return after
            await asyncio.sleep(0)

    async def scan(self, prefix: Text | None = None) -> AsyncIterator[tuple[bytes, T]]:
        """Yield all keys that begin with `prefix`, with their values, at one revision.

        The keys of locks and other recipes are skipped, unless `prefix` names their directory `NAME/.KIND/`.
        """
        async for page in self._pages(prefix):
            for item in page:
                yield item

    async def _pages(self, prefix: Text | None = None) -> AsyncIterator[Sequence[tuple[bytes, T]]]:
        async for page in self._ranges._pages(prefix):
            yield [(entry.key, self._decoded(entry)) for entry in page if self._is_data(entry.key, entry, prefix)]

    async def watch(
        self, prefix: Text | None = None, *, revision: int | None = None, after: Event | None = None
    ) -> AsyncGenerator[TypedEvent[T], None]:
        """Yield every change to the keys that `scan` would yield. The watch starts with the first iteration."""
        async with self._store.watch(prefix, revision=revision, after=after) as events:
            async for event in events:
                if self._is_data(event.key, event.entry, prefix):
                    yield TypedEvent(event.key, None if event.entry is None else self._decoded(event.entry), event)

    def _is_data(self, key: bytes, entry: Entry | None, prefix: Text | None) -> bool:
        """Whether a key under `prefix` belongs to the program, and not to a recipe or a lock of etcd's clients."""
        scope = self._store._prefix
        if entry is not None and not entry.value and etcd_lock_name(scope + key, entry.lease):
            return False
        return not is_recipe_key(scope + key, scope + to_bytes("prefix", prefix or b""))

    def _decoded(self, entry: Entry) -> T:
        """Decode the value of an entry. Raises: the codec's ValueError, with the key added to its message."""
        try:
            return self._codec.decode(entry.value)
        except ValueError as error:
            where = f"in the value of the key {shown(entry.key.decode(errors='backslashreplace'))}"
            if isinstance(error, UnicodeDecodeError):
                error.reason += f", {where}"
            else:
                error.args = (f"{error}, {where}",)
            raise
