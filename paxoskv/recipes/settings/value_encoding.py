"""Converts between the stored bytes of one key and a JSON value.

A value is text if its field accepts that string, and otherwise JSON. So `blue`, `5`, `true` and `["a"]` are written as
a person would type them, and the password `12345` stays a string. In a union with text, JSON of a list, an object, a
boolean or null goes to the member that takes it. The few values that then have no spelling, such as the number 5 for
`int | str`, are written as `@json 5`.
"""

from __future__ import annotations

import base64
import codecs
import enum
import json
import math
import os
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from types import NoneType
from typing import Any, Literal, get_args

import msgspec

from paxoskv.client.typed.codecs import name_of
from paxoskv.internal.input_hints import unique_fields
from paxoskv.recipes.settings import models, plain
from paxoskv.recipes.settings.scalar_parsing import ADDRESSES, FROM_TEXT
from paxoskv.recipes.settings.shapes import MISSING, Path, Rejected, Shape

EXACT = b"@json "
_FLAGS = {re.ASCII: "a", re.IGNORECASE: "i", re.MULTILINE: "m", re.DOTALL: "s", re.VERBOSE: "x"}


def parse(shape: Shape, raw: bytes, *, is_in_folder: bool = False, is_exact: bool = False) -> Any:
    """Return the text, the bytes or the JSON value that a key holds. is_exact: it is JSON. Raises: ValueError."""
    kinds = [member.bare for member in shape.members]
    is_binary = bytes in kinds and all(kind in (bytes, NoneType) for kind in kinds) and not shape.constraints
    is_open = len(kinds) > 1 or shape.is_any
    value = _json(raw.removeprefix(EXACT)) if is_open and raw.startswith(EXACT) else MISSING
    if is_exact:
        value = json.loads(raw)  # which also reads the infinity of TOML
    if value is not MISSING:
        return value.encode() if is_binary and isinstance(value, str) else value
    if is_binary:
        return None if is_open and raw == b"null" else raw
    text = _text(raw)
    if text.endswith("\n") and all(kind is NoneType or hasattr(kind, "__fspath__") for kind in kinds):
        text = text.removeprefix("\ufeff").rstrip("\r\n")  # a path accepts any text, but no line end is meant
    if _accepts(shape, text):
        value = _json(text) if is_open else MISSING
        is_json = value is not MISSING and ((is_in_folder and shape.is_any) or _has_member_for(shape, value))
        return value if is_json and not isinstance(value, str) else text
    text = text.removeprefix("\ufeff").strip()  # as editors and `echo` save it
    if _accepts(shape, text):
        return text
    if NoneType in kinds and text.lower() in ("null", "none"):
        return None
    value = _json(text)
    is_address = all(kind in (*ADDRESSES, NoneType) for kind in kinds)  # pydantic would take 5 for 0.0.0.5
    return text if value is MISSING or (is_address and not isinstance(value, str)) else value


def _text(raw: bytes) -> str:
    try:
        return raw.decode("utf-16" if raw.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8")
    except UnicodeDecodeError:
        raise ValueError("the value is not UTF-8") from None


def _json(text: str | bytes) -> Any:
    with suppress(ValueError, RecursionError):
        return msgspec.json.decode(text)
    return MISSING


def _accepts(shape: Shape, text: str) -> bool:
    return (models.accepts if shape.is_pydantic else plain.accepts)(shape, text)


def _has_member_for(shape: Shape, value: Any) -> bool:
    """Whether a union that accepts the text of this JSON value has a better member for it."""
    for member in shape.members:
        if value is None or isinstance(value, bool):
            choices = get_args(member.bare) if member.origin is Literal else ()
            if member.bare is type(value) or any(choice is value for choice in choices):
                return True
        elif isinstance(value, list | dict) and not member.is_any:
            with suppress(Rejected):
                (models.build if member.is_pydantic else plain.Builder().build)(member, value)
                return True
    return False


def spell(shape: Shape, value: Any, *, is_in_folder: bool = False) -> bytes:
    """Return the plainest bytes that `parse` reads as this value. Raises: ValueError, TypeError."""
    if isinstance(value, bytes):
        with suppress(ValueError):
            if parse(shape, value) == value:
                return bytes(value)
        if parse(shape, b"\0") == b"\0":
            return EXACT + msgspec.json.encode(value.decode())
    wanted = to_json(value, shape.is_pydantic)
    encoded = json.dumps(wanted, ensure_ascii=False).encode()
    if isinstance(wanted, str) and not _accepts(shape, wanted):  # the field reads it as it would if it were typed
        return wanted.encode()
    for raw in (wanted.encode() if isinstance(wanted, str) else encoded, EXACT + encoded):
        read = parse(shape, raw, is_in_folder=is_in_folder)
        if type(read) is type(wanted) and read == wanted:
            return raw
    raise ValueError(f"Expected `{name_of(shape.bare)}`, got `{type(value).__name__}`")


def to_json(value: Any, is_pydantic: bool) -> Any:
    """Return the JSON value that is read as this object, with its secrets. Raises: TypeError, ValueError."""
    if isinstance(value, enum.Enum):
        return to_json(value.value, is_pydantic)
    if isinstance(value, float) and not math.isfinite(value):
        return str(value)
    if value is None or type(value) in (str, int, float, bool):
        return value
    if isinstance(value, bytes | bytearray):
        return (value if is_pydantic else base64.b64encode(value)).decode()
    if isinstance(value, Mapping):
        names = (to_json(name, is_pydantic) for name in value)
        texts = (name if isinstance(name, str) else json.dumps(name) for name in names)
        parts = (to_json(part, is_pydantic) for part in value.values())
        return unique_fields([*zip(texts, parts, strict=True)])
    shape = Shape(type(value), is_pydantic)
    if shape.fields is not None:
        return _object(shape, value)
    if shape.is_model:
        return to_json(value.root, True)
    if hasattr(value, "get_secret_value"):
        return to_json(value.get_secret_value(), is_pydantic)
    if isinstance(value, Collection) and not isinstance(value, str):
        return [to_json(item, is_pydantic) for item in value]
    return _scalar(value, is_pydantic)


def _object(shape: Shape, value: Any) -> Any:
    found = dict(shape.tag) | to_json(getattr(value, "__pydantic_extra__", None) or {}, True)
    for field in shape.fields or ():
        if (part := getattr(value, field.attribute)) is not msgspec.UNSET:
            *folders, name = written_path(field.paths)
            place = found
            for folder in folders:
                place = place.setdefault(folder, {})
            place[name] = to_json(part, shape.is_pydantic)
    return list(found.values()) if shape.is_array_like else found


def written_path(paths: tuple[Path, ...]) -> tuple[str, ...]:
    """Return the name under which a field is written. Raises: TypeError if it is only a position in a list."""
    for path in paths:
        if all(isinstance(part, str) for part in path):
            return tuple(map(str, path))
    raise TypeError(f"a field with the alias {list(paths[0])} cannot be written: give it a name too")


def _scalar(value: Any, is_pydantic: bool) -> Any:
    if isinstance(value, re.Pattern):
        extra = value.flags & ~re.compile(value.pattern, value.flags & re.VERBOSE).flags | value.flags & re.VERBOSE
        letters = "".join(letter for flag, letter in _FLAGS.items() if extra & flag)
        return f"(?{letters}){value.pattern}" if letters and not value.pattern.startswith("(?x") else value.pattern
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    if isinstance(value, (str, *FROM_TEXT)):
        return str(value)
    with suppress(TypeError):
        return msgspec.to_builtins(value)
    if is_pydantic:
        import pydantic

        with suppress(pydantic.PydanticUserError):
            return pydantic.TypeAdapter(type(value)).dump_python(value, mode="json")
    raise TypeError(f"{name_of(type(value))} cannot be written as text or JSON")
