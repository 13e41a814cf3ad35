"""Decides which stored values are in use while some are invalid. A bad value holds back only its own revision."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from typing import Any, Generic, NamedTuple, TypeVar

from paxoskv.client.recipes.settings.fields import Fault, Fields, Invalid
from paxoskv.client.recipes.settings.invalid_value_pruning import without_faults
from paxoskv.client.recipes.settings.shapes import Path
from paxoskv.internal.untrusted_input import prose

T = TypeVar("T")


class Stored(NamedTuple):
    """The keys that name fields, at one revision. modified: the revision of the last change of each."""

    values: Mapping[str, bytes]
    modified: Mapping[str, int]
    revision: int


class Choice(NamedTuple, Generic[T]):
    """The settings of one replica.

    used: the values that they were built from. faults: why not all stored values are used, if so.
    held: the keys whose stored value or deletion is not in use, with the revision of that change.
    deleted: the deletions among those.
    """

    settings: T
    used: Mapping[str, bytes]
    held: Mapping[str, int]
    faults: tuple[Fault, ...] = ()
    deleted: Mapping[str, int] = {}


def valid(fields: Fields[T], stored: Stored) -> Choice[T]:
    """Return the settings with all stored values. Raises: Invalid."""
    return Choice(fields.build(stored.values), stored.values, {})


def advance(fields: Fields[T], before: Choice[T], stored: Stored) -> Choice[T]:
    """Return the settings of a running replica after a change. The keys of one revision arrive together or not."""
    try:
        return valid(fields, stored)
    except Invalid as error:
        invalid = error
    settings, used = before.settings, before.used
    held = {
        key: stored.modified.get(key) or before.deleted.get(key, stored.revision)
        for key in stored.values.keys() | used.keys()
        if stored.values.get(key) != used.get(key)
    }
    new = {revision for key, revision in held.items() if before.held.get(key) != revision}
    is_moving = True
    while is_moving:
        is_moving = False
        for keys in _attempts(held, new, invalid.keys):
            values = with_writes(used, {key: stored.values.get(key) for key in keys})
            with suppress(Invalid):
                settings, used, is_moving = fields.build(values), values, True
                held = {key: revision for key, revision in held.items() if key not in keys}
                break
    deleted = {key: revision for key, revision in held.items() if key not in stored.values}
    return Choice(settings, used, held, _blame(fields, stored, held).faults, deleted)


def _attempts(held: Mapping[str, int], new: Collection[int], rejected: set[str]) -> Iterator[set[str]]:
    """Yield sets of changes that may be valid now: each new one, and then older ones, which may need each other."""
    changes: dict[int, set[str]] = {}
    for key, revision in sorted(held.items(), key=lambda item: item[1]):
        changes.setdefault(revision, set()).add(key)
    yield from (keys for revision, keys in changes.items() if revision in new)
    hopeful = {revision: keys for revision, keys in changes.items() if rejected.isdisjoint(keys)}
    together = set().union(*hopeful.values())
    if len(hopeful) > 1:
        yield together
    if len(hopeful) > 2:
        yield from (together - keys for keys in reversed(hopeful.values()))
    yield from (keys for revision, keys in hopeful.items() if revision not in new)


def begin(fields: Fields[T], stored: Stored, held: Mapping[str, int] | None) -> Choice[T]:
    """Return the settings of a new replica, with defaults in place of the values that are at fault.

    held: what running replicas hold back, or None if that is not known. No other key is left out.
    Raises: Invalid if no single key is at fault for a check that fails, or if the key at fault has no default.
    """
    blame = _blame(fields, stored, held)
    if blame.rest is None:
        raise Invalid(*blame.faults)
    return blame.rest._replace(faults=blame.faults)


def update(
    fields: Fields[T], choice: Choice[T] | None, stored: Stored, values: Mapping[str, Any]
) -> tuple[dict[str, bytes | None], T]:
    """Return the writes for new values, and the settings after them. choice: the writer's, if it follows the keys.

    A bad value that is already stored does not stop a change that is valid with the other values in use.
    Raises: Invalid, TypeError.
    """
    writes = fields.change(values, stored.values)
    try:
        settings = fields.build(with_writes(stored.values, writes))
    except Invalid:
        if choice is None:
            with suppress(Invalid):
                choice = begin(fields, stored, None)
        if choice is None:
            raise
        settings = fields.build(with_writes(choice.used, writes))
    fields.check_read_back(values, settings)
    return writes, settings


class _Blame(NamedTuple, Generic[T]):
    """rest: the settings without the keys at fault, if those are valid."""

    faults: tuple[Fault, ...]
    rest: Choice[T] | None


def _blame(fields: Fields[T], stored: Stored, held: Mapping[str, int] | None) -> _Blame[T]:
    """Find the keys at fault. Running and new replicas both use this, so they report the same."""
    # The newest change need not be the bad one, so without a history no key is more suspect than another.
    suspects = dict.fromkeys(stored.values, 0) if held is None else held
    faults: dict[tuple[str, Path], Fault] = {}
    values = stored.values
    tried: set[tuple[str, bytes | None]] = set()
    while True:
        try:
            return _Blame(tuple(faults.values()), _without(fields.build(values), values, stored))
        except Invalid as error:
            invalid = error
        own = sorted(invalid.keys & suspects.keys())
        if not own:
            break
        for key in own:
            found = [fault for fault in invalid.faults if fault.key == key]
            for fault in found:
                faults.setdefault((key, fault.part), fault)
            rest = without_faults(fields, values, key, found)
            # A default may be rejected too.
            values = with_writes(values, {key: None if (key, rest) in tried else rest})
            tried.add((key, rest))
    check = invalid.faults[0]
    message = check.message if check.key is None else f"{check.key}: {check.message}"
    if faults and held is None:  # the check may fail only for lack of those values, and the other keys be valid
        return _Blame(tuple(faults.values()), None)
    suspects = {key: revision for key, revision in suspects.items() if key in values or key not in stored.values}
    cures = _cures(fields, values, suspects)
    if len(cures) == 1:
        [(key, choice)] = cures.items()
        return _Blame((*faults.values(), Fault(key, message)), _without(choice.settings, choice.used, stored))
    only = next(iter(suspects)) if len(suspects) == 1 else None
    if held and not only:
        message = prose(f"{message}, after changes of {', '.join(sorted(held))}")
    return _Blame(tuple(faults.values()) or (Fault(only, message),), None)


def _cures(fields: Fields[T], values: Mapping[str, bytes], suspects: Mapping[str, int]) -> dict[str, Choice[T]]:
    """Return up to two keys without each of which the values are valid, of the newest revision that has any."""
    cures: dict[str, Choice[T]] = {}
    for key in sorted(suspects.keys() & values.keys(), key=suspects.__getitem__, reverse=True):
        if len(cures) > 1 or (cures and suspects[key] < suspects[next(iter(cures))]):
            break
        for rest in dict.fromkeys([without_faults(fields, values, key, [Fault(key, "")]), None]):
            with suppress(Invalid):
                used = with_writes(values, {key: rest})
                cures[key] = Choice(fields.build(used), used, {})
                break
    return cures


def _without(settings: T, used: Mapping[str, bytes], stored: Stored) -> Choice[T]:
    held = {key: stored.modified[key] for key, value in stored.values.items() if used.get(key) != value}
    return Choice(settings, used, held)


def with_writes(values: Mapping[str, bytes], writes: Mapping[str, bytes | None]) -> dict[str, bytes]:
    """Return the values after some writes. None deletes a key."""
    return {key: value for key, value in {**values, **writes}.items() if value is not None}
