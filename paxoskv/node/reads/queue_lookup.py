"""Finds the queues through the store's index, and counts their items. The state may change between steps.

The order of the keys gives most counts without a visit to any item. Only the claims are visited, because nothing but
its lease field tells a worker's claim from the delay of a retry.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from itertools import islice

from paxoskv.internal.letter_case import folded
from paxoskv.internal.time_budget import Steps
from paxoskv.kv.key_records import CREATED, LEASE, MODIFIED, header, is_deadline
from paxoskv.kv.recipe_keys import queue_reports
from paxoskv.kv.recipe_keys.queue_keys import DIRECTORY, FREE_KINDS, MARK, QueueLayout, end_of
from paxoskv.kv.recipe_keys.queue_reports import QueueReport, Trouble
from paxoskv.kv.state.store import Store
from paxoskv.kv.state_machine import Machine
from paxoskv.net.protocol import prefix_end
from paxoskv.node.keys.revision_times import Times
from paxoskv.node.reads.ls_and_history import SEEK_KEYS
from paxoskv.node.reads.view import View

QUEUES = 50
"""The queues in one page."""
_CHUNK = 100
"""The claims that are visited in one step."""
_SEEKS = 9
"""A report counts four intervals, and finds the first keys of five."""


def page(view: View, prefix: bytes, start: bytes, text: bytes = b"") -> Steps[tuple[list[QueueReport], bytes | None]]:
    """Return a page of the queues that the caller may read, and where the next starts. text: in the `folded` names."""
    found: list[QueueReport] = []
    following = None
    for name in _all_names(view.machine, prefix, start):
        if text in folded(name) and _may_read(view, name):
            if len(found) == QUEUES:
                following = name + MARK
                break
            found.append((yield from _report(view, name)))
        view.looked_at += SEEK_KEYS
        yield
    view.machine.store.stored(prefix)  # This refuses if the state was dropped meanwhile, and its index with it.
    return [report for report in found if _may_read(view, report.name)], following  # as permitted now (P56)


def check_consumer(view: View, base: bytes) -> None:
    """Refuse a caller who may not claim from the queue with this directory."""
    if view.machine.rights.is_enforced:
        view.check_read_and_write(base, end_of(base))
    view.machine.store.stored(base)  # This refuses if the state was dropped, and its index with it.


def count(machine: Machine, times: Times) -> Steps[dict[Trouble, int]]:
    """Return how many queues have each kind of trouble."""
    counts: dict[Trouble, int] = {"parked": 0, "overdue": 0}
    for name in _all_names(machine, b"", b""):
        keys = QueueLayout(name + DIRECTORY)
        counts["parked"] += _first(machine.store, keys.all_parked) is not None
        counts["overdue"] += _is_overdue(machine.store, keys, times)
        yield
    return counts


def _all_names(machine: Machine, prefix: bytes, start: bytes) -> Iterator[bytes]:
    at = max(prefix, start)
    while (key := next(machine.store.recipes.queue_marks.irange(at), None)) and key.startswith(prefix):
        at = key + b"\0"
        yield key.removesuffix(MARK)


def _may_read(view: View, name: bytes) -> bool:
    return view.may_read(name + DIRECTORY, prefix_end(name + DIRECTORY))


def _report(view: View, name: bytes) -> Steps[QueueReport]:
    keys = QueueLayout(name + DIRECTORY)
    claimed, retrying = yield from _count_claims(view, keys)
    store, times, now_s = view.machine.store, view.source.timekeeper.times, time.time()
    created = _first_ready(store, keys)
    waiting, items, parked = (
        store.stored_count(folder, prefix_end(folder)) for folder in (keys.all_waiting, keys.items, keys.all_parked)
    )
    ready = max(items - claimed - retrying, 0)  # Items may have been finished since their claims were counted.
    put_s = view.time_s(created, now_s) if created and ready else None
    ages_s = None if put_s is None else max(now_s - put_s, 0.0), _due_for_s(store, keys, times, now_s)
    age_s = max((one for one in ages_s if one is not None), default=None)
    due = store.stored_count(keys.all_waiting, keys.waiting(int(now_s * 1000) + 1, b""))
    view.looked_at += _SEEKS * SEEK_KEYS
    return QueueReport(
        name, waiting - due, ready + due, claimed, retrying, parked, age_s, _is_overdue(store, keys, times)
    )


def _count_claims(view: View, keys: QueueLayout) -> Steps[tuple[int, int]]:
    """Return how many items a worker has, and how many await a retry."""
    claimed = retrying = 0
    for claims in _chunks(view, keys.claims):
        packed = view.machine.store.packed
        for key in claims:
            if (claim := packed(key)) and packed(keys.items + key.removeprefix(keys.claims)):
                if is_deadline(header(claim)[LEASE]):
                    retrying += 1
                else:
                    claimed += 1
        if len(claims) == _CHUNK:
            yield
    return claimed, retrying


def _first_ready(store: Store, keys: QueueLayout) -> int | None:
    """Return the revision that has created the first item without a claim."""
    lanes = (store.recipes.free_items.between(kind, keys.items, prefix_end(keys.items)) for kind in FREE_KINDS)
    first = min(filter(None, (next(lane, None) for lane in lanes)), default=None)
    return None if first is None or (item := store.packed(first)) is None else int(header(item)[CREATED])


def _chunks(view: View, folder: bytes) -> Iterator[list[bytes]]:
    at, end = folder, prefix_end(folder)
    while chunk := list(islice(view.machine.store.stored_keys(at, end), _CHUNK)):
        view.looked_at += 2 * len(chunk)  # each with its claim or its item
        yield chunk
        at = chunk[-1] + b"\0"


def _due_for_s(store: Store, keys: QueueLayout, times: Times, now_s: float) -> float | None:
    """Return for how long the first waiting key has been due. One with a time in the past is due only since its put."""
    key = _first(store, keys.all_waiting)
    if key is None or (packed := store.packed(key)) is None:
        return None
    due_s = max(keys.split_waiting(key)[0] / 1000, min(times.of(header(packed)[CREATED], now_s) or 0.0, now_s))
    return now_s - due_s if due_s <= now_s else None


def _is_overdue(store: Store, keys: QueueLayout, times: Times) -> bool:
    """Whether a key has been due for long, and the queue has stood still. Each pick beside a due key writes `turn`."""
    now_s = time.time()
    if (due_for_s := _due_for_s(store, keys, times, now_s)) is None or due_for_s < queue_reports.OVERDUE_S:
        return False
    turn = store.packed(keys.turn)
    picked_s = None if turn is None else times.of(header(turn)[MODIFIED], now_s)
    return picked_s is None or now_s - picked_s >= queue_reports.OVERDUE_S


def _first(store: Store, folder: bytes) -> bytes | None:
    return next(store.stored_keys(folder, prefix_end(folder)), None)
