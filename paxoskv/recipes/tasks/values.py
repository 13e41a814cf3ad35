"""Converts one argument to JSON and back, and drops or changes none of its data. A codec of None is plain JSON."""

from typing import Any

from paxoskv.client.typed.codecs import JSON, CheckedCodec
from paxoskv.client.typed.read_back import check_unchanged
from paxoskv.client.typed.unknown_fields import unknown_names
from paxoskv.client.typed.value_parts import Part, contents_of, parsed, part_of, unparsed
from paxoskv.errors import BadRequest, InvalidValue
from paxoskv.internal.untrusted_input import shown

_NEEDS_TYPE = "Give the parameter a type, such as a dataclass: without one, it takes only what JSON has"


def encoded(codec: CheckedCodec[Any] | None, value: object) -> bytes:
    """Raises: BadRequest, InvalidValue."""
    if codec is None:
        try:
            data = JSON.encode(value)
        except BadRequest as error:
            raise BadRequest(f"{error}. {_NEEDS_TYPE}") from None
        if JSON.decode(data) != value:
            raise BadRequest(f"JSON has no tuples, and only text as the keys of a dict. {_NEEDS_TYPE}")
        return data
    data, read = codec.checked_round_trip(value)
    if type(value) in (str, int) and read == value:  # Most arguments are so simple, and have no parts to compare.
        return data
    check_unchanged(codec.kind, value, data, read)
    _refuse_unknown(codec, data, read)  # A dict may stand for an object, and have a key that every worker would refuse.
    # Each process has its own order for a set. Equal calls must give equal items, or a put would replace its own call.
    return unparsed(_with_sorted_sets(part_of(parsed(data), value))) if b"[" in data and _has_set(value) else data


def decoded(codec: CheckedCodec[Any] | None, data: bytes) -> object:
    """Raises: ValueError."""
    if codec is None:
        return JSON.decode(data)
    _refuse_unknown(codec, data, value := codec.decode(data))
    return value


def _refuse_unknown(codec: CheckedCodec[Any], data: bytes, value: object) -> None:
    if names := unknown_names(codec, data, value):
        raise InvalidValue(f"its type has no field {shown(names[0])}")


def _has_set(value: object) -> bool:
    owners, seen = [value], set()
    for owner in owners:
        if isinstance(owner, set | frozenset):
            return True
        if not isinstance(owner, str | int | float | None) and id(owner) not in seen:
            seen.add(id(owner))
            owners += contents_of(owner).values()
    return False


def _with_sorted_sets(part: Part) -> Any:
    for at, inner in part.parts.items():
        part.json[at] = _with_sorted_sets(inner)
    return sorted(part.json, key=unparsed) if part.is_set and type(part.json) is list else part.json
