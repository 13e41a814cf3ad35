"""Parses the page's read requests into a key range and the work that reads it."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping

from paxoskv.net.protocol import prefix_end
from paxoskv.web import folders, history, holders
from paxoskv.web.entries import from_id
from paxoskv.web.reading import ReadRequest, Work

TEXT_CHARS_MAX = 1024
_NUMBER = re.compile(r"[0-9]{1,20}")

Query = Mapping[str, str]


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
    after, text = key_in(query, "after"), _text(query)
    if text:
        return _below(query, lambda prefix: folders.search(prefix, after, text))
    return _below(query, lambda prefix: folders.rows(prefix, after, query.get("flat") == "1"))


READS: Mapping[str, Callable[[Query], ReadRequest]] = {
    "keys": _keys,
    "key": lambda query: _about(query, lambda key: history.key(key, _number(query, "revision"))),
    "value": lambda query: _about(query, lambda key: history.value(key, _number(query, "revision"))),
    "history": lambda query: _about(query, lambda key: history.changes(key, _number(query, "before"))),
    "recent": lambda query: _below(query, history.recent),
    "leases": lambda query: ReadRequest(b"", b"", holders.leases(_number(query, "after")), is_for_admins=True),
    "locks": lambda query: _below(query, lambda prefix: holders.locks(prefix, key_in(query, "after"), _text(query))),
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


def _text(query: Query) -> str:
    text = query.get("text", "")
    if len(text) > TEXT_CHARS_MAX:
        raise BadParameter(f"text must have at most {TEXT_CHARS_MAX} characters")
    return text
