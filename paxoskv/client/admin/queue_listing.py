"""Lists a queue's items and schedules in pages, for the library, the commands and the web page.

The queue may change between two reads, so an item that changes its state meanwhile can be missed, or listed twice.
"""

from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from typing import Literal, NamedTuple, get_args

from paxoskv.client.admin.queue_access import Access, Span
from paxoskv.client.results import Entry
from paxoskv.errors import BadRequest
from paxoskv.internal.untrusted_input import shown
from paxoskv.kv.queues.records import Origin, Record, decode
from paxoskv.kv.queues.tallies import Tally, starts_in
from paxoskv.kv.queues.unread import Unread
from paxoskv.kv.recipe_keys.queue_keys import CLAIMS, ITEMS, PARKED, end_of
from paxoskv.net.protocol import prefix_end

PAGE_KEYS = 500

State = Literal["ready", "claimed", "retrying", "parked"]

_FOLDERS: dict[State | None, tuple[bytes, ...]] = {
    None: (ITEMS, PARKED),
    "ready": (ITEMS,),
    "claimed": (CLAIMS,),
    "retrying": (CLAIMS,),
    "parked": (PARKED,),
}
"""The folders whose keys lead to the items in a state, in the order of their names."""


class ListedItem(NamedTuple):
    """An item. `paxoskv.Item` explains the fields. next_s: when a retrying item is ready again."""

    number: int
    value: bytes
    attempts: int
    state: State
    origin: Origin | None
    error: str | None
    earlier: int
    next_s: float | None = None

    @property
    def key(self) -> str:
        """The key that it was put with, which is empty after a plain put."""
        return "" if self.origin is None else self.origin.key


class ListedKey(NamedTuple):
    """A program's key. `paxoskv.Schedule` explains the fields. error: why a worker could not read its schedule."""

    key: str
    value: bytes
    due_s: float
    cron: str | None
    timezone: str | None
    error: str | None


class Page[T](NamedTuple):
    """Some rows, or none. following: the name below the queue's directory at which the next page begins."""

    rows: list[T]
    following: bytes


async def item_pages(
    access: Access, state: State | None, start: bytes = b"", limit: int = PAGE_KEYS
) -> AsyncGenerator[Page[ListedItem]]:
    """Yield the items in a state, or all with the parked ones last, in the order of their numbers."""
    if state not in _FOLDERS:
        raise BadRequest(f"there is no state {shown(state)}: pass one of {', '.join(get_args(State))}, or None for all")
    base = access.keys.base
    for folder in _FOLDERS[state]:
        at: bytes | None = base + max(start, folder)
        end = base + end_of(folder)
        while at is not None and at < end:
            [(entries, at)] = await access.read([Span(at, end, limit)])
            if folder == CLAIMS:
                entries = [claim for claim in entries if claim.expires == (state == "retrying")]
            items = await (_parked(access, entries) if folder == PARKED else _unparked(access, entries))
            yield Page([item for item in items if state in (None, item.state)], (at or end).removeprefix(base))


async def key_pages(
    access: Access, prefix: bytes, start: bytes = b"", limit: int = PAGE_KEYS
) -> AsyncGenerator[Page[ListedKey]]:
    """Yield the keys with a prefix that have a time ahead or an item, in their order."""
    keys = access.keys
    at: bytes | None = max(keys.base + start, keys.record(prefix))
    end = prefix_end(keys.record(prefix))
    while at is not None and at < end:
        [(entries, at)] = await access.read([Span(at, end, limit)])
        records = {
            one.key.removeprefix(keys.records): record for one in entries if (record := decode(one.value, Record))
        }
        numbers = [one.number for one in records.values() if one.look_ms is None]
        stored = await _each(access, [*map(keys.item, numbers), *map(keys.origin, numbers)])
        stored |= await _beside(access, [keys.unread(name) for name, one in records.items() if one.cron])
        rows = []
        for name, record in records.items():
            item, unread = stored.get(keys.item(record.number)), Unread.of(_value(stored, keys.unread(name)), record)
            origin = decode(_value(stored, keys.origin(record.number)), Origin)
            is_removed = origin is not None and origin.is_replaced  # Only its last run is left.
            if record.look_ms is not None or (item is not None and not is_removed):
                key, value = name.decode(errors="backslashreplace"), record.value if item is None else item.value
                error = None if unread is None else unread.error
                rows.append(ListedKey(key, value, record.due_s, record.cron, record.timezone, error))
        yield Page(rows, (at or end).removeprefix(keys.base))


async def _parked(access: Access, entries: Sequence[Entry]) -> list[ListedItem]:
    keys = access.keys
    places = [(*place, entry.value) for entry in entries if (place := keys.split_parked(entry.key))]
    stored = await _parts(access, [number for number, _, _ in places], keys.origin, keys.reason, keys.tally)
    return [_item(access, stored, number, value, attempts, "parked") for number, attempts, value in places]


async def _unparked(access: Access, entries: Sequence[Entry]) -> list[ListedItem]:
    """Describe the items to which some keys of items or of claims belong."""
    keys, stored = access.keys, {entry.key: entry for entry in entries}
    numbers = [number for entry in entries if (number := keys.number_of(entry.key)) is not None]
    stored |= await _each(access, [key for key in map(keys.item, numbers) if key not in stored])
    stored = await _parts(access, numbers, keys.claim, keys.attempts, keys.origin, keys.reason) | stored
    delays = [claim for number in numbers if (claim := stored.get(keys.claim(number))) and claim.expires]
    next_s = await _ends_s(access, delays)
    items = []
    for number in numbers:
        if (value := _value(stored, keys.item(number))) is not None:
            claim, attempts = stored.get(keys.claim(number)), starts_in(_value(stored, keys.attempts(number)))
            state: State = "ready" if claim is None else "retrying" if claim.expires else "claimed"
            item = _item(access, stored, number, value, attempts, state)
            if claim is not None and claim.expires:
                item = item._replace(next_s=next_s[claim.key])
            elif claim is not None and claim.value:
                item = item._replace(error=claim.value.decode(errors="backslashreplace"))
            items.append(item)
    return items


def _item(
    access: Access, stored: Mapping[bytes, Entry], number: int, value: bytes, attempts: int, state: State
) -> ListedItem:
    keys = access.keys
    origin, reason, tally = (_value(stored, key(number)) for key in (keys.origin, keys.reason, keys.tally))
    error, earlier = (
        reason.decode(errors="backslashreplace") if reason else None,
        (decode(tally, Tally) or Tally()).earlier,
    )
    return ListedItem(number, value, attempts, state, decode(origin, Origin), error, earlier)


async def _ends_s(access: Access, delays: Sequence[Entry]) -> dict[bytes, float]:
    """Return when each key expires. Their lease fields are deadlines in milliseconds, so one answer dates all."""
    if not delays:
        return {}
    last = max(delays, key=lambda entry: entry.lease)
    last_s = await access.end_s(last)
    return {entry.key: last_s - (last.lease - entry.lease) / 1000 for entry in delays}


async def _parts(access: Access, numbers: Sequence[int], *kinds: Callable[[int], bytes]) -> dict[bytes, Entry]:
    return await _beside(access, *([kind(number) for number in numbers] for kind in kinds))


async def _beside(access: Access, *folders: Sequence[bytes]) -> dict[bytes, Entry]:
    """Read some sorted keys of each folder. One range has them all, unless many other keys lie between them."""
    wanted = [keys for keys in folders if keys]
    found = await access.read([Span(keys[0], keys[-1] + b"\0", len(keys)) for keys in wanted])
    rest = [key for keys, (_, at) in zip(wanted, found, strict=True) if at is not None for key in keys if key >= at]
    return {entry.key: entry for entries, _ in found for entry in entries} | await _each(access, rest)


async def _each(access: Access, keys: Sequence[bytes]) -> dict[bytes, Entry]:
    return {entry.key: entry for entries, _ in await access.read(list(map(Span.of, keys))) for entry in entries}


def _value(stored: Mapping[bytes, Entry], key: bytes) -> bytes | None:
    return None if (entry := stored.get(key)) is None else entry.value
