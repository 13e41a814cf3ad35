"""Reads and writes the keys of a queue, for puts with a key or a time. `records` decides what to write."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Iterable, Sequence
from datetime import UTC, datetime, tzinfo
from functools import lru_cache
from typing import Any, NamedTuple

from paxoskv.client import internals_for_recipes, ops
from paxoskv.client.arguments import Text, to_bytes
from paxoskv.client.results import Entry
from paxoskv.client.steps import WholeKeys, scoped
from paxoskv.client.store import Store
from paxoskv.errors import BadRequest, TooLarge
from paxoskv.internal.untrusted_input import shown
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.jobs.schedules import Cron, to_zone
from paxoskv.recipes.queue import records as queue_records
from paxoskv.recipes.queue.clock_check import AHEAD_S_MAX, seconds_ahead
from paxoskv.recipes.queue.records import KeyItem, KeyState, Origin, Record, Writes, decode

KEY_BYTES_MAX = 512
VALUE_BYTES_MAX = 16 * 1024
"""A move copies a value up to twice, and one transaction moves 25 keys."""

_EARLIEST = datetime.min.replace(tzinfo=UTC)
_CRON_CACHE = 4096
_INTERVAL_ADVICE = "list the times instead, or let the work put its key again with `at`"


class Schedule(NamedTuple):
    """What a queue has under a key.

    due_s: the next time, in seconds since 1970. It is in the past once the item of a single time is in the queue.
    cron, timezone: both None for a single item.
    """

    value: bytes
    due_s: float
    cron: str | None
    timezone: str | None


@lru_cache(_CRON_CACHE)
def cron_of(expression: str, timezone: str | None) -> Cron:
    """Return the periods of a stored cron expression. Many customers choose the same one. Raises: BadRequest."""
    return Cron(expression, UTC if timezone is None else to_zone(timezone), interval_advice=_INTERVAL_ADVICE)


class KeyedItems:
    """The keys of one queue. what: the queue's name in messages."""

    def __init__(self, kv: Store, keys: QueueLayout, what: str) -> None:
        self._kv = kv
        self._keys = keys
        self._what = what

    async def put(
        self, value: Text, key: Text | None, at: datetime | None, cron: str | None, timezone: str | tzinfo | None
    ) -> None:
        """Add a key, or replace what it has not begun. See `Queue.put`."""
        if cron is None and timezone is not None:
            raise BadRequest("timezone belongs to cron: give `at` a time zone of its own, as datetime.now(UTC) has")
        if cron is not None and (at is not None or key is None):
            raise BadRequest("cron needs a key, by which you can change or remove it, and takes no `at`")
        name, content = _made_up_key() if key is None else _to_key(key), _to_value(value)
        new: Record | None
        if cron is not None:
            new = await self._repeated(content, cron, timezone)
        else:
            new = None if at is None else queue_records.scheduled_for(_to_time_s(at), content)
        while True:
            state = KeyState(name, 0, None, None) if key is None else await self._state_of(name)
            writes = await self._writes_of_put(state, content, new)
            if not writes or await self._apply(state, [*writes, self._marking()]):
                return

    async def putting(self, values: Sequence[Text], at: datetime | None) -> ops.Operation[Any]:
        """Return the operation that adds items. See `Queue.putting`."""
        keys = self._keys
        writes: Writes = []
        if at is not None:
            due_s, batch = _to_time_s(at), _made_up_key()
            for place, content in enumerate(map(_to_value, values)):
                # Keys of one time move in the order of their names.
                state = KeyState(b"%b-%04x" % (batch, place), 0, None, None)
                writes += queue_records.write_record(keys, state, queue_records.scheduled_for(due_s, content))
            writes += [self._marking()] * bool(values)
        elif contents := [to_bytes("value", value) for value in values]:
            first = (await self._kv.incr(keys.last, len(contents))).value - len(contents) + 1
            writes = [ops.put(keys.item(number), content) for number, content in enumerate(contents, first)]
        return WholeKeys(scoped(ops.txn(then=writes), internals_for_recipes.prefix(self._kv)))

    async def remove(self, key: Text) -> bool:
        """Remove a key with its item, and return whether it existed."""
        name = _to_key(key)
        while True:
            state = await self._state_of(name)
            if not state.modified or await self._apply(state, queue_records.remove(self._keys, state)):
                return state.exists

    async def scheduled(self, prefix: Text) -> AsyncIterator[list[tuple[str, Schedule]]]:
        """Yield the keys with a prefix, in their order and in pages."""
        keys = self._keys
        async for page in internals_for_recipes.pages(self._kv, keys.record(to_bytes("prefix", prefix))):
            records = {entry.key: record for entry in page if (record := decode(entry, Record))}
            items = await read_each(
                self._kv, [keys.item(one.number) for one in records.values() if one.look_ms is None]
            )
            found = []
            for whole, record in records.items():
                item = items.get(keys.item(record.number))
                if record.look_ms is not None or item is not None:
                    key = whole.removeprefix(keys.records).decode(errors="backslashreplace")
                    value = record.value if item is None else item.value
                    found.append((key, Schedule(value, record.due_s, record.cron, record.timezone)))
            yield found

    async def states_of(self, names: Sequence[bytes]) -> list[KeyState]:
        """Read keys. The reads need not agree, because a write that is decided from them checks `unchanged`."""
        keys = self._keys
        entries = await read_each(self._kv, map(keys.record, names))
        records = [decode(entries.get(keys.record(name)), Record) for name in names]
        items = await self._items_among([record.number for record in records if record and record.number])
        states = []
        for name, record in zip(names, records, strict=True):
            entry, item = entries.get(keys.record(name)), items.get(record.number) if record else None
            is_own = item is not None and not item.origin.has_left and item.origin.key.encode() == name
            states.append(KeyState(name, entry.modified if entry else 0, record, item if is_own else None))
        return states

    async def _items_among(self, numbers: list[int]) -> dict[int, KeyItem]:
        """Read the items that exist and have an origin. Most have gone, so the rest is read only for the others."""
        keys = self._keys
        items = await read_each(self._kv, map(keys.item, numbers))
        numbers = [number for number in numbers if keys.item(number) in items]
        more = await read_each(self._kv, [*map(keys.origin, numbers), *map(keys.claim, numbers)])
        return {
            number: KeyItem(number, items[keys.item(number)], origin, more.get(keys.claim(number)))
            for number in numbers
            if (origin := decode(more.get(keys.origin(number)), Origin))
        }

    async def _state_of(self, name: bytes) -> KeyState:
        [state] = await self.states_of([name])
        return state

    async def _writes_of_put(self, state: KeyState, value: bytes, new: Record | None) -> Writes:
        if new is not None:
            return queue_records.put_scheduled(self._keys, state, new)
        now_s = clock_periods.now_s()
        if (writes := queue_records.put_now(self._keys, state, value, now_s)) is not None:
            return writes
        number = (await self._kv.incr(self._keys.last)).value
        return queue_records.put_item(self._keys, state, number, value, now_s)

    async def _apply(self, state: KeyState, writes: Writes) -> bool:
        return (await self._kv.txn(compare=state.unchanged(self._keys), then=writes)).succeeded

    def _marking(self) -> ops.Operation[Any]:
        """Return the write by which nodes find a queue, for a put that draws no number."""
        return ops.put(self._keys.last, b"0", if_absent=True)

    async def _repeated(self, value: bytes, cron: str, timezone: str | tzinfo | None) -> Record:
        if not isinstance(cron, str):
            raise TypeError(f"the cron expression must be a str such as '30 3 * * *', not {shown(cron)}")
        expression, zone = " ".join(cron.split()), _to_zone_name(timezone)
        periods = cron_of(expression, zone)
        if ahead_s := await seconds_ahead(self._kv):
            raise BadRequest(
                f"nothing was put into {self._what}: this machine's clock is {ahead_s:.0f} s ahead of every node's, so"
                f" the schedule would skip its next times. Set the clocks to within {AHEAD_S_MAX:g} s of each other"
            )
        return queue_records.scheduled_for(periods.at(clock_periods.now_s()).end_s, value, expression, zone)


async def read_each(kv: Store, names: Iterable[bytes]) -> dict[bytes, Entry]:
    """Return the entries of the keys that exist. This saves a round trip of `get_many`, but their revisions differ."""
    found = await asyncio.gather(*map(kv.get, names))
    return {one.entry.key: one.entry for one in found if one.entry is not None}


def _made_up_key() -> bytes:
    return b"~" + os.urandom(16).hex().encode()


def _to_key(key: Text) -> bytes:
    name = to_bytes("key", key)
    if not name:
        raise BadRequest("the key is empty: give it at least 1 byte, or pass None for an item without a key")
    if len(name) > KEY_BYTES_MAX:
        raise TooLarge(f"the key has {len(name)} bytes, but a key of a queue may have {KEY_BYTES_MAX}: shorten it")
    if name.decode(errors="replace").encode() != name:
        raise BadRequest(f"the key {name!r:.40} is not UTF-8: the keys of a queue are text, so encode it, as with hex")
    return name


def _to_value(value: Text) -> bytes:
    content = to_bytes("value", value)
    if len(content) > VALUE_BYTES_MAX:
        raise TooLarge(
            f"the value has {len(content):,} bytes, but an item with a key or a time may have {VALUE_BYTES_MAX:,}:"
            " store the data in a key of the store, and put only that key's name"
        )
    return content


def _to_time_s(at: datetime) -> float:
    if not isinstance(at, datetime):
        raise TypeError(f"at must be a datetime, such as datetime.now(UTC) + timedelta(hours=1), not {shown(at)}")
    if at.utcoffset() is None:
        raise BadRequest(
            f"at={at} has no time zone, so each machine could read it as another time: use datetime.now(UTC), or give"
            " it a tzinfo"
        )
    if at < _EARLIEST:
        raise BadRequest(f"at={at} is before the year 1 in UTC, so its item could have no `due`: pass a later time")
    return at.timestamp()


def _to_zone_name(given: str | tzinfo | None) -> str | None:
    """Return the name by which any worker finds a zone, or None for UTC. Raises: TypeError, BadRequest."""
    zone = UTC if given is None else to_zone(given)
    name: str | None = "UTC" if zone == UTC else getattr(zone, "key", None)
    if name is None:
        raise BadRequest(f"the time zone {shown(given)} has no name to store: pass one like 'Europe/Berlin'")
    return None if name == "UTC" else name
