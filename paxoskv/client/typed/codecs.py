"""Converts Python values to bytes and back: plain JSON, dataclasses, msgspec structs and pydantic models.

pydantic is optional. It is imported only for a class that was made with it.
"""

import dataclasses
import json
import os
from abc import ABC, abstractmethod
from datetime import date
from typing import TYPE_CHECKING, Any, Protocol, TypeAliasType, TypeForm, get_args, get_origin, runtime_checkable

import msgspec

from paxoskv.client.typed.read_back import check_read_back
from paxoskv.client.typed.repeated_keys import check_plain
from paxoskv.client.typed.type_hints import constrained, naming_undefined, origin_of, unwrapped, with_defaults
from paxoskv.errors import BadRequest, InvalidValue
from paxoskv.internal.untrusted_input import prose, shown

if TYPE_CHECKING:
    import pydantic


_MASKED_SECRET = b'"**********"'
"""What pydantic writes in place of a secret."""

_NO_CODEC = (
    "a codec must have encode and decode methods, like paxoskv.JSON, or be a dataclass, a msgspec struct or a pydantic"
    " model; got {}"
)
_RECURSIVE = (
    "{} has an alias that contains itself, which msgspec cannot read. For any JSON value, use `Any` or `paxoskv.JSON`."
    " Otherwise let the recursion pass through a dataclass or a struct, or use a pydantic model, such as a `RootModel`"
    " of the alias"
)


@runtime_checkable
class Codec[T](Protocol):
    """Turns values into bytes and back."""

    def encode(self, value: T) -> bytes:
        """Return the bytes of a value. Raises: BadRequest if it cannot be encoded."""

    def decode(self, data: bytes) -> T:
        """Return the value. Raises: ValueError if the bytes cannot be decoded."""


class _Json:
    """Compact JSON in UTF-8. Keys keep their order. NaN is refused, because JSON has none."""

    _encoder = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":"))

    def encode(self, value: Any) -> bytes:
        """Return the bytes of a value. Raises: BadRequest if it cannot be encoded as JSON, or would lose an entry."""
        try:
            data = self._encoder.encode(value).encode()
        except (TypeError, ValueError, RecursionError) as error:
            raise BadRequest(f"the value cannot be encoded as JSON: {error}") from None
        check_plain(value, data)
        return data

    def decode(self, data: bytes) -> Any:
        """Return the value. Raises: InvalidValue."""
        try:
            return json.loads(data)
        except (ValueError, RecursionError) as error:
            raise InvalidValue(str(error)) from None


JSON: Codec[Any] = _Json()


class CheckedCodec[T](ABC):
    """JSON that is read back before it is stored. Constructors may check no types, and a wrong value fails readers."""

    def __init__(self, kind: Any) -> None:
        self.kind = kind
        self._class = _class_with_fields(kind)

    def encode(self, value: T) -> bytes:
        """Return the bytes of a value. Raises: BadRequest if it is invalid, or would lose a field."""
        data, stored = self.checked_round_trip(value)
        check_read_back(self.kind, value, data, stored)
        return data

    def checked_round_trip(self, value: T) -> tuple[bytes, T]:
        """Like `round_trip`, but refuse an object of another class. Raises: BadRequest."""
        if self._class is not None and not isinstance(value, (self._class, dict, frozendict)):
            # An object of another class would be read back as the defaults of this one.
            raise BadRequest(f"the value is not a valid {name_of(self.kind)}: its type is {name_of(type(value))}")
        return self.round_trip(value)

    @abstractmethod
    def decode(self, data: bytes) -> T:
        """Return the value. Raises: InvalidValue."""

    @abstractmethod
    def _dump(self, value: T) -> bytes: ...

    @abstractmethod
    def round_trip(self, value: T) -> tuple[bytes, T]:
        """Return the bytes of a value, and what a reader gets from them. Raises: BadRequest."""

    def rewritten(self, data: bytes) -> bytes:
        """Return what the class writes after it has read `data`.

        Raises: BadRequest, TypeError, ValueError or RecursionError if it cannot do either.
        """
        return self._dump(self.decode(data))


class _MsgspecCodec[T](CheckedCodec[T]):
    """JSON that is checked against a dataclass, a struct, or another type that msgspec knows."""

    def __init__(self, kind: Any) -> None:
        super().__init__(kind)
        self._decoder: msgspec.json.Decoder[T] = msgspec.json.Decoder(kind, dec_hook=from_builtin)

    def _dump(self, value: T) -> bytes:
        return msgspec.json.encode(value, enc_hook=_to_builtin)

    def round_trip(self, value: T) -> tuple[bytes, T]:
        try:
            data = self._dump(value)
            return data, self.decode(data)
        except (TypeError, ValueError, OverflowError, RecursionError) as error:
            raise BadRequest(f"the value is not a valid {name_of(self.kind)}: {error}") from None

    def decode(self, data: bytes) -> T:
        try:
            return self._decoder.decode(data)
        except (ValueError, RecursionError) as error:
            raise InvalidValue(prose(str(error))) from None


class _PydanticCodec[T](CheckedCodec[T]):
    """JSON that is checked by pydantic."""

    def __init__(self, kind: Any) -> None:
        import pydantic

        super().__init__(kind)
        self._adapter: pydantic.TypeAdapter[T] = pydantic.TypeAdapter(kind)
        self._failure = pydantic.ValidationError

    def _dump(self, value: T) -> bytes:
        return self._adapter.dump_json(value, by_alias=True, round_trip=True, warnings=False)

    def round_trip(self, value: T) -> tuple[bytes, T]:
        try:
            data = self._dump(value)
            stored = self.decode(data)
        except ValueError as error:
            raise BadRequest(f"the value is not a valid {name_of(self.kind)}: {error}") from None
        if _MASKED_SECRET in data and stored != value:
            raise BadRequest("pydantic would store asterisks in place of a secret: give that field a serializer")
        return data, stored

    def decode(self, data: bytes) -> T:
        try:
            return self._adapter.validate_json(data)
        except self._failure as error:
            raise InvalidValue(pydantic_message(error)) from None


def decode_value[T](codec: Codec[T], key: bytes, data: bytes) -> T:
    """Decode the value of a key. Raises: the codec's ValueError, with the key added to its message."""
    try:
        return codec.decode(data)
    except ValueError as error:
        where = f"in the value of the key {shown(key.decode(errors='backslashreplace'))}"
        if isinstance(error, InvalidValue):
            error.key = key
        if isinstance(error, UnicodeDecodeError):
            error.reason += f", {where}"
        else:
            error.args = (f"{error}, {where}",)
        raise


def _class_with_fields(kind: Any) -> type | None:
    """Return the class of which all values of a type are objects, if that is a dataclass, a struct or a model."""
    origin = origin_of(unwrapped(kind)[0])
    if not isinstance(origin, type):
        return None
    if generic := getattr(origin, "__pydantic_generic_metadata__", {}).get("origin"):
        origin = generic  # For pydantic, `Box[int]` is a subclass, but a type checker lets a `Box(1)` pass as one.
    return origin if dataclasses.is_dataclass(origin) or _is_struct(origin) or is_pydantic(origin) else None


def _is_struct(kind: object) -> bool:
    return isinstance(kind, type) and issubclass(kind, msgspec.Struct)


def to_codec[T](given: Codec[T] | TypeForm[T]) -> Codec[T]:
    """Return the codec for the argument of `typed`. Raises: TypeError."""
    if isinstance(given, Codec):
        return given
    if get_origin(given) is None and not isinstance(given, type | TypeAliasType):
        raise TypeError(_NO_CODEC.format(shown(given)))
    return codec_of_type(given)


def codec_of_type(given: Any) -> CheckedCodec[Any]:
    """Return the codec for the values of a type. Raises: TypeError."""
    with naming_undefined():
        bare, constraints = unwrapped(given)
        kind = constrained(with_defaults(bare), constraints)
        written: Any = given
        while isinstance(written, TypeAliasType):
            written = written.__value__
        if _is_stored_by_pydantic(written):
            return _PydanticCodec(kind)
        # The two libraries store bytes differently, so a model behind an inner alias must not change a stored format.
        try:
            return _msgspec_codec(kind, name_of(given))
        except TypeError:
            if not _hides_pydantic(kind):
                raise
        return _PydanticCodec(kind)


def _msgspec_codec(kind: Any, name: str) -> CheckedCodec[Any]:
    """Raises: TypeError if msgspec cannot read the type."""
    try:
        description = msgspec.inspect.type_info(kind)
    except RecursionError:
        raise TypeError(_RECURSIVE.format(name)) from None
    if isinstance(description, msgspec.inspect.CustomType):
        raise TypeError(_NO_CODEC.format(name))
    return _MsgspecCodec(kind)


def is_pydantic(kind: object) -> bool:
    """Whether a type is a model or dataclass of pydantic, or a container of one. Asking pydantic would import it."""
    origin = origin_of(kind)
    if isinstance(origin, type) and hasattr(origin, "__pydantic_validator__"):
        return True
    is_beyond_pydantic = _is_struct(origin) or hasattr(origin, "__attrs_attrs__")
    return not is_beyond_pydantic and any(map(is_pydantic, get_args(kind)))


def _is_stored_by_pydantic(kind: object) -> bool:
    """Like `is_pydantic`, but a generic dataclass counts only by its arguments, because msgspec stores it otherwise."""
    return is_pydantic(kind) and (isinstance(kind, type) or any(map(_is_stored_by_pydantic, get_args(kind))))


def _hides_pydantic(kind: object, outer: tuple[object, ...] = ()) -> bool:
    """Whether `is_pydantic` is true behind an alias. outer: the types around this one, which it may contain again."""
    bare, _ = unwrapped(kind)
    if bare in outer:
        return False
    return is_pydantic(bare) or any(_hides_pydantic(part, (*outer, bare)) for part in get_args(bare))


def name_of(kind: object) -> str:
    """Return the name of a type for messages."""
    return kind.__name__ if isinstance(kind, type) else str(kind)


def pydantic_message(error: pydantic.ValidationError) -> str:
    """Describe an error in one line, without the input, which may be secret."""
    problems = [(".".join(map(str, one["loc"])), one["msg"]) for one in error.errors()]
    return prose("; ".join(f"{place}: {message}" if place else message for place, message in problems))


def from_builtin(kind: type, value: Any) -> Any:
    """Decode the fields that msgspec does not know, such as paths and models. Raises: TypeError, ValueError."""
    if kind is object:
        return value
    if is_pydantic(kind):
        return _PydanticCodec[Any](kind).decode(msgspec.json.encode(value))
    if isinstance(kind, type) and issubclass(kind, os.PathLike):
        return kind(value)  # type: ignore[call-arg]  # the protocol does not describe constructors
    if isinstance(kind, type) and issubclass(kind, date):  # Under freezegun, an annotation evaluates to a subclass.
        return kind.fromisoformat(value)
    raise TypeError(f"{name_of(kind)} cannot be read from JSON")


def _to_builtin(value: Any) -> Any:
    if is_pydantic(type(value)):
        return msgspec.Raw(_PydanticCodec[Any](type(value)).round_trip(value)[0])
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    # msgspec takes no subclass of these, such as the text of a Django template or the present time under freezegun.
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, float):
        return float(value)
    if isinstance(value, int):
        return int(value)
    if isinstance(value, date):
        return value.isoformat()
    raise TypeError(f"{name_of(type(value))} cannot be written as JSON")
