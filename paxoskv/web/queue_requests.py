"""Answers the page's requests about one queue: its items and schedules, and the changes to them."""

import time
from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing
from typing import Any, get_args

from paxoskv.client.admin import queue_listing, queue_tending
from paxoskv.client.admin.queue_listing import ListedItem, ListedKey, Page, State as ItemState
from paxoskv.internal.time_budget import Steps
from paxoskv.kv.permissions import READ, WRITE
from paxoskv.kv.recipe_keys.queue_keys import NUMBER_DIGITS, digits, end_of, is_number
from paxoskv.node.reads import queue_lookup
from paxoskv.web.entry_encoding import name, readable, to_id
from paxoskv.web.history import NoValue
from paxoskv.web.local_reads import SEARCH_S, State
from paxoskv.web.lock_and_lease_lists import described_queue
from paxoskv.web.queue_access import PageAccess
from paxoskv.web.read_requests import BadParameter, Query, key_in, text_in

ROWS = 25
"""A page ends once it has this many items, and this many schedules."""
VALUE_BYTES = 500

_CHORES = {
    "requeue": queue_tending.REQUEUE_PARKED,
    "discard": queue_tending.DISCARD_PARKED,
    "empty": queue_tending.CLEAR,
}


async def contents(access: PageAccess, query: Query) -> dict[str, Any]:
    """Describe a queue with a page of its items and one of its schedules. Raises: BadParameter, NoValue, Refusal."""
    state, prefix = next((one for one in get_args(ItemState) if one == query.get("state")), None), text_in(query)
    found = await access.run(lambda state: _report(state, access))
    pages = queue_listing.item_pages(access, state, key_in(query, "after"), ROWS)
    items, after = await _first(pages, lambda item: item.key.startswith(prefix))
    keys, start = await _first(
        queue_listing.key_pages(access, prefix.encode(), key_in(query, "from"), ROWS), lambda _: True
    )
    return found | {
        "items": [_item(access, item) for item in items],
        "next": after and to_id(after),
        "schedules": list(map(_schedule, keys)),
        "next_from": start and to_id(start),
    }


async def change(access: PageAccess, sent: Mapping[str, Any]) -> dict[str, Any]:
    """Change a queue. A change of many items ends after SEARCH_S, and says where it goes on. Raises: as `contents`."""
    action, number, key, after = (sent.get(field) for field in ("action", "number", "key", "after"))
    following = None
    match action, number, key, after:
        case "pause" | "resume", None, None, None:
            changed: int = await queue_tending.set_paused(access, action == "pause")
        case "requeue" | "discard", str(), None, None:
            changed = await (queue_tending.requeue if action == "requeue" else queue_tending.discard)(
                access, _to_number(number)
            )
        case "discard", None, str(), None:
            changed = await queue_tending.cancel(access, key.encode())
        case "requeue" | "discard" | "empty", None, None, str() | None:
            changed, following = await _work_on(access, _CHORES[action], key_in(sent, "after") if after else None)
        case _:
            raise BadParameter("changing a queue needs pause, resume, empty, or requeue or discard with any number")
    return {"revision": access.revision, "changed": int(changed), "next": following and to_id(following)}


def _to_number(text: str) -> int:
    try:
        return queue_tending.to_number(text)
    except ValueError as error:
        raise BadParameter(str(error)) from None


async def _work_on(access: PageAccess, chore: queue_tending.Chore, after: bytes | None) -> tuple[int, bytes | None]:
    """Return how many items were changed, and the chore's `Place` as the digits of `last` followed by `name`."""
    place, total, until_s = None, 0, time.monotonic() + SEARCH_S
    if after is not None:
        if not is_number(after[:NUMBER_DIGITS]):
            raise BadParameter("after must be the `next` of an earlier answer")
        place = queue_tending.Place(after[NUMBER_DIGITS:], int(after[:NUMBER_DIGITS], 16))
    async with aclosing(queue_tending.steps(access, chore, place)) as steps:
        async for changed, place in steps:
            total += changed
            if time.monotonic() >= until_s:
                return total, digits(place.last) + place.name
    return total, None


def _report(state: State, access: PageAccess) -> Steps[dict[str, Any]]:
    rights, user, base = state.node.state.rights, state.node.user_of(state.view.caller), access.keys.base
    if state.listing.record(access.keys.last) is None:
        raise NoValue("there is no such queue")
    report = yield from queue_lookup.report(state.view, access.name)
    may_change = user is not None and rights.allows_all(user, [(one, base, end_of(base)) for one in (READ, WRITE)])
    changes = {"may_change": may_change and not access.awaits_upgrade, "awaits_upgrade": access.awaits_upgrade}
    return {**described_queue(report), **changes, "mark": None}


async def _first[T](pages: AsyncGenerator[Page[T]], is_wanted: Callable[[T], bool]) -> tuple[list[T], bytes | None]:
    """Return ROWS rows or a few more, or those that were found in SEARCH_S, and where any further ones begin."""
    rows: list[T] = []
    following, until_s = None, time.monotonic() + SEARCH_S
    async with aclosing(pages):
        async for page in pages:
            wanted = list(filter(is_wanted, page.rows))
            if following is not None and ((wanted and len(rows) >= ROWS) or time.monotonic() >= until_s):
                return rows, following
            rows, following = rows + wanted, page.following
    return rows, None


def _item(access: PageAccess, item: ListedItem) -> dict[str, Any]:
    keys = access.keys
    stored = keys.parked(item.number) + b"%d" % item.attempts if item.state == "parked" else keys.item(item.number)
    return {
        "number": str(item.number),  # JavaScript would round a large one.
        "id": to_id(stored),
        "state": item.state,
        "attempts": item.attempts,
        "key": item.origin and name(item.key.encode()),
        "due_s": item.origin and item.origin.due_s,
        "next_s": item.next_s,
        "error": item.error,
        "earlier": item.earlier,
        **_value(item.value),
    }


def _schedule(listed: ListedKey) -> dict[str, Any]:
    _, value, due_s, cron, timezone, _ = listed
    times = {"due_s": due_s, "cron": cron, "timezone": timezone}
    return {"key": name(listed.key.encode()), "text": listed.key, **times, "error": listed.error, **_value(value)}


def _value(value: bytes) -> dict[str, Any]:
    return {"value": readable(value, VALUE_BYTES), "is_cut": len(value) > VALUE_BYTES}
