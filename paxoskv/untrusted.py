"""What others bring, within bounds: `unpack` decodes it, `shown` and `prose` put it into messages.

Clients, peers, servers and files may bring anything (H1, H3). What they say in msgpack goes through `unpack`, and
every error message or line in a log that tells what somebody else has sent goes through one of the other two.
Nothing here knows what a payload means.
"""

from __future__ import annotations

from collections.abc import Sized
from gc import get_referents
from typing import Any, Final, NoReturn

import msgpack
from msgpack import unpackb

DEPTH_MAX: Final = 32
"""Arrays and maps within one another. What transactions nested to their limit answer has 21."""
SHORT_ITEMS_MAX: Final = 256
"""Most payloads have no longer array; what nested headers of so few items reserve is no burden."""

SHOWN_CHARS_MAX = 60
PROSE_CHARS_MAX = 1_000

_TOO_DEEP = f"more than {DEPTH_MAX} arrays are nested in one another"
_MALFORMED = (ValueError, msgpack.exceptions.UnpackException, RecursionError)
_CONTROL = {code: f"\\x{code:02x}" for code in (*range(32), *range(127, 160))}


def unpack(payload: bytes, items_max: int) -> tuple[Any, ...]:
    """Return the array that `payload` is in msgpack, with all arrays in it as tuples.

    items_max: of any array or map. What is returned is nested no deeper than DEPTH_MAX, so that it can be compared,
    printed and encoded again; extension types are no data of ours (P43).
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
    except _MALFORMED as error:
        if items_max <= SHORT_ITEMS_MAX:
            raise ValueError(_complaint(error)) from None
        found = _unpack_long(payload, items_max)
    if type(found) is not tuple or not found:
        raise ValueError(f"a payload is a non-empty array, not {shown(found)}")
    if len(payload) > DEPTH_MAX and (inner := get_referents(*found)) and get_referents(*inner):
        _check_depth(inner)  # few have more than two levels, and each level takes a byte
    return found


def _unpack_long(payload: bytes, items_max: int) -> Any:
    """Do the same where arrays may be longer.

    Each header makes the decoder reserve memory for all the items that it claims, at every level: a first pass that
    makes nothing sees whether they are there, so that 64 KiB cannot cost half a gigabyte (H3).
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
    except _MALFORMED as error:
        raise ValueError(_complaint(error)) from None


def _complaint(error: Exception) -> str:
    """Return what is wrong with a payload, also where msgpack does not say it."""
    if isinstance(error, msgpack.exceptions.StackError | RecursionError):
        return _TOO_DEEP
    if isinstance(error, msgpack.exceptions.OutOfData):
        return "it is shorter than its headers claim"
    return str(error)


def _check_depth(level: list[Any]) -> None:
    """Go down from the items of the second level, each time to all the items of the next one at once."""
    for _ in range(DEPTH_MAX - 1):
        level = get_referents(*level)
        if not level:
            return
    raise ValueError(_TOO_DEEP)


def _refuse_extension(kind: int, data: bytes) -> NoReturn:
    """An extension type of which an empty one has no length to refuse."""
    raise ValueError(f"extension type {kind}")


def shown(raw: Any) -> str:
    """Return how a message calls a value that somebody else chose: short, on one line, whatever it is.

    Of bytes, which may be a secret, and of what has items only the length is told: to print what is nested can fail.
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


def prose(text: str) -> str:
    """Return what the other side says to people, in one line and no longer than anybody reads."""
    short = text if len(text) <= PROSE_CHARS_MAX else f"{text[:PROSE_CHARS_MAX]}... ({len(text)} characters)"
    return short.translate(_CONTROL)
