"""Imports a JSON or TOML file of settings in one revision. An object or a table becomes a folder."""

from __future__ import annotations

import json
import os
import tomllib
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import date, time
from typing import Any, BinaryIO, Final, NamedTuple

from paxoskv.cli.migration.import_parser import WrongFile
from paxoskv.client import Store, ops
from paxoskv.errors import TooLarge
from paxoskv.textfiles import json_hint, quotes_hint, to_utf8, unique_fields

FORMAT: Final = "settings"
BYTES_MAX = 4 << 20

_OF_EXPORTS = frozenset({"key", "key_base64", "value", "value_base64", "entries", "kvs", "header", "error"})


class Imported(NamedTuple):
    """counts: keys by outcome. kept: those that have a different value."""

    counts: Counter[str]
    kept: list[bytes]


def is_settings(path: str) -> bool:
    """Whether a file is TOML by its name, or one JSON object without the fields of an export."""
    if path.lower().endswith(".toml"):
        return True
    if path != "-" and os.path.isfile(path):  # a pipe can be read only once
        with suppress(OSError, ValueError, RecursionError), open(path, "rb") as file:
            document = json.loads(to_utf8(file.read(BYTES_MAX)))
            return isinstance(document, dict) and bool(document) and _OF_EXPORTS.isdisjoint(map(str.lower, document))
    return False


def read_settings(file: BinaryIO) -> dict[bytes, bytes]:
    """Return the keys and values of a file. Raises: WrongFile, NotText."""
    data = file.read(BYTES_MAX + 1)
    if len(data) > BYTES_MAX:
        raise WrongFile(f"it has more than {BYTES_MAX >> 20} MiB, which is too much for one revision")
    text = to_utf8(data).decode()
    is_json = text.lstrip().startswith("{")
    try:
        document = json.loads(text, object_pairs_hook=unique_fields) if is_json else tomllib.loads(text)
        values = unique_fields(list(_keys(document, "")))
        if "" in values:
            raise ValueError("a name is empty")
        return {key.encode(): value.encode() for key, value in values.items()}
    except (ValueError, RecursionError) as error:
        hint = json_hint(error) if isinstance(error, json.JSONDecodeError) else quotes_hint(text)
        raise WrongFile(f"invalid {'JSON' if is_json else 'TOML'}: {error}{hint}") from None


def _keys(document: Mapping[str, Any], folder: str) -> Iterator[tuple[str, str]]:
    """Yield a key for each value. An object stays whole if it is empty, or has a name that no key can have."""
    for name, value in document.items():
        if isinstance(value, dict) and value and all(inner and "/" not in inner for inner in value):
            yield from _keys(value, f"{folder}{name}/")
        elif isinstance(value, str | date | time):
            yield folder + name, value if isinstance(value, str) else value.isoformat()
        else:
            yield folder + name, json.dumps(value, ensure_ascii=False, default=lambda moment: moment.isoformat())


async def write_settings(kv: Store, values: Mapping[bytes, bytes], overwrite: bool) -> Imported:
    """Write the keys that differ, in one transaction. Raises: WrongFile if they are too many for one."""
    while True:
        found = (await kv.get_many(values)).entries
        differing = [key for key, entry in found.items() if entry.value != values[key]]
        written = [key for key in values if key not in found] + (differing if overwrite else [])
        unchanged = [ops.modified(key, "=", found[key].modified if key in found else 0) for key in written]
        try:
            if written and not await kv.txn(compare=unchanged, then=[ops.put(key, values[key]) for key in written]):
                continue
        except TooLarge as error:
            raise WrongFile(f"{len(written)} keys do not fit in one revision ({error}): split the file") from None
        counts = Counter(created=len(values) - len(found), unchanged=len(found) - len(differing))
        counts["overwritten" if overwrite else "kept"] = len(differing)
        return Imported(counts, [] if overwrite else differing)
