"""Parses the page's read requests into a key range and the work that reads it, such as listing a folder."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from operator import itemgetter
from typing import Any

from paxoskv.internal.letter_case import folded
from paxoskv.internal.time_budget import Steps
from paxoskv.net.protocol import prefix_end
from paxoskv.node.reads.ls_and_history import Sized
from paxoskv.web import history, lock_and_lease_lists
from paxoskv.web.entry_encoding import PREVIEW_BYTES, entry, from_id, identity, name, to_id
from paxoskv.web.local_reads import ReadRequest, State, Work

TEXT_CHARS_MAX = 1024
_NUMBER = re.compile(r"[0-9]{1,20}")

Query = Mapping[str, str]

ROWS = 100
NAMES_BYTES_MAX = 64 << 10
"""The total size of the names in one answer. Long names reduce the number of rows, to a minimum of one."""
_CHUNK = 1000
_KEYS, _BYTES = itemgetter(1), itemgetter(3)  # of a `Sized`


class BadParameter(ValueError):
    """A query parameter is invalid."""


def _below(query: Query, work: Callable[[bytes], Work]) -> ReadRequest:
    prefix = key_in(query, "prefix")
    return ReadRequest(prefix, prefix_end(prefix), work(prefix))


def _about(query: Query, work: Callable[[bytes], Work]) -> ReadRequest:
    key = key_in(query, "id")
    if not key:
        raise BadParameter("id is required")
    return ReadRequest(key, key + b"\0", work(key))


def _keys(query: Query) -> ReadRequest:
    after, text = key_in(query, "after"), text_in(query)
    if text:
        return _below(query, lambda prefix: search(prefix, after, text))
    return _below(query, lambda prefix: rows(prefix, after, query.get("flat") == "1"))


READS: Mapping[str, Callable[[Query], ReadRequest]] = {
    "keys": _keys,
    "sizes": lambda query: _below(query, largest),
    "key": lambda query: _about(query, lambda key: history.key(key, _number(query, "revision"))),
    "value": lambda query: _about(query, lambda key: history.value(key, _number(query, "revision"))),
    "history": lambda query: _about(query, lambda key: history.changes(key, _number(query, "before"))),
    "recent": lambda query: _below(query, history.recent),
    "leases": lambda query: ReadRequest(
        b"", b"", lock_and_lease_lists.leases(_number(query, "after")), is_for_admins=True
    ),
    "jobs": lambda query: _below(
        query, lambda prefix: lock_and_lease_lists.jobs(prefix, key_in(query, "after"), text_in(query))
    ),
    "queues": lambda query: _below(
        query,
        lambda prefix: lock_and_lease_lists.queues(prefix, key_in(query, "after"), text_in(query), "trouble" in query),
    ),
    "locks": lambda query: _below(
        query, lambda prefix: lock_and_lease_lists.locks(prefix, key_in(query, "after"), text_in(query))
    ),
}


def key_in(query: Query, name: str) -> bytes:
    """Return the key or the prefix in a parameter. Raises: BadParameter."""
    try:
        return from_id(query.get(name, ""))
    except ValueError as error:
        raise BadParameter(f"{name}: {error}") from None


def _number(query: Query, name: str) -> int:
    text = query.get(name, "0")
    if not _NUMBER.fullmatch(text):
        raise BadParameter(f"{name} must be a number")
    return int(text)


def text_in(query: Query) -> str:
    """Return the text of a search. Raises: BadParameter."""
    text = query.get("text", "")
    if len(text) > TEXT_CHARS_MAX:
        raise BadParameter(f"text must have at most {TEXT_CHARS_MAX} characters")
    return text


# Lists the keys and folders directly below a prefix, and searches the names of all keys below it


def rows(prefix: bytes, after: bytes, is_flat: bool) -> Work:
    """Return the work that lists the folders and keys below a prefix, starting at `after`."""

    def work(state: State) -> Steps[dict[str, Any]]:
        listing, size_bytes, following = state.listing, 0, None
        found: list[dict[str, Any]] = []
        for some in listing.children(prefix, after, is_flat):
            yield
            for child, count, is_folder in some:
                size_bytes += len(child)
                if found and (len(found) == ROWS or size_bytes > NAMES_BYTES_MAX):
                    following = to_id(child)
                    break
                if is_folder:
                    found.append({"folder": name(child), **identity(child), "count": count})
                elif (record := listing.record(child)) is not None:
                    found.append(entry(state, child, record, PREVIEW_BYTES))
                yield
            if following is not None:
                break
        total = yield from listing.count(prefix)
        return {"rows": found, "next": following, "total": total, "is_partial": False}

    return work


def largest(prefix: bytes) -> Work:
    """Return the work that lists the largest folders and keys below a prefix."""

    def work(state: State) -> Steps[dict[str, Any]]:
        kept: list[Sized] = []  # the smallest first
        measured = size_bytes = 0
        is_partial = False

        def gives_up() -> bool:
            nonlocal is_partial
            is_partial = state.is_out_of_time
            return is_partial

        for some in state.listing.sizes(prefix, b"", gives_up):
            measured, size_bytes = measured + sum(map(_KEYS, some)), size_bytes + sum(map(_BYTES, some))
            kept = sorted(kept + some, key=_BYTES)[-ROWS:]
            yield
        found = [
            {"folder" if is_folder else "key": name(child), **identity(child), "count": count, "bytes": size}
            for child, count, is_folder, size in reversed(kept)
        ]
        return {"rows": found, "next": None, "total": measured, "bytes": size_bytes, "is_partial": is_partial}

    return work


def search(prefix: bytes, after: bytes, text: str) -> Work:
    """Return the work that finds the keys below a prefix that contain `text` in any case, starting at `after`."""
    wanted = folded(text.encode())

    def work(state: State) -> Steps[dict[str, Any]]:
        listing = state.listing
        found: list[bytes] = []
        following: bytes | None = None
        for names, bound in listing.names(prefix, after, _CHUNK):
            if wanted in folded(b"\n".join(names)):  # most chunks have no match
                found += [key for key in names if wanted in folded(key)]
            if len(found) > ROWS:
                found, following = found[:ROWS], found[ROWS]
            elif state.is_late:
                following = bound
            if following is not None:
                break
            yield
        shown = []
        for key in found:
            shown.append(entry(state, key, listing.record(key), PREVIEW_BYTES))
            yield
        total = yield from listing.count(prefix)
        is_partial = following is not None and len(found) < ROWS
        return {"rows": shown, "next": following and to_id(following), "total": total, "is_partial": is_partial}

    return work
