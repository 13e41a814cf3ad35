"""Builds an object of settings from one value per field.

A value is text if its field accepts that string, and otherwise JSON. So `blue`, `5`, `true` and `["a"]` are written as
a person would type them, and the password `12345` stays a string.
"""

from __future__ import annotations

import dataclasses
from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import suppress
from typing import Annotated, Any, Generic, TypeVar, get_args, get_origin, get_type_hints

import msgspec

from paxoskv.client.codecs import from_builtin, is_pydantic, name_of, pydantic_message
from paxoskv.errors import InvalidValue
from paxoskv.untrusted import prose, shown

T = TypeVar("T")


class BadField(InvalidValue):
    """field: the name of the field at fault, or None if the class rejects a combination."""

    def __init__(self, message: str, field: str | None = None) -> None:
        super().__init__(prose(message))
        self.field = field


class Fields(ABC, Generic[T]):
    """The fields of a class. types: the annotation of each, by the name under which it is stored."""

    def __init__(self, kind: type[T], types: Mapping[str, Any]) -> None:
        self.kind = kind
        self.types = types

    def build(self, values: Mapping[str, bytes]) -> T:
        """Return the object with these values, and defaults for the other fields. Raises: BadField."""
        parsed = {name: self._parse(name, raw) for name, raw in values.items()}
        try:
            return self._validate(parsed)
        except BadField:
            raise
        except Exception as error:  # the program's own checks may raise anything
            raise BadField(f"{type(error).__name__}: {error}") from error

    def _parse(self, name: str, raw: bytes) -> Any:
        annotation = self.types[name]
        if annotation in (bytes, bytes | None):
            return raw
        try:
            text = raw.decode()
        except UnicodeDecodeError:
            raise BadField("the value is not UTF-8", name) from None
        if not self._accepts(name, text):
            with suppress(ValueError, RecursionError):
                return msgspec.json.decode(raw)
        return text

    @abstractmethod
    def _accepts(self, name: str, text: str) -> bool:
        """Whether the type of a field has this string among its values."""

    @abstractmethod
    def _validate(self, parsed: dict[str, Any]) -> T:
        """Return the object. Raises: BadField."""


class _MsgspecFields(Fields[T]):
    def _accepts(self, name: str, text: str) -> bool:
        annotation = self.types[name]
        bare = get_args(annotation)[0] if get_origin(annotation) is Annotated else annotation
        try:
            msgspec.convert(text, bare, dec_hook=from_builtin)
        except msgspec.ValidationError:
            return False
        return True

    def _validate(self, parsed: dict[str, Any]) -> T:
        try:
            return msgspec.convert(parsed, self.kind, strict=False, dec_hook=from_builtin)
        except msgspec.ValidationError as error:
            culprit = next((name for name, value in parsed.items() if not self._is_valid(name, value)), None)
            raise BadField(str(error), culprit) from None

    def _is_valid(self, name: str, value: Any) -> bool:
        try:
            msgspec.convert(value, self.types[name], strict=False, dec_hook=from_builtin)
        except msgspec.ValidationError:
            return False
        return True


class _PydanticFields(Fields[T]):
    def __init__(self, kind: Any) -> None:
        import pydantic

        self._adapter: pydantic.TypeAdapter[T] = pydantic.TypeAdapter(kind)
        fields = getattr(kind, "model_fields", None) or kind.__pydantic_fields__
        super().__init__(kind, {_stored_name(name, field): field.annotation for name, field in fields.items()})
        self._failure = pydantic.ValidationError
        lenient = pydantic.ConfigDict(arbitrary_types_allowed=True)
        self._probes: dict[str, pydantic.TypeAdapter[Any]] = {  # lists, because a model takes no `config`
            name: pydantic.TypeAdapter(list[annotation], config=lenient)  # type: ignore[valid-type]  # a run-time type
            for name, annotation in self.types.items()
        }

    def _accepts(self, name: str, text: str) -> bool:
        with suppress(Exception):  # the program's own checks may raise anything, and will again in `_validate`
            self._probes[name].validate_json(msgspec.json.encode([text]), strict=True)
            return True
        return False

    def _validate(self, parsed: dict[str, Any]) -> T:
        try:
            return self._adapter.validate_python(parsed, strict=False)
        except self._failure as error:
            places = (one["loc"][0] for one in error.errors() if one["loc"])
            raise BadField(pydantic_message(error), next((str(one) for one in places if one in parsed), None)) from None


def fields_of(kind: type[T]) -> Fields[T]:
    """Return the fields of a dataclass, a msgspec struct or a pydantic model. Raises: TypeError."""
    given: Any = kind
    if isinstance(given, type) and is_pydantic(given):
        return _PydanticFields(kind)
    if isinstance(given, type) and issubclass(given, msgspec.Struct):
        return _MsgspecFields(kind, {field.encode_name: field.type for field in msgspec.structs.fields(given)})
    if isinstance(given, type) and dataclasses.is_dataclass(given):
        hints = get_type_hints(given, include_extras=True)
        msgspec.inspect.type_info(given)  # refuses now what msgspec could never decode
        return _MsgspecFields(kind, {field.name: hints[field.name] for field in dataclasses.fields(given)})
    what = name_of(given) if isinstance(given, type) else f"the value {shown(given)}"
    raise TypeError(f"settings need the class of a dataclass, a msgspec struct or a pydantic model, not {what}")


def _stored_name(name: str, field: Any) -> str:
    """Return the name under which pydantic looks for a field."""
    aliases = getattr(field.validation_alias, "choices", [field.validation_alias])
    return next((alias for alias in aliases if isinstance(alias, str)), name)
