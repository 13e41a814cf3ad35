"""Refuses a dict in which two keys become the same text in JSON, such as 7 and "7". A reader would get only one."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from typing import Any

from paxoskv.errors import BadRequest

_REPEATED = (
    'not written: two keys of a dict become the same text in JSON, as 7 and "7" do, so one of their values would be'
    " lost. Use only text as keys, or declare the type of the keys, as in `typed(dict[int, ...])`, and use only that"
)

_CONVERTED_KEY = re.compile(rb'"(?:[-0-9][-+.e0-9]*+|true|false|null)":')
"""Matches each key that `json` has made from a number, a boolean or None, and some that were text."""

_DICTS = (dict, frozendict)
_LISTS = (list, tuple)


def check_json(data: bytes) -> None:
    """Raises: BadRequest if an object in a JSON text has a name twice. This costs more than to write the text."""
    json.loads(data, object_pairs_hook=_check_names)


def _check_names(members: list[tuple[str, object]]) -> None:
    if len(dict(members)) < len(members):
        raise BadRequest(_REPEATED)


def check_plain(value: object, data: bytes) -> None:
    """Do what `check_json` does, at a fraction of its cost, for a value and the compact text that `json` made of it.

    Raises: BadRequest.
    """
    if _CONVERTED_KEY.search(data) is None:
        return
    for mixed in _with_mixed_keys(value):
        # `json` writes a number, a boolean or None alike as a key and as an item, and no two of them alike.
        converted = json.dumps([key for key in mixed if not isinstance(key, str)])[1:-1].split(", ")
        texts = {str.__str__(key) for key in mixed if isinstance(key, str)}  # A subclass may have its own equality.
        if not texts.isdisjoint(filter(None, converted)):
            raise BadRequest(_REPEATED)


def _with_mixed_keys(value: object) -> Iterator[Mapping[Any, Any]]:
    """Yield the dicts in a value whose keys have several types. Only these can repeat a name.

    All parts of one depth are looked at together, because a call for each would take longer than their encoding.
    """
    parts: list[Any] = [value]
    while any(issubclass(kind, _DICTS + _LISTS) for kind in set(map(type, parts))):
        dicts = [part for part in parts if isinstance(part, _DICTS)]
        if _are_mixed(chain.from_iterable(dicts)):
            yield from filter(_are_mixed, dicts)
        lists = [part for part in parts if isinstance(part, _LISTS)]
        parts = [*chain.from_iterable(part.values() for part in dicts), *chain.from_iterable(lists)]


def _are_mixed(keys: Iterable[object]) -> bool:
    return len(set(map(type, keys))) > 1
