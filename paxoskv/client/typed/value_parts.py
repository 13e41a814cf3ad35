"""Finds out which Python object each object and array of a JSON value stands for.

A validator, a serializer or a set can change the order of a list, and a validator also its length. So items are paired
by their contents, and by their positions only where nothing suggests another order.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec

from paxoskv.client.typed.class_fields import field_names, field_value, written_names

Path = tuple[str, ...]
"""The names that lead to a value. Positions in arrays are left out."""

Row = Mapping[Path, Hashable]
"""The contents of an item of a list."""

Contents = Callable[[object], Mapping[Any, Any]]
"""Returns the members of a Python object by their likely names in JSON, or the items of a collection by position."""

_SCALARS = frozenset({str, int, float, bool, type(None)})
_SETS = (set, frozenset)
_COLLECTIONS = (list, tuple, deque, *_SETS)


class _Number(float):
    """A number that is written with the digits that it was read with."""

    def __init__(self, text: str) -> None:
        self.text = text


def parsed(data: bytes) -> Any:
    """Return the value of a JSON text. Raises: ValueError, RecursionError."""
    return json.loads(data, parse_float=_Number, parse_constant=_Number)


def unparsed(value: Any) -> bytes:
    """Undo `parsed`."""
    return msgspec.json.encode(value, enc_hook=lambda number: msgspec.Raw(number.text))


@dataclass(slots=True, eq=False)
class Part:
    """An object or an array of a JSON value.

    owner: the Python object that it was written from, or None if a serializer hides that.
    parts: the objects and arrays directly inside it, by name or position.
    """

    json: Any
    owner: object
    parts: dict[Any, Part]

    def walk(self) -> list[Part]:
        """Return this part and all that are inside it."""
        found = [self]
        for part in found:
            found += part.parts.values()
        return found

    @property
    def is_set(self) -> bool:
        """Whether its items have no lasting order."""
        return isinstance(self.owner, _SETS)


def contents_of(owner: object) -> Mapping[Any, Any]:
    """The present `Contents` of an object."""
    kind: type = type(owner)
    if names := written_names(kind):
        return {written: field_value(owner, name) for name, written in names.items()}
    if isinstance(owner, Mapping):
        return {str(key): value for key, value in owner.items()}
    return dict(enumerate(owner)) if isinstance(owner, _COLLECTIONS) else {}


def snapshot_of(value: object) -> Contents:
    """Return the `Contents` that a value and all objects in it have now, whatever happens to them later."""
    contents: dict[int, Mapping[Any, Any]] = {}  # They keep their objects alive, so that no `id` is used again.
    owners = [value]
    for owner in owners:
        if id(owner) not in contents:
            contents[id(owner)] = members = contents_of(owner)
            owners += [member for member in members.values() if type(member) not in _SCALARS]
    return lambda owner: contents.get(id(owner), {})


def part_of(value: Any, owner: object, contents: Contents = contents_of) -> Part:
    """Return the tree of a parsed JSON value that was written from `owner`."""
    if getattr(type(owner), "__pydantic_root_model__", False):
        return part_of(value, contents(owner)["root"], contents)
    part = Part(value, owner if _has_parts(owner) else None, {})
    members = value.items() if type(value) is dict else enumerate(value if type(value) is list else ())
    if inner := {at: one for at, one in members if type(one) in (dict, list)}:
        owners = _member_owners(value, contents(owner)) if type(value) is dict else _item_owners(part, contents)
        part.parts = {at: part_of(one, owners.get(at), contents) for at, one in inner.items()}
    return part


def _has_parts(owner: object) -> bool:
    kind: type = type(owner)
    return field_names(kind) is not None or isinstance(owner, (*_COLLECTIONS, Mapping))


def _member_owners(value: dict[str, Any], members: Mapping[Any, Any]) -> Mapping[Any, Any]:
    """An encoder keeps the order of the names that it spells differently, such as keys that are no strings."""
    unused = [name for name in members if name not in value and type(name) is str]
    unowned = [name for name in value if name not in members]
    if len(unused) != len(unowned):
        return members
    return {**members, **{written: members[name] for written, name in zip(unowned, unused, strict=True)}}


def _item_owners(part: Part, contents: Contents) -> Mapping[Any, Any]:
    items = [*contents(part.owner).values()]
    groups = grouped([*map(row_of, part.json)], [_row_of_owner(contents(item)) for item in items], part.is_set)
    return {group.ours[0]: items[group.theirs[0]] for group in groups if group.is_pair}


def _row_of_owner(members: Mapping[Any, Any]) -> Row:
    """Return the plain fields of an object as `row_of` would find them. Other fields may lead back to its parent."""
    row: dict[Path, Hashable] = {}
    for name, value in members.items():
        if type(value) in _SCALARS:
            row[name,] = (value,)
        elif not _has_parts(value):
            with suppress(TypeError):  # Only the codec can write it.
                row[name,] = (msgspec.to_builtins(value),)
    return row


def leaves(value: Any, path: Path = ()) -> Iterator[tuple[Path, Hashable]]:
    """Yield the scalars of a parsed value with their paths, and `()` for each empty object or array."""
    if type(value) not in (dict, list):
        yield path, value
    elif not value:
        yield path, ()
    elif type(value) is dict:
        for name, member in value.items():
            yield from leaves(member, (*path, name))
    else:
        for item in value:
            yield from leaves(item, path)


def row_of(item: Any) -> Row:
    """Return the contents of a parsed item."""
    found: defaultdict[Path, list[Hashable]] = defaultdict(list)
    for path, leaf in leaves(item):
        found[path].append(leaf)
    return {path: tuple(values) for path, values in found.items()}


class Group(NamedTuple):
    """Positions in two lists, among which nothing tells which item is which. is_matched: their contents agree."""

    ours: list[int]
    theirs: list[int]
    is_matched: bool = True

    @property
    def is_pair(self) -> bool:
        """Whether it is one item."""
        return self.is_matched and len(self.ours) == len(self.theirs) == 1


def grouped(ours: Sequence[Row], theirs: Sequence[Row], is_set: bool) -> list[Group]:
    """Pair the items of two forms of one list, by the fields whose values are the same in both."""
    paths = _intact_paths(ours, theirs)
    our_marks, their_marks = (
        [frozenset(cell for cell in row.items() if cell[0] in paths) for row in rows] for rows in (ours, theirs)
    )
    if our_marks == their_marks and not is_set:
        return [Group([at], [at]) for at in range(len(ours))]
    by_mark: defaultdict[Hashable, Group] = defaultdict(lambda: Group([], []))
    for at, mark in enumerate(our_marks):
        by_mark[mark].ours.append(at)
    for at, mark in enumerate(their_marks):
        by_mark[mark].theirs.append(at)
    groups, unmatched = [], Group([], [], is_matched=False)
    for group in by_mark.values():
        if not group.ours or not group.theirs:
            unmatched.ours.extend(group.ours)
            unmatched.theirs.extend(group.theirs)
        elif len(group.ours) == len(group.theirs) and all(ours[at] == ours[group.ours[0]] for at in group.ours):
            groups += [Group([one], [other]) for one, other in zip(group.ours, group.theirs, strict=True)]
        else:
            groups.append(group)
    return [*groups, unmatched] if unmatched.ours and unmatched.theirs else groups


def _intact_paths(ours: Sequence[Row], theirs: Sequence[Row]) -> set[Path]:
    """Return the paths at which both lists have the same values, apart from the further items of the longer one."""
    surplus = abs(len(ours) - len(theirs))
    shorter, longer = map(_columns, sorted((ours, theirs), key=len))
    return {
        path
        for path, values in shorter.items()
        if values <= longer[path] and longer[path].total() - values.total() <= surplus
    }


def _columns(rows: Iterable[Row]) -> defaultdict[Path, Counter[Hashable]]:
    columns: defaultdict[Path, Counter[Hashable]] = defaultdict(Counter)
    for row in rows:
        for path, value in row.items():
            columns[path][value] += 1
    return columns
