"""Decodes untrusted input within limits (`unpack`), and quotes it in messages (`shown` and `prose`).

Clients, peers, servers and files may send anything (H1, H3). Their msgpack goes through `unpack`. Every error message
or log line that quotes them uses one of the other two functions. This module does not interpret payloads.
"""

from __future__ import annotations

from collections.abc import Container, Sized
from gc import get_referents
from typing import Any, Final, NoReturn

import msgpack
from msgpack import unpackb

DEPTH_MAX: Final = 32
"""The maximum nesting of arrays and maps. The reply to the most deeply nested transaction has 21 levels."""
SHORT_ITEMS_MAX: Final = 256
"""Most payloads have no longer array. Nested headers of this size reserve little memory."""

Fields = tuple[Any, ...]
"""A decoded array, whose reader has to check its length and its items before it can name them."""

SHOWN_CHARS_MAX = 60
PROSE_CHARS_MAX = 1_000

_TOO_DEEP = f"more than {DEPTH_MAX} arrays are nested in one another"
MALFORMED = (ValueError, msgpack.exceptions.UnpackException, RecursionError)
_CONTROL = {code: f"\\x{code:02x}" for code in (*range(32), *range(127, 160))}


def unpack(payload: bytes, items_max: int) -> Fields:
    """Decode the msgpack array `payload`, with all nested arrays as tuples.

    items_max: the limit for any array or map. The result has at most DEPTH_MAX levels, so that it can be compared,
    printed and encoded again. Extension types are rejected (P43).
    Raises: ValueError, also for an empty array.
    """
    short_max = SHORT_ITEMS_MAX if items_max > SHORT_ITEMS_MAX else items_max
    try:
        found = unpackb(
            payload,
            use_list=False,
            max_array_len=short_max,
            max_map_len=short_max,
            max_ext_len=0,
            ext_hook=_refuse_extension,
        )
    except MALFORMED as error:
        if items_max <= SHORT_ITEMS_MAX:
            raise ValueError(_complaint(error)) from None
        found = _unpack_long(payload, items_max)
    if type(found) is not tuple or not found:
        raise ValueError(f"a payload is a non-empty array, not {shown(found)}")
    if len(payload) > DEPTH_MAX and (inner := get_referents(*found)) and get_referents(*inner):
        _check_depth(inner)  # few have more than two levels, and each level takes a byte
    return found


def reader(payload: bytes) -> msgpack.Unpacker:
    """Return a reader that takes `payload` apart item by item, and raises MALFORMED.

    It can enter or skip an array of any length, but builds none, so it needs no memory for what a header claims.
    """
    items = msgpack.Unpacker(max_buffer_size=len(payload), max_array_len=0, max_map_len=0, max_ext_len=0)
    items.feed(payload)
    return items


def _unpack_long(payload: bytes, items_max: int) -> Any:
    """Decode a payload that may contain long arrays.

    The decoder reserves memory for all items that a header claims, at every level. A first pass checks that the items
    exist without creating them, so that 64 KiB of input cannot take half a gigabyte (H3).
    """
    try:
        whole = msgpack.Unpacker(max_buffer_size=len(payload))
        whole.feed(payload)
        whole.skip()
        return unpackb(
            payload,
            use_list=False,
            max_array_len=items_max,
            max_map_len=items_max,
            max_ext_len=0,
            ext_hook=_refuse_extension,
        )
    except MALFORMED as error:
        raise ValueError(_complaint(error)) from None


def _complaint(error: Exception) -> str:
    """Describe a decoding error, including those for which msgpack has no message."""
    if isinstance(error, msgpack.exceptions.StackError | RecursionError):
        return _TOO_DEEP
    if isinstance(error, msgpack.exceptions.OutOfData):
        return "it is shorter than its headers claim"
    return str(error)


def _check_depth(level: list[Any]) -> None:
    """Check the nesting depth level by level, starting with the items of the second level."""
    for _ in range(DEPTH_MAX - 1):
        level = get_referents(*level)
        if not level:
            return
    raise ValueError(_TOO_DEEP)


def _refuse_extension(kind: int, data: bytes) -> NoReturn:
    """Reject an empty extension type, which passes the length limit."""
    raise ValueError(f"extension type {kind}")


def shown(raw: Any) -> str:
    """Describe any untrusted value in one short line.

    Only the length of bytes and containers is shown. Bytes may be secret, and printing nested values can fail.
    """
    if isinstance(raw, str):
        return repr(raw) if len(raw) <= SHOWN_CHARS_MAX else f"{raw[:SHOWN_CHARS_MAX]!r}... of length {len(raw)}"
    if isinstance(raw, bytes):
        return f"{len(raw)} bytes"
    if isinstance(raw, tuple | list):
        return f"an array of {len(raw)}"
    if isinstance(raw, int) and raw.bit_length() > 64:
        return f"a number of {raw.bit_length()} bits"
    if raw is None or isinstance(raw, int | float):
        return repr(raw)
    kind = type(raw).__name__
    return f"{kind} of length {len(raw)}" if isinstance(raw, Sized) else kind


def shown_user(name: str, existing: Container[str] = ()) -> str:
    """Hide what follows the colon of a user's name, unless that user exists. etcdctl and curl take NAME:PASSWORD."""
    return name if ":" not in name or name in existing else f"{name.partition(':')[0]}:***"


def cut(text: str, chars_max: int) -> str:
    """Return a text of at most so many characters. If its end is missing, the last one says so."""
    return text if len(text) <= chars_max else f"{text[: chars_max - 1]}…"


def prose(text: str) -> str:
    """Return an untrusted message as one line of limited length."""
    short = text if len(text) <= PROSE_CHARS_MAX else f"{text[:PROSE_CHARS_MAX]}... ({len(text)} characters)"
    return short.translate(_CONTROL)
