"""Keeps the stored fields that a class does not know, because a newer program may have written them.

Such fields belong to the Python object that was read from their JSON object, however it is changed and wherever it is
moved. An object that was not read gets them in only two cases: it is the whole value of their key, or it takes the
place of an equal object, as a copy does. If it takes the place of a different one, nothing tells whether it is a
changed copy or a stranger, so the write is refused, unless the caller says which it is with `inherit_unknown`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeGuard

from paxoskv.client.typed.class_fields import accepted_names, array_length, computed_members, computed_names
from paxoskv.client.typed.codecs import CheckedCodec, Codec, decode_value
from paxoskv.client.typed.value_parts import (
    Contents,
    Part,
    contents_of,
    grouped,
    leaves,
    parsed,
    part_of,
    row_of,
    snapshot_of,
    unparsed,
)
from paxoskv.errors import BadRequest, Refused
from paxoskv.internal.untrusted_input import shown

_FAILURES = (BadRequest, TypeError, ValueError, RecursionError)
"""A class cannot write what it has read, or the result cannot be compared with what is stored."""

_REMEDY = "Either add those fields to the class, or drop them with the view's `put`"
_REPLACED = (
    "Another object has taken its place, and they may not belong to that. Pass `inherit_unknown=True` to `update`, or"
    " to the transaction's `put`, if it is a changed copy that must keep them, or `inherit_unknown=False` to drop them"
)
_NO_HEIR = (
    "No object of its class has taken exactly its place, so none can inherit them. Replace the items of a list in one"
    " write, and add, remove or move items in another. In a set, replace one item in each write. To drop the fields,"
    " pass `inherit_unknown=False`"
)


@dataclass(slots=True, eq=False)
class _Original:
    """An object or an array as it was read.

    place: its key, stored value and position. It is the same each time that this value is read.
    known: what the class writes for it. dropped: the stored members that this lacks.
    """

    place: Hashable
    owner: object
    known: Any
    dropped: dict[str, Any] = field(default_factory=dict)
    parts: dict[Any, _Original] = field(default_factory=dict)

    def walk(self) -> list[_Original]:
        found = [self]
        for original in found:
            found += original.parts.values()
        return found

    def unknown_names(self) -> list[str]:
        """Return the dropped names, except other spellings of the fields of the class, and those that it computes."""
        kind: type = type(self.owner)
        return [name for name in self.dropped if name not in accepted_names(kind) and name not in computed_names(kind)]

    def dropped_for(self, successor: object) -> dict[str, Any]:
        """Return the dropped members for the object that continues this one. Computed ones follow its fields."""
        kind: type = type(self.owner)
        stale = computed_names(kind) & self.dropped.keys()
        now = computed_members(successor) if stale else {}
        return {name: now.get(name, one) for name, one in self.dropped.items() if name in now or name not in stale}


class _Reading(NamedTuple):
    """A value as it was read. known: what the class writes for it. contents: a snapshot, unless known is data."""

    key: bytes
    data: bytes
    known: bytes
    value: object
    contents: Contents


class UnknownFields[T]:
    """Decodes and encodes the values of one attempt of `update` or `transact`."""

    def __init__(self, codec: Codec[T]) -> None:
        self._codec = codec
        self._readings: list[_Reading] = []  # Their costly comparison waits for a write, which may never come.
        self._by_key: dict[bytes, _Original | Exception] = {}  # or why its unknown fields cannot be kept
        self._by_id: dict[int, list[_Original]] = {}  # An original keeps its owner alive, so no `id` is used again.
        self._has_any = False

    def decode(self, key: bytes, data: bytes) -> T:
        """Return the value of a key, and remember its objects before the program changes them. Raises: ValueError."""
        value = decode_value(self._codec, key, data)
        if isinstance(self._codec, CheckedCodec):
            try:
                known = self._codec.rewritten(data) if data.lstrip().startswith((b"{", b"[")) else data
            except _FAILURES as error:
                self._by_key[key] = error
            else:
                contents = contents_of if known == data else snapshot_of(value)
                self._readings.append(_Reading(key, data, known, value, contents))
        return value

    def forget(self, key: bytes) -> None:
        """Let the next value of a key inherit nothing from the one that was read."""
        self._compare_readings()
        self._by_key.pop(key, None)

    def encode(self, key: bytes, value: T, inherit_unknown: bool | None = None) -> bytes:
        """Return the bytes of a value, with the unknown fields of its objects. Raises: BadRequest, Refused, TypeError.

        inherit_unknown: whether an object gets those of a different one that it replaces. None refuses such a value.
        """
        if inherit_unknown is not None and type(inherit_unknown) is not bool:
            raise TypeError(f"inherit_unknown must be True, False or None, not {shown(inherit_unknown)}")
        data = self._codec.encode(value)
        self._compare_readings()
        if isinstance(before := self._by_key.get(key), Exception):
            reason = f"may have fields that its class does not know, which cannot be kept: {before}"
            raise _refusal(key, reason, _REMEDY)
        if not self._has_any or not isinstance(self._codec, CheckedCodec):
            return data
        whole = part_of(parsed(data), value)
        origins = _Origins(whole, before, self._by_id, inherits=bool(inherit_unknown))
        if inherit_unknown is not False and (names := origins.names_in_doubt()):
            reason = f"has an object with fields that its class does not know, such as {shown(names[0])}"
            raise _refusal(key, reason, _NO_HEIR if inherit_unknown else _REPLACED)
        return _with_harmless_names(self._codec, data, origins)

    def _compare_readings(self) -> None:
        readings, self._readings = self._readings, []
        for reading in readings:
            try:
                self._by_key[reading.key] = whole = _whole_original(reading)
            except _FAILURES as error:
                self._by_key[reading.key] = error
                continue
            for original in whole.walk():
                self._has_any |= bool(original.dropped)
                if original.owner is not None:
                    self._by_id.setdefault(id(original.owner), []).append(original)


def _refusal(key: bytes, reason: str, remedy: str) -> Refused:
    return Refused(f"not written: the key {shown(key.decode(errors='backslashreplace'))} {reason}. {remedy}")


# Reading


def unknown_names[T](codec: CheckedCodec[T], data: bytes, value: T) -> list[str]:
    """Return the names in `data` that `value`, which was read from it, lacks. Raises: ValueError if that is unclear."""
    if not data.startswith((b"{", b"[")):
        return []
    try:
        if (known := codec.rewritten(data)) == data:
            return []
        whole = _whole_original(_Reading(b"", data, known, value, contents_of))
    except _FAILURES as error:
        raise ValueError(f"it may have fields that its type does not know: {error}") from None
    return [name for original in whole.walk() for name in original.unknown_names()]


def _whole_original(reading: _Reading) -> _Original:
    key, data, known, value, contents = reading
    if known == data or (stored := parsed(data)) == (seen := parsed(known)):
        # It has nothing to keep, but must be recognized if it moves to a key whose value has.
        return _Original((key, data), part_of(None, value, contents).owner, None)
    return _original((key, data), part_of(seen, value, contents), stored)


def _original(place: Hashable, known: Part, stored: Any) -> _Original:
    """Compare what the class writes for an object or an array with what is stored for it."""
    original = _Original(place, known.owner, known.json)
    members: Mapping[Any, Any] = {}
    if type(stored) is type(known.json) is dict:
        kind: type = type(known.owner)
        original.dropped = {name: member for name, member in stored.items() if name not in known.json}
        members = {accepted_names(kind).get(name): member for name, member in original.dropped.items()} | stored
    elif type(stored) is type(known.json) is list:
        if (length := array_length(type(known.owner))) is not None and len(stored) > length:
            raise ValueError("a struct with `array_like` has no names for them")
        members = _stored_items(known, stored) if known.parts else {}
    original.parts = {at: _original((place, at), part, members.get(at)) for at, part in known.parts.items()}
    return original


def _stored_items(known: Part, stored: list[Any]) -> dict[int, Any]:
    """Return the stored form of each item of a list. Raises: ValueError if that matters and is not certain."""
    ours, theirs = [*map(row_of, known.json)], [*map(row_of, stored)]
    items: dict[int, Any] = {}
    for group in grouped(ours, theirs, known.is_set):
        first, *others = (stored[at] for at in group.theirs)
        if group.is_matched and all(other == first for other in others):
            items |= dict.fromkeys(group.ours, first)
        elif {path for at in group.theirs for path in theirs[at]} - {path for at in group.ours for path in ours[at]}:
            raise ValueError("the class changes a list so much that its items cannot be recognized")
    return items


# Writing


class _Origins:
    """Finds the original of each part of a new value.

    before: the original of the value that it replaces. inherits: a new object continues the one whose place it takes.
    """

    def __init__(
        self, whole: Part, before: _Original | None, by_id: Mapping[int, list[_Original]], *, inherits: bool
    ) -> None:
        self._whole = whole
        self._inherits = inherits
        self._of: dict[Part, _Original] = {}
        self._continued: set[Hashable] = set()  # the places of the originals in `_of`
        self._replaced: list[_Original] = []
        for part in whole.walk():
            if len(originals := by_id.get(id(part.owner), [])) == 1:  # A validator may use one object in many places.
                self._assign(part, originals[0])
        if whole not in self._of and self._is_free(before) and _are_related(whole.owner, before.owner):
            self._assign(whole, before)
        self._follow(whole, before, may_be_copy=True)

    def names_in_doubt(self) -> list[str]:
        """Return the unknown fields of the objects that have gone, where a new object may stand for one of them."""
        return [name for one in self._replaced if self._is_free(one) for name in one.unknown_names()]

    def dropped_names(self) -> list[str]:
        """Return the names that `completed` can add."""
        return sorted({name for original in self._of.values() for name in original.dropped})

    def completed(self, names: Collection[str]) -> bytes:
        """Return the new value, in which each object has those of these members that its original has dropped."""
        return unparsed(self._completed(self._whole, names))

    def _completed(self, part: Part, names: Collection[str]) -> Any:
        value = part.json.copy() if part.parts or type(part.json) is dict else part.json
        for at, inner in part.parts.items():
            value[at] = self._completed(inner, names)
        if type(value) is dict and (original := self._of.get(part)):
            dropped = original.dropped_for(part.owner)
            value |= {name: one for name, one in dropped.items() if name in names and name not in value}
        return value

    def _assign(self, part: Part, original: _Original) -> None:
        self._of[part] = original
        self._continued.add(original.place)

    def _is_free(self, original: _Original | None) -> TypeGuard[_Original]:
        return original is not None and original.place not in self._continued

    def _follow(self, part: Part, before: _Original | None, may_be_copy: bool) -> None:
        """Find the originals of the copies in a part, and those that it replaces. before: what was in its place.

        may_be_copy: false inside a replacement. Two users may have equal preferences, and still not the same ones.
        """
        former: Mapping[Any, _Original] = {}
        if (original := self._of.get(part)) is not None:
            former, may_be_copy = original.parts, True
        elif self._is_free(before):
            former = before.parts
            is_list = type(part.json) is type(before.known) is list  # A list has no fields, so any list continues it.
            is_heir = self._inherits and _are_related(part.owner, before.owner)
            may_be_copy = may_be_copy and (is_list or is_heir or part.json == before.known)
            if may_be_copy:
                self._assign(part, before)
            else:
                self._replaced.append(before)
        if type(part.json) is list:
            former = self._former_items(part, former, may_be_copy)
        for at, inner in part.parts.items():
            self._follow(inner, former.get(at), may_be_copy)

    def _former_items(self, part: Part, former: Mapping[int, _Original], may_be_copy: bool) -> Mapping[int, _Original]:
        """Return the former item that each new item of a list stands for, and note those that are replaced."""
        copied, in_doubt = self._copied_items(part, former.values(), may_be_copy)
        if in_doubt and self._inherits and (inherited := self._inherited_items(part, former, copied)):
            return inherited
        self._replaced += (one for original in in_doubt for one in original.walk())
        return copied

    def _inherited_items(
        self, part: Part, former: Mapping[int, _Original], copied: Mapping[int, _Original]
    ) -> Mapping[int, _Original]:
        """Return the former item whose place each item takes, or nothing if the places have changed as well."""
        if part.is_set:
            new = [at for at, item in part.parts.items() if item not in self._of and at not in copied]
            gone = [*filter(self._is_free, {*former.values()} - {*copied.values()})]
            return {**copied, new[0]: gone[0]} if len(new) == len(gone) == 1 else {}
        if former.keys() != part.parts.keys():
            return {}
        has_moved = any(self._of[item].place != former[at].place for at, item in part.parts.items() if item in self._of)
        return {} if has_moved else former

    def _copied_items(
        self, part: Part, former: Iterable[_Original], may_be_copy: bool
    ) -> tuple[dict[int, _Original], list[_Original]]:
        """Return the equal former item for each item of a list that is, or contains, an object that was not read.

        The second result has the former items that a different object may have replaced.
        """
        new: defaultdict[bytes, list[int]] = defaultdict(list)
        for at, item in part.parts.items():
            if item not in self._of and any(type(one.json) is dict and one not in self._of for one in item.walk()):
                new[unparsed(item.json)].append(at)
        gone: defaultdict[bytes, list[_Original]] = defaultdict(list)
        for original in filter(self._is_free, former if new else ()):
            gone[unparsed(original.known)].append(original)
        has_stranger = not may_be_copy or any(len(new[text]) > len(gone.get(text, ())) for text in new)
        copied: dict[int, _Original] = {}
        in_doubt: list[_Original] = []
        for text, originals in gone.items():
            positions = new[text] if may_be_copy else []
            if 0 < len(positions) < len(originals) and not _have_same_dropped(originals):
                in_doubt += originals  # Nothing tells which of them the copies were made from.
            else:
                copied.update(zip(positions, originals, strict=False))
                in_doubt += originals[len(positions) :] if has_stranger else []
        return copied, in_doubt


def _are_related(one: object, other: object) -> bool:
    """Whether two objects can be versions of each other, unlike two classes of a union. A dict can stand for any."""
    return isinstance(one, Mapping | type(other)) or isinstance(other, type(one)) or one is None or other is None


def _have_same_dropped(originals: list[_Original]) -> bool:
    first, *others = ([one.dropped for one in original.walk()] for original in originals)
    return all(other == first for other in others)


def _with_harmless_names[T](codec: CheckedCodec[T], data: bytes, origins: _Origins) -> bytes:
    """Add the dropped members to `data`, except those that the class would read.

    Such a name is another alias of a field, or one that a validator renames. It must not override the new value.
    """

    def is_harmless(names: list[str]) -> bool:
        return _reads_alike(codec, data, origins.completed(set(names)))

    names = _passing(origins.dropped_names(), is_harmless)
    return origins.completed(set(names)) if names else data


def _passing(names: list[str], passes: Callable[[list[str]], bool]) -> list[str]:
    """Return the names that pass a costly test. Usually all do, so they are halved only after a failure."""
    if not names or passes(names):
        return names
    half = len(names) // 2
    return _passing(names[:half], passes) + _passing(names[half:], passes) if half else []


def _reads_alike[T](codec: CheckedCodec[T], data: bytes, completed: bytes) -> bool:
    """Whether the class reads the same from both, apart from what differs at each reading, such as the time."""
    first = codec.rewritten(data)
    try:
        other = codec.rewritten(completed)
    except _FAILURES:
        return False
    if other == first:
        return True
    before, found, after = (Counter(leaves(parsed(text))) for text in (first, other, codec.rewritten(data)))
    return before & after <= found and found.total() == before.total()
