"""Finds the queues that a caller may read, and reports on them. The state may change between steps."""

from __future__ import annotations

from itertools import islice

from paxoskv.internal.letter_case import folded
from paxoskv.internal.time_budget import Steps
from paxoskv.kv.key_records import Record, header, value_head
from paxoskv.kv.recipe_keys.queue_keys import DIRECTORY, MARK, end_of
from paxoskv.kv.recipe_keys.queue_reports import QueueReport
from paxoskv.node.reads.ls_and_history import SEEK_KEYS
from paxoskv.node.reads.queue_inspection import Inspection, queue_names
from paxoskv.node.reads.view import View

QUEUES = 50
"""The queues in one page."""
_SEEKS = 20
"""A report counts twelve intervals, and finds the first keys of eight."""


def page(
    view: View, prefix: bytes, start: bytes, text: bytes = b"", only_trouble: bool = False
) -> Steps[tuple[list[QueueReport], bytes | None]]:
    """Return a page of the queues that the caller may read, and where the next starts. text: in the `folded` names."""
    found: list[QueueReport] = []
    following = None
    for name in queue_names(view.machine, prefix, start):
        if text in folded(name) and _may_read(view, name):
            if len(found) == QUEUES:
                following = name + MARK
                break
            if (one := (yield from report(view, name))).troubles or not only_trouble:
                found.append(one)
        view.looked_at += SEEK_KEYS
        yield
    view.machine.store.stored(prefix)  # This refuses if the state was dropped meanwhile, and its index with it.
    return [one for one in found if _may_read(view, one.name)], following  # as permitted now (P56)


def report(view: View, name: bytes) -> Steps[QueueReport]:
    """Report on one queue, which the caller has to be allowed to read."""

    def spend(keys: int) -> None:
        view.looked_at += keys

    spend(_SEEKS * SEEK_KEYS)
    return Inspection(view.machine, view.source.timekeeper, name, spend).report()


def first_records(
    view: View, start: bytes, end: bytes, limit: int, value_bytes: int
) -> tuple[list[tuple[bytes, Record]], bytes | None]:
    """Return the first keys of an interval, with the start of each value, and the key after them. Raises: Refusal."""
    view.check(start, end)
    store, records = view.machine.store, list[tuple[bytes, Record]]()
    keys = list(islice(store.stored_keys(start, end), limit + 1))
    view.looked_at += SEEK_KEYS + len(keys)
    for key in keys[:limit]:
        if (packed := store.packed(key)) is not None:
            _, created, modified, version, lease = header(packed)
            records.append((key, (value_head(packed, value_bytes), created, modified, version, lease)))
    return records, keys[limit] if len(keys) > limit else None


def check_consumer(view: View, base: bytes) -> None:
    """Refuse a caller who may not claim from the queue with this directory."""
    if view.machine.rights.is_enforced:
        view.check_read_and_write(base, end_of(base))
    view.machine.store.stored(base)  # This refuses if the state was dropped, and its index with it.


def _may_read(view: View, name: bytes) -> bool:
    return view.may_read(name + DIRECTORY, end_of(name + DIRECTORY))
