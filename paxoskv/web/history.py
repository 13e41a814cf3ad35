"""Old values and recent changes for the web page, newest first."""

from __future__ import annotations

from typing import Any

from paxoskv.internal.time_budget import Steps
from paxoskv.kv.key_records import LEASE, MODIFIED, VALUE, Record
from paxoskv.node.reads.ls_and_history import KeyChange
from paxoskv.web.entry_encoding import PREVIEW_BYTES, VALUE_BYTES_SHOWN, entry, version
from paxoskv.web.key_edits import may_change
from paxoskv.web.local_reads import State, Work

CHANGES = 50
_REVISIONS = 1000
"""The number of revisions that one step examines."""


class NoValue(LookupError):
    """The key does not exist, or did not exist at that revision."""


def key(wanted: bytes, revision: int) -> Work:
    """Return the work that describes a key at a revision, or now if that is 0."""

    def work(state: State) -> Steps[dict[str, Any]]:
        if not revision:
            record = state.listing.record(wanted)
            described = entry(state, wanted, record, VALUE_BYTES_SHOWN) | {
                "may_change": may_change(state.node, state.view.caller, wanted)
            }
            return described | {"mark": None} if record and record[LEASE] else described
        return version(state, wanted, (yield from _record_at(state, wanted, revision)), VALUE_BYTES_SHOWN)

    return work


def value(wanted: bytes, revision: int) -> Work:
    """Return the work that reads a key's whole value at a revision, or now if that is 0. Raises: NoValue."""

    def work(state: State) -> Steps[dict[str, Any]]:
        record = yield from _record_at(state, wanted, revision or state.node.state.revision)
        if record is None:
            raise NoValue("there is no such key" if not revision else f"there was no such key at revision {revision}")
        return {"value": record[VALUE]}  # not copied before there is memory for it

    return work


def _record_at(state: State, wanted: bytes, revision: int) -> Steps[Record | None]:
    """The version that a key had where the history begins is still there, although its own revision is compacted."""
    if revision < state.node.state.compacted_revision:
        yield from state.view.index()  # first, because the history may get shorter meanwhile
        oldest = yield from state.view.record_at(wanted, state.node.state.compacted_revision)
        if oldest is not None and oldest[MODIFIED] <= revision:
            return oldest
    return (yield from state.view.record_at(wanted, revision))


def changes(wanted: bytes, before: int) -> Work:
    """Return the work that lists a key's latest versions before a revision, or up to now if that is 0."""

    def work(state: State) -> Steps[dict[str, Any]]:
        found = yield from state.listing.changes(wanted, before, CHANGES + 1)
        described = []
        for change in found[:CHANGES]:
            described.append(_described(state, wanted, change))
            yield
        return {"changes": described, "next": found[CHANGES - 1].revision if len(found) > CHANGES else None}

    return work


def recent(prefix: bytes) -> Work:
    """Return the work that lists the latest changes below a prefix that the visitor may read."""

    def work(state: State) -> Steps[dict[str, Any]]:
        described: list[dict[str, Any]] = []
        before = state.node.state.revision + 1
        while len(described) < CHANGES and before > state.node.state.compacted_revision + 1 and not state.is_late:
            first = before - _REVISIONS
            for changed, change in state.listing.changes_below(prefix, first, before, CHANGES - len(described)):
                described.append(_described(state, changed, change))
                yield
            before = first
            yield
        return {"changes": described}

    return work


def _described(state: State, changed: bytes, change: KeyChange) -> dict[str, Any]:
    when = {"revision": change.revision, "time_s": state.time_s(change.revision), "has_expired": change.has_expired}
    return version(state, changed, change.record, PREVIEW_BYTES) | when
