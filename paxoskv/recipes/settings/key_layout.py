"""How settings lie in their keys. `Settings.update` and `paxoskv import` both write by these rules.

A key's text has a type only together with its field, and an import knows no class. `import --whole` therefore stores a
file as one JSON object, in the key `@json`. Each of its fields counts as a key `@json/NAME`, so that an invalid one is
blamed alone. A table for a class in it counts as a folder of keys. Any ordinary key overrides these.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from itertools import groupby
from typing import Any

from paxoskv.client import ops
from paxoskv.client.results import Entry

WHOLE = "@json"
IN_WHOLE = WHOLE + "/"


def to_folder(prefix: bytes) -> bytes:
    """Add a slash to a prefix that ends with a letter or digit."""
    return prefix + b"/" * prefix.decode(errors="replace")[-1:].isalnum()


def to_name(prefix: bytes, key: bytes) -> str:
    """Return a key without its prefix."""
    return key[len(prefix) :].decode(errors="surrogateescape")


def to_key(prefix: bytes, name: str) -> bytes:
    """Return the key with this name under a prefix."""
    return prefix + name.encode(errors="surrogateescape")


def split(name: str, raw: bytes) -> dict[str, bytes]:
    """Return the keys that a stored key counts as."""
    if name == WHOLE:
        with suppress(ValueError, RecursionError):  # it then stays one key, which is rejected
            if isinstance(fields := json.loads(raw), dict):
                encode(list(fields))  # refuses a name that is no Unicode
                return {IN_WHOLE + key: encode(value) for key, value in fields.items()}
    return {name: raw}


def join(stored: Mapping[str, bytes], writes: Mapping[str, bytes | None]) -> dict[str, bytes | None]:
    """Replace the writes to fields of the whole file by one to its key. stored: the keys after `split`."""
    joined = {name: raw for name, raw in writes.items() if not name.startswith(IN_WHOLE)}
    if len(joined) < len(writes):
        fields = {name: raw for name, raw in {**stored, **writes}.items() if name.startswith(IN_WHOLE) and raw}
        joined[WHOLE] = encode({name.removeprefix(IN_WHOLE): json.loads(raw) for name, raw in fields.items()})
    return joined


def encode(value: Any) -> bytes:
    """Return a value of a JSON or TOML file as JSON. Raises: ValueError."""
    return json.dumps(value, ensure_ascii=False, default=lambda moment: moment.isoformat()).encode()


def find_overriding(written: Collection[str], stored: Iterable[str]) -> list[str]:
    """Return the stored keys that new values replace: their own, and those in their folders."""
    folders = tuple(f"{key}/" for key in written)
    return [key for key in stored if key in written or key.startswith(folders)]


def to_operations(prefix: bytes, named: Mapping[str, bytes | None], stored: list[Entry]) -> list[ops.Operation[Any]]:
    """Return the operations for writes, where None deletes. Neighboring keys are deleted by one operation.

    stored: all keys under the prefix. The transaction has to check that none was added.
    """
    writes = {to_key(prefix, name): value for name, value in named.items()}
    keys = sorted(writes.keys() | {entry.key for entry in stored})
    operations: list[ops.Operation[Any]] = []
    for is_deleted, neighbors in groupby(keys, lambda key: writes.get(key, b"") is None):
        if is_deleted:
            first, *more = neighbors
            operations.append(ops.delete_range(start=first, end=more[-1] + b"\0") if more else ops.delete(first))
    return operations + [ops.put(key, value) for key, value in writes.items() if value is not None]
