"""The JSON form of protobuf messages: 64-bit numbers as strings, bytes in base64, enums by name, no zero values."""

from __future__ import annotations

import re
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator
from enum import EnumType
from functools import cache
from itertools import chain
from typing import Any

import msgspec

from paxoskv.grpc.protobuf import (
    DEPTH_MAX,
    BadMessage,
    Cursor,
    Field,
    Message,
    Parts,
    UInt32,
    UInt64,
    decode,
    fields_of,
    varint,
)
from paxoskv.internal.untrusted_input import shown

_SLICE_BYTES = 32 << 10
_BASE64_BYTES = 141 << 10
"""Longer bytes are encoded this much at a time. It is a multiple of 3, so only the last piece is padded."""
_RANGES = {int: range(-(1 << 63), 1 << 63), UInt64: range(1 << 64), UInt32: range(1 << 32)}
_SURROGATE = re.compile(r"[\ud800-\udfff]")
_DIGITS = re.compile(r"-?[0-9]{1,20}")
_EXPECTED = {bytes: "a string in base64", str: "a string", bool: "true or false"}


def to_json(message: Message) -> dict[str, Any]:
    """Return a message as a JSON object."""
    return {
        field.name: [_written(field, one) for one in value] if field.is_repeated else _written(field, value)
        for field in fields_of(type(message))
        if (value := getattr(message, field.name))
    }


def transcode(cls: Any, data: bytes | Parts) -> Iterator[bytes]:
    """Yield the JSON text of a message that we encoded, in slices. A large one is never in memory as a whole (P42)."""
    if isinstance(data, bytes) and len(data) <= _SLICE_BYTES:
        yield _text(cls, data)
        return
    text = bytearray()
    for piece in _pieces(cls, Cursor([data] if isinstance(data, bytes) else data), len(data)):
        is_long = len(piece) > 2 * _SLICE_BYTES
        if len(text) >= _SLICE_BYTES or (text and is_long):
            yield _take(text)
        if is_long:
            yield piece
        else:
            text += piece
    yield _take(text)


def _take(text: bytearray) -> bytes:
    """Empty a buffer, so that only one copy waits for a slow client."""
    taken = bytes(text)
    text.clear()
    return taken


def _pieces(cls: Any, cursor: Cursor, size_bytes: int) -> Iterator[bytes]:
    """Yield the text of the next message. The values of a repeated field have to be adjacent in it."""
    if size_bytes <= _SLICE_BYTES:
        yield _text(cls, cursor.read(size_bytes))
        return
    fields, end = {field.number: field for field in fields_of(cls)}, cursor.at + size_bytes
    previous: Field | None = None
    yield b"{"
    while cursor.at < end:
        tag, number, is_length = cursor.field()
        field = fields[tag >> 3]
        pieces: Iterable[bytes]
        if field.is_message:
            pieces = _pieces(field.type, cursor, number)
        elif field.type is bytes and number > _SLICE_BYTES:
            sizes = (min(_BASE64_BYTES, left) for left in range(number, 0, -_BASE64_BYTES))
            pieces = chain([b'"'], map(b64encode, map(cursor.read, sizes)), [b'"'])
        else:
            alone = decode(cls, varint(tag) + varint(number) + cursor.read(number if is_length else 0))
            if not (value := getattr(alone, field.name)):  # a zero value is left out
                continue
            pieces = [msgspec.json.encode(_written(field, value[0] if field.is_repeated else value))]
        yield b"," if field is previous else _between(previous, field)
        yield from pieces
        previous = field
    yield b"]}" if previous is not None and previous.is_repeated else b"}"


def _between(previous: Field | None, field: Field) -> bytes:
    """Return the text that ends one member of an object, if there is one, and begins the next."""
    ending = b"" if previous is None else b"]," if previous.is_repeated else b","
    return b'%b"%b":%b' % (ending, field.name.encode(), b"[" if field.is_repeated else b"")


def _text(cls: Any, data: bytes) -> bytes:
    return msgspec.json.encode(to_json(decode(cls, data)))


def _written(field: Field, value: Any) -> Any:
    kind = field.type
    if kind is bytes:
        return b64encode(value).decode()
    if kind is int or kind is UInt64:
        return str(value)
    if field.is_message:
        return to_json(value)
    return next((one.name for one in field.type if one == value), value) if isinstance(kind, EnumType) else value


def from_json[M: Message](cls: type[M], document: Any, depth: int = 1) -> M:
    """Return the message of a JSON object. Names may be in camelCase; unknown ones are ignored. Raises: BadMessage."""
    if type(document) is not dict:
        raise BadMessage(f"a {cls.__name__} is a JSON object, not {shown(document)}")
    if depth > DEPTH_MAX:
        raise BadMessage(f"more than {DEPTH_MAX} messages are nested")
    message = cls()
    by_name = _fields_by_name(type(message))
    for name, raw in document.items():
        if raw is None or (field := by_name.get(name)) is None:
            continue
        if field.is_repeated and type(raw) is not list:
            raise BadMessage(f"{name} is an array, not {shown(raw)}")
        value = [_read(field, one, depth) for one in raw] if field.is_repeated else _read(field, raw, depth)
        setattr(message, field.name, value)
    return message


@cache
def _fields_by_name(cls: Any) -> dict[str, Field]:
    return {
        name: field
        for field in fields_of(cls)
        for name in (field.name, re.sub("_(.)", lambda match: match[1].upper(), field.name))
    }


def _read(field: Field, raw: Any, depth: int) -> Any:
    kind = field.type
    if field.is_message:
        return from_json(kind, raw, depth + 1)
    if kind is bytes and type(raw) is str:
        text = raw.replace("\n", "").replace("\r", "").replace("-", "+").replace("_", "/")  # both alphabets are valid
        try:
            return b64decode(text + "=" * (-len(text) % 4), validate=True)
        except ValueError as error:
            raise BadMessage(f"{field.name} is not base64: {error}") from None
    if kind in _EXPECTED:
        if type(raw) is kind and not (kind is str and _SURROGATE.search(raw)):
            return raw
        raise BadMessage(f"{field.name} is {_EXPECTED[kind]}, not {shown(raw)}")
    names = getattr(kind, "__members__", {})
    if type(raw) is str and raw in names:
        return names[raw]
    if (type(raw) is str and _DIGITS.fullmatch(raw)) or (type(raw) is float and raw.is_integer()):
        raw = int(raw)
    if type(raw) is int and raw in _RANGES.get(kind, _RANGES[int]):
        return raw
    raise BadMessage(f"{field.name} is {' or '.join(names) or 'an integer of 64 bits'}, not {shown(raw)}")
