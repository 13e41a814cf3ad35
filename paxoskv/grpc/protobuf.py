"""Protocol Buffers (proto3): message classes, and their encoding as bytes.

A message is a subclass of `Message`. Its fields are numbered from 1 in the order of their declaration, unless
`Annotated[TYPE, NUMBER]` gives another number. The types are `int` (int64), `UInt64`, `UInt32`, `bool`, an `IntEnum`,
`bytes`, `str`, `AnotherMessage | None`, and `Sequence[...]` of any of these. A decoded enum is a plain number, which
may be one that the enum does not name.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Annotated, Any, NamedTuple, get_args, get_origin, get_type_hints

import msgspec

UInt64 = Annotated[int, "uint64"]
UInt32 = Annotated[int, "uint32"]

MASK_64 = (1 << 64) - 1
DEPTH_MAX = 32
"""Messages nested in one another."""

_VARINT, _FIXED_64, _DELIMITED, _FIXED_32 = 0, 1, 2, 5
_FIXED_BYTES = {_FIXED_64: 8, _FIXED_32: 4}
_VARINT_BYTES_MAX = 10
_ONE_BYTE = [bytes((number,)) for number in range(128)]


class Message(msgspec.Struct, gc=False):
    """The base of all messages. Every field has its zero value as the default."""


class BadMessage(ValueError):
    """The input is no message of the expected class, or it exceeds a limit."""


class Field(NamedTuple):
    """A field of a message class. type: of one value, without `Sequence` and `None`."""

    name: str
    number: int
    type: Any
    is_repeated: bool
    is_message: bool


@cache
def fields_of(cls: Any) -> tuple[Field, ...]:
    """Return the fields of a message class."""
    hints, fields = get_type_hints(cls, include_extras=True), []
    for number, name in enumerate(cls.__struct_fields__, 1):
        hint = hints[name]
        if hint in (UInt64, UInt32):
            kind: Any = UInt64 if hint == UInt64 else UInt32
        else:
            hint, number = get_args(hint) if get_origin(hint) is Annotated else (hint, number)
            kind = (get_args(hint) or (hint,))[0]
        is_message = isinstance(kind, type) and issubclass(kind, Message)
        fields.append(Field(name, number, kind, get_origin(hint) is Sequence, is_message))
    return tuple(fields)


def signed(number: int) -> int:
    """Return the int64 that has the same bits as a uint64."""
    return number - (number >> 63 << 64)


# Encoding


def varint(number: int) -> bytes:
    """Return the encoding of a number that is not negative."""
    if number < 0x80:
        return _ONE_BYTE[number]
    if number < 0x4000:
        return (number & 0x7F | number >> 7 << 8 | 0x80).to_bytes(2, "little")
    if number < 0x200000:
        return (number & 0x7F | number << 1 & 0x7F00 | number >> 14 << 16 | 0x8080).to_bytes(3, "little")
    return varint(number & 0x3FFF | 0x4000)[:2] + varint(number >> 14)


def delimited(number: int, value: bytes) -> bytes:
    """Return a field that holds bytes, text or an encoded message."""
    return varint(number << 3 | _DELIMITED) + varint(len(value)) + value


@dataclass(frozen=True, slots=True)
class Deferred:
    """A part of a large message that is encoded only when it is sent. `len` gives its size."""

    size_bytes: int
    encode: Callable[[], bytes]
    held_bytes: int = 0  # the memory that it keeps in use until then

    def __len__(self) -> int:
        return self.size_bytes


Part = bytes | Deferred


class Parts:
    """A large message that is never in memory as a whole. Iterating encodes each part, and forgets it.

    `len` gives the size of the message. held_bytes: the memory of the parts that are left.
    """

    def __init__(self, parts: Sequence[Part]) -> None:
        self._left = list(reversed(parts))
        self._size_bytes = sum(map(len, parts))
        self.held_bytes = sum(map(_held_bytes, parts))

    def __len__(self) -> int:
        return self._size_bytes

    def __iter__(self) -> Parts:
        return self

    def __next__(self) -> bytes:
        if not self._left:
            raise StopIteration
        part = self._left.pop()
        self.held_bytes -= _held_bytes(part)
        return part.encode() if isinstance(part, Deferred) else part

    def discard(self) -> None:
        """Free the rest, which nobody will read. A cancelled task refers to it until the garbage collector runs."""
        self._left.clear()
        self.held_bytes = 0


def _held_bytes(part: Part) -> int:
    return part.held_bytes if isinstance(part, Deferred) else len(part)


def delimited_parts(number: int, parts: Sequence[Part]) -> list[Part]:
    """Return the same field for a value that is in parts, without copying them."""
    return [varint(number << 3 | _DELIMITED) + varint(sum(map(len, parts))), *parts]


def encode(message: Message) -> bytes:
    """Return the bytes of a message. Joining two encodings gives a message with the fields of both."""
    parts = []
    for name, number, kind, is_repeated, is_message in fields_of(type(message)):
        if not (value := getattr(message, name)):
            continue
        for one in value if is_repeated else (value,):
            if is_message:
                parts.append(delimited(number, encode(one)))
            elif kind is bytes or kind is str:
                parts.append(delimited(number, one.encode() if kind is str else one))
            else:
                parts.append(varint(number << 3) + varint(one & MASK_64))
    return b"".join(parts)


# Decoding


def decode[M: Message](cls: type[M], data: bytes, fields_max: int = sys.maxsize) -> M:
    """Return the message in `data`. Unknown fields are skipped.

    fields_max: in all nested messages together. It bounds the time that hostile input takes. Raises: BadMessage.
    """
    message = cls()
    try:
        _merge(message, data, fields_max, 1)
    except IndexError:
        raise BadMessage("the message is cut off") from None
    except UnicodeDecodeError:
        raise BadMessage("a string is not UTF-8") from None
    return message


@cache
def _fields_by_tag(cls: Any) -> dict[int, tuple[str, int, Any, bool, bool]]:
    """Return each `Field` as a plain tuple, which CPython unpacks in a third of the time."""
    by_tag = {}
    for field in fields_of(cls):
        is_number = not field.is_message and field.type not in (bytes, str)
        if is_number:
            by_tag[field.number << 3 | _VARINT] = field[:]
        if field.is_repeated or not is_number:
            by_tag[field.number << 3 | _DELIMITED] = field[:]
    return by_tag


def _merge(message: Message, data: bytes, budget: int, depth: int) -> int:
    """Set the fields that `data` holds. Return how many more fields may be read."""
    if depth > DEPTH_MAX:
        raise BadMessage(f"more than {DEPTH_MAX} messages are nested")
    by_tag, at, end = _fields_by_tag(type(message)), 0, len(data)
    value: Any
    while at < end:
        budget -= 1
        if budget < 0:
            raise BadMessage("the message has too many fields")
        tag, at = data[at], at + 1
        if tag > 127:
            tag, at = _read_varint(data, at - 1)
        wire = tag & 7
        if (wire and wire != _DELIMITED) or tag < 8:
            at += _fixed_bytes(tag)
            continue
        value, at = data[at], at + 1
        if value > 127 and data[at] < 128:  # the length of most values has two bytes
            value, at = value - 128 | data[at] << 7, at + 1
        elif value > 127:
            value, at = _read_varint(data, at - 1)
        if wire:
            value, at = data[at : at + value], at + value
        if (field := by_tag.get(tag)) is None:
            continue
        name, _, kind, is_repeated, is_message = field
        if kind is bytes or (not wire and kind is not bool and value <= 0xFFFFFFFF):
            pass
        elif not wire:
            value = _number(kind, value)
        elif is_message:
            encoded, value = value, kind() if is_repeated else getattr(message, name) or kind()
            budget = _merge(value, encoded, budget, depth + 1)
        elif kind is str:
            value = value.decode()
        else:
            budget -= len(value)
            _list_of(message, name).extend(_packed(kind, value, budget))
            continue
        if is_repeated:
            _list_of(message, name).append(value)
        else:
            setattr(message, name, value)
    if at > end:
        raise BadMessage("the message is cut off")
    return budget


class Cursor:
    """Reads a message that we encoded, from parts that may end anywhere. at: how many bytes it has read."""

    def __init__(self, parts: Iterable[bytes]) -> None:
        self.at = 0
        self._parts = iter(parts)
        self._part, self._offset = b"", 0

    def read(self, size_bytes: int) -> bytes:
        """Return the next bytes."""
        self.at += size_bytes
        pieces = []
        while (end := self._offset + size_bytes) > len(self._part):
            pieces.append(self._part[self._offset :])
            size_bytes = end - len(self._part)
            self._part, self._offset = next(self._parts), 0
        last, self._offset = self._part[self._offset : end], end
        return b"".join([*pieces, last]) if pieces else last

    def field(self) -> tuple[int, int, bool]:
        """Read the head of a field. Return its tag, its value or else its length, and whether that is a length."""
        tag = self._varint()
        return tag, self._varint(), tag & 7 == _DELIMITED

    def _varint(self) -> int:
        if self._offset + _VARINT_BYTES_MAX <= len(self._part):
            number, end = _read_varint(self._part, self._offset)
            self.at, self._offset = self.at + end - self._offset, end
            return number
        data = self.read(1)
        while data[-1] > 127:
            data += self.read(1)
        return _read_varint(data, 0)[0]


def _fixed_bytes(tag: int) -> int:
    if tag < 8 or tag & 7 not in _FIXED_BYTES:
        raise BadMessage(f"field {tag >> 3} with wire type {tag & 7} is not valid")
    return _FIXED_BYTES[tag & 7]


def _list_of(message: Message, name: str) -> list[Any]:
    values: list[Any] = getattr(message, name) or []
    setattr(message, name, values)
    return values


def _number(kind: Any, number: int) -> int:
    if kind is bool:
        return number != 0
    return number if kind is UInt64 else number & 0xFFFFFFFF if kind is UInt32 else signed(number)


def _packed(kind: Any, data: bytes, budget: int) -> list[int]:
    if budget < 0:
        raise BadMessage("the message has too many fields")
    numbers, at = [], 0
    while at < len(data):
        number, at = _read_varint(data, at)
        numbers.append(_number(kind, number))
    return numbers


def _read_varint(data: bytes, at: int) -> tuple[int, int]:
    number = 0
    for shift in (0, 7, 14, 21, 28, 35, 42, 49, 56, 63):
        byte = data[at]
        at += 1
        number |= (byte & 127) << shift
        if byte < 128:
            return number & MASK_64, at
    raise BadMessage("a number has more than 10 bytes")
