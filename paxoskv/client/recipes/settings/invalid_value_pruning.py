"""Takes the rejected parts out of a JSON value, so that one bad value in a table does not cost the whole table."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any

from paxoskv.client.recipes.settings import key_layout, value_encoding
from paxoskv.client.recipes.settings.fields import Fault, Fields, Invalid
from paxoskv.client.recipes.settings.shapes import MISSING, Path

TRIALS_MAX = 200
"""How many parts are tried when a check rejects a table without naming a part. Each trial builds the settings."""


def without_faults(fields: Fields[Any], values: Mapping[str, bytes], key: str, faults: Sequence[Fault]) -> bytes | None:
    """Return a key's value with defaults in place of the parts at fault, or None if the whole value has to go."""
    place = fields.place(key)
    assert place is not None, "only keys that name a field are at fault"
    mark = value_encoding.EXACT * values[key].startswith(value_encoding.EXACT)

    def without(paths: Iterable[Path]) -> bytes:
        value = place.parse(values[key])
        for path in sorted(paths, key=len, reverse=True):
            _, table = _follow(value, path[:-1])
            if (default := fields.default_part(place, path)) not in (table.pop(path[-1]), MISSING):
                table[path[-1]] = default
        return mark + key_layout.encode(value)

    def cures(path: Path, within: Path) -> bool:
        try:
            fields.build({**values, key: without([path])})
        except Invalid as invalid:
            return not any(one.key in (key, None) and one.part[: len(within)] == within for one in invalid.faults)
        return True

    with suppress(ValueError, RecursionError):  # The value cannot be parsed, which its fault already says.
        whole = place.parse(values[key])
        rejected: set[Path] = set()
        for path, part in dict(_follow(whole, fault.part) for fault in faults).items():
            found = [leaf for leaf in islice(_leaves(part, path), TRIALS_MAX) if cures(leaf, path)]
            rejected.update(found or [_named(path)])
        return None if () in rejected else without(rejected)
    return None


def _follow(value: Any, path: Path) -> tuple[Path, Any]:
    """Return the longest start of a path that exists in a value, and the part there."""
    for at, name in enumerate(path):
        if name not in _names(value):
            return path[:at], value
        value = value[name]
    return path, value


def _leaves(value: Any, path: Path) -> Iterator[Path]:
    """Yield the paths of the innermost parts that have a name."""
    for name in _names(value):
        yield from list(_leaves(value[name], (*path, name))) or [(*path, name)] * isinstance(name, str)


def _names(value: Any) -> Iterable[Any]:
    return value if isinstance(value, dict) else range(len(value) if isinstance(value, list) else 0)


def _named(path: Path) -> Path:
    """An item of a list has no default, so the list counts as one value."""
    return _named(path[:-1]) if path and isinstance(path[-1], int) else path
