"""Refuses a typed value that would lose a field in JSON, and reports the fields that come back converted.

A plain `!=` would also report objects without `__eq__`, private attributes, NaN, and input that the class is meant to
convert, such as a list for a set. The comparison runs the application's code, and passes over any part that raises.
"""

from __future__ import annotations

import marshal
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from enum import Enum
from functools import partial
from os import PathLike
from typing import Any

import msgspec

from paxoskv.client.typed.class_fields import MISSING, excluded_fields, field_names, field_value, is_unread
from paxoskv.client.typed.repeated_keys import check_json
from paxoskv.client.typed.type_hints import field_types, is_partly_untyped
from paxoskv.client_process.safe_logging import Log
from paxoskv.client_process.warn_once import warn_once
from paxoskv.errors import BadRequest

LOGGER = "paxoskv.client.read_back"  # The manual names it.
log = Log(LOGGER)

_CHANGED = (
    "%s will not be read back as it was written. Declare its exact type, do not exclude it, and let its validator undo"
    f" its serializer. If the change is intended, silence the logger {LOGGER}"
)
_LOST = (
    "not written: {} would be lost when it is read back. Declare its exact type, give each class of a union a"
    " `Literal` tag, and give a field one `alias` for both directions. JSON has no infinity or NaN. To leave a field of"
    " a model out on purpose, give it `exclude=True`"
)

_CONVERTED = (
    "{} would be lost, or read as another value or type. Declare its exact type, because `Any` takes only what JSON"
    " has. Give each class of a union a `Literal` tag, give a field one `alias` for both directions, and let a"
    " validator leave its own result as it is"
)

_SCALARS = frozenset({str, int, float, bool, type(None)})
_COLLECTIONS = (list, tuple, deque, set, frozenset)
_BUILT_IN: tuple[Any, ...] = (dict, frozendict, *_COLLECTIONS, *_SCALARS)

_Place = tuple[type | None, str]
"""A class and one of its fields. The class is None for the value as a whole."""

_Pair = tuple[Any, Any, _Place]
"""A part as it was given, the same part as it was read back, and the innermost field that holds it."""

_Holders = list[tuple[object, _Place]]
"""The parts of a read value that contain a pair, each with the place that leads to it."""


def check_read_back(kind: object, given: object, data: bytes, read: object) -> None:
    """Log each field that is converted, once. A class may round or normalize on purpose.

    data: the JSON between the two values. The keys of a dict are the program's data, and are never named.
    Raises: BadRequest if a field is lost, or if two keys of a dict have become one.
    """
    changed = {
        f"{_full_name(owner)}.{field}" if owner else f"a value of {_full_name(kind)}": is_lost
        for (owner, field), is_lost in _changed_places(given, read, _parts, _is_lost).items()
    }
    if lost := [name for name, is_lost in changed.items() if is_lost]:
        raise BadRequest(_LOST.format(" and ".join(lost)))
    if changed:
        check_json(data)
    for name in changed:
        warn_once(log, _CHANGED, name)


def check_unchanged(whole: object, given: object, data: bytes, read: object) -> None:
    """Like `check_read_back`, but refuse what that only logs, unless a class excludes it. whole: the value's type."""
    if changed := _changed_places(given, read, partial(_typed_parts, whole), _is_wanted):
        if names := [
            f"{_full_name(kind)}.{name}" if kind else "a value" for (kind, name), is_bad in changed.items() if is_bad
        ]:
            raise BadRequest(_CONVERTED.format(" and ".join(names)))
        check_json(data)


def _full_name(kind: object) -> str:
    return f"{kind.__module__}.{kind.__qualname__}" if isinstance(kind, type) else str(kind)


def _changed_places(
    given: Any,
    read: Any,
    parts_of: Callable[[Any, Any, _Place], Iterable[_Pair] | None],
    is_lost: Callable[[_Holders, Any, Any], bool],
) -> dict[_Place, bool]:
    """Return the places at which two values differ, and for each whether something is lost there."""
    changed: dict[_Place, bool] = {}
    pairs: list[_Pair] = [(given, read, (None, ""))]
    parents = [0]  # for each pair, the index of the one that holds it
    opened: set[tuple[int, int]] = set()  # An excluded field may refer back to the object's parent.
    # The list grows, and keeps the parts alive, so that no `id` is used again.
    for at, (one, other, place) in enumerate(pairs):
        try:
            if _is_plainly_equal(one, other):
                continue
            if (parts := parts_of(one, other, place)) is None:
                if not _means_the_same(one, other):
                    changed.setdefault(place, False)
                    changed[place] |= is_lost([*_holders(pairs, parents, at)], one, other)
            elif (ids := (id(one), id(other))) not in opened:
                opened.add(ids)
                if parts := [*parts]:
                    pairs += parts
                    parents += [at] * len(parts)
        except Exception:  # noqa: BLE001 - a write must not fail because a part cannot be compared, like numpy's arrays
            continue
    return changed


def _holders(pairs: list[_Pair], parents: list[int], at: int) -> Iterator[tuple[object, _Place]]:
    """Yield the parts of the read value that contain a pair, each with the place that leads to it."""
    while at:
        (_, _, place), at = pairs[at], parents[at]
        yield pairs[at][1], place


def _is_wanted(holders: _Holders, _given: Any, _read: Any) -> bool:
    return not _is_excluded(holders)


def _is_excluded(holders: _Holders) -> bool:
    return any(name in excluded_fields(kind) for _, (kind, name) in holders)


def _is_lost(holders: _Holders, given: Any, read: Any) -> bool:
    """Whether a changed part, or a field or an entry of it, does not come back, although no class has excluded it.

    To turn an empty value into None, or to drop an entry that has one, is a conversion.
    """
    if _is_excluded(holders):
        return False
    if read is MISSING or any(is_unread(holder, name) for holder, (_, name) in holders):
        return True
    if isinstance(given, Mapping) and isinstance(read, Mapping):
        return sum(map(bool, read.values())) < sum(map(bool, given.values()))
    kinds: tuple[type, type] = type(given), type(read)
    if None not in map(field_names, kinds):  # It is read as another class of a union, and its class is data too.
        return True
    return read is None and bool(given)


def _parts(given: Any, read: Any, place: _Place) -> Iterable[_Pair] | None:
    """Return the parts that are still to be compared, or None if the values have no matching parts."""
    kind: type = type(given)
    if (names := field_names(kind)) is not None:
        is_related = isinstance(read, kind) or isinstance(given, type(read))
        return _fields(given, read, names) if is_related else None
    if isinstance(given, _COLLECTIONS) and isinstance(read, _COLLECTIONS):
        return _items(given, read, place)
    return _entries(given, read, place) if isinstance(given, Mapping) else None


def _typed_parts(whole: object, given: Any, read: Any, place: _Place) -> Iterable[_Pair] | None:
    """Like `_parts`, but a set or a tuple matches a list only if a declared type has asked for that list."""
    if type(read) is list and not isinstance(given, list):
        owner, name = place
        if is_partly_untyped(whole if owner is None else field_types(owner).get(name, Any)):
            return None
    return _parts(given, read, place)


def _is_plainly_equal(given: Any, read: Any) -> bool:
    """Whether two values are equal, and made of built-in types. This is many times faster than a look at each item.

    Objects are not asked. Their `==` may ignore a field, or follow private references for an exponential time.
    """
    if not isinstance(given, _BUILT_IN):
        return given is read
    try:
        marshal.dumps(given)  # It refuses the application's classes at any depth.
        return bool(given == read)
    except ValueError:
        return False


def _fields(given: object, read: object, names: Iterable[str]) -> list[_Pair]:
    # This is `field_value` without a call for each field, because every typed write compares all of them.
    ours, theirs = getattr(given, "__dict__", {}), getattr(read, "__dict__", {})
    pairs: list[_Pair] = []
    for name in names:
        one = ours[name] if name in ours else getattr(given, name, MISSING)
        other = theirs[name] if name in theirs else getattr(read, name, MISSING)
        if one is not MISSING and not (type(one) in _SCALARS and type(one) is type(other) and one == other):
            pairs.append((one, other, (type(given), name)))
    return pairs


def _entries(given: Mapping[Any, Any], read: Any, place: _Place) -> Iterable[_Pair] | None:
    kind: type = type(read)
    if (names := field_names(kind)) is not None:  # A dict may stand for an object.
        return ((given[name], field_value(read, name), (kind, name)) for name in names if name in given)
    if not isinstance(read, Mapping):
        return None
    if given.keys() == read.keys():
        return ((value, read[key], place) for key, value in given.items())
    return _items([*given.items()], [*read.items()], place)


def _items(given: Collection[Any], read: Collection[Any], place: _Place) -> Iterable[_Pair] | None:
    if isinstance(read, set | frozenset):
        return _members(given, read, place)
    if len(given) != len(read):
        return None
    return ((one, other, place) for one, other in zip(given, read, strict=True))


def _members(given: Collection[Any], read: Collection[Any], place: _Place) -> Iterable[_Pair] | None:
    """Match the items of two sets without `==` or `str` of an object. Those that look alike are passed over."""
    key: Callable[[Any], Any] = _outline
    with suppress(TypeError):  # An item is not hashable.
        given = set(given)
        if sorted(map(hash, given)) == sorted(map(hash, read)):
            key = hash
    if len(given) != len(read):
        return None
    counts = Counter(map(key, given))
    matches = zip(sorted(given, key=key), sorted(read, key=key), strict=True)
    return ((one, other, place) for one, other in matches if counts[key(one)] == 1)


def _outline(item: Any) -> tuple[str, ...]:
    """Return the text of an item's own values. That of its references to other objects can be exponentially long."""
    kind: type = type(item)
    values: Iterable[Any]
    if (names := field_names(kind)) is not None:
        values = (field_value(item, name) for name in names)
    else:
        values = item.values() if isinstance(item, Mapping) else item if isinstance(item, list | tuple) else [item]
    return tuple(str(value) for value in values if not _has_parts(value))


def _has_parts(value: object) -> bool:
    kind: type = type(value)
    return isinstance(value, (Mapping, *_COLLECTIONS)) or field_names(kind) is not None


def _means_the_same(given: Any, read: Any) -> bool:
    """Whether nothing is known to be lost between two values that have no matching parts."""
    if given == read or (given != given and read != read):  # NaN differs from itself.
        return True
    if isinstance(given, datetime) and isinstance(read, datetime):
        return given.isoformat() == read.isoformat()  # In the hour in which clocks change, `==` fails across zones.
    if type(given) is type(read):
        return given.__class__.__eq__ is object.__eq__ and not isinstance(given, Enum)  # No copy could be equal.
    if type(given) in _SCALARS:
        return _is_converted(given, read)
    return isinstance(given, Iterator) or isinstance(read, Iterator)  # Looking at its items would use them up.


def _is_converted(given: Any, read: Any) -> bool:
    """Whether text or a number has only got its declared type, such as a date, a UUID or an enum."""
    kind = type(read)
    if isinstance(given, str) and isinstance(read, bytes | PathLike):
        return bool(read == (given.encode() if kind is bytes else kind(given)))
    try:
        return bool(msgspec.convert(given, kind, strict=False) == read)
    except TypeError, ValueError:
        return read is not None and str(read) == given
