"""Refuses a dict in which two keys become the same text in JSON, such as 7 and "7". A reader would get only one."""

import json
import re
from collections.abc import Iterable
from itertools import chain
from typing import Any

from paxoskv.errors import BadRequest

_REPEATED = (
    'not written: two keys of a dict become the same text in JSON, as 7 and "7" do, so one of their values would be'
    " lost. Use only text as keys, or declare the type of the keys, as in `typed(dict[int, ...])`, and use only that"
)

_END_OF_CONVERTED_KEY = re.compile(rb'":(?:(?<=[0-9]":)|(?<="true":)|(?<="false":)|(?<="null":))')
"""Matches after each key that `json` has made from a number, a boolean or None, and after some that were text."""

_DICTS = (dict, frozendict)
_LISTS = (list, tuple)


def check_json(data: bytes) -> None:
    """Raises: BadRequest if an object in a JSON text has a name twice. This costs more than to write the text."""
    json.loads(data, object_pairs_hook=_check_names)


def _check_names(members: list[tuple[str, object]]) -> None:
    if len(dict(members)) < len(members):
        raise BadRequest(_REPEATED)


def may_repeat_keys(value: object, data: bytes) -> bool:
    """Whether the compact text that `json` has written for a value needs `check_json`.

    Different keys of one type have different texts, so only a dict with keys of several types can repeat a name. The
    search of the text is cheaper still, and spares most values the search for such a dict.
    """
    return _END_OF_CONVERTED_KEY.search(data) is not None and _has_mixed_keys(value)


def _has_mixed_keys(value: object) -> bool:
    """Look at all parts of one depth together, because a call for each part would take longer than the encoding."""
    parts: list[Any] = [value]
    while any(issubclass(kind, _DICTS + _LISTS) for kind in set(map(type, parts))):
        dicts = [part for part in parts if isinstance(part, _DICTS)]
        if _are_mixed(chain.from_iterable(dicts)) and any(map(_are_mixed, dicts)):
            return True
        lists = [part for part in parts if isinstance(part, _LISTS)]
        parts = [*chain.from_iterable(part.values() for part in dicts), *chain.from_iterable(lists)]
    return False


def _are_mixed(keys: Iterable[object]) -> bool:
    return len(set(map(type, keys))) > 1
