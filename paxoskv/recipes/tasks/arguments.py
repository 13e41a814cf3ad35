"""Converts the arguments of a function to JSON and back, each by its annotation. Neither direction drops any data."""

import inspect
from annotationlib import Format
from collections.abc import Callable, Mapping
from functools import partial
from inspect import BoundArguments, Parameter
from types import GenericAlias, SimpleNamespace
from typing import Any, get_type_hints

from msgspec import Raw

from paxoskv.client.codecs import JSON, CheckedCodec, codec_of_type
from paxoskv.client.read_back import check_same_types
from paxoskv.client.type_hints import naming_undefined, unwrapped
from paxoskv.client.unknown_fields import unknown_names
from paxoskv.errors import BadRequest, InvalidValue
from paxoskv.internal.untrusted_input import shown

_NEEDS_TYPE = "Give the parameter a type, such as a dataclass: without one, it takes only what JSON has"


class Arguments:
    """The parameters of one function. Raises: TypeError if one has a type that cannot be stored.

    Each argument is stored under the name of its parameter, so parameters may change their order between releases.
    An argument that the caller has left out is not stored, and gets the default of the worker.
    """

    def __init__(self, function: Callable[..., object]) -> None:
        self._signature = inspect.signature(function, annotation_format=Format.FORWARDREF)
        parameters = self._signature.parameters.values()
        self._codecs = {one.name: _codec_of(function, one) for one in parameters}
        self._rest = next((one.name for one in parameters if one.kind is Parameter.VAR_KEYWORD), None)
        self._named = self._codecs.keys() - {self._rest}
        self._required = {one.name for one in parameters if _is_required(one)}
        self._needs_positions = any(
            one.kind in (Parameter.POSITIONAL_ONLY, Parameter.VAR_POSITIONAL) for one in parameters
        )

    def encode(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> dict[str, Raw]:
        """Return the JSON of each argument. Raises: TypeError, and BadRequest for one that would not come back."""
        given = self._signature.bind(*args, **kwargs).arguments
        if self._rest in given:
            further = given.pop(self._rest)
            if taken := further.keys() & self._named:
                raise TypeError(f"the keyword {min(taken)!r} is also the name of a positional parameter: rename that")
            given |= sorted(further.items())  # Equal calls must give equal items, or a put would replace its own call.
        stored = {}
        for name, value in given.items():
            try:
                stored[name] = Raw(_encoded(self._codecs[self._parameter_for(name)], value))
            except (BadRequest, ValueError) as error:
                raise BadRequest(f"the argument {name!r} would not come back: {error}") from None
        return stored

    def decode(self, stored: Mapping[str, Raw]) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """Return the positional and the named arguments of a stored call. Raises: InvalidValue if they do not fit."""
        if self._rest is None and (unknown := stored.keys() - self._named):
            raise InvalidValue(f"it has no parameter {shown(min(unknown))}")
        if missing := self._required - stored.keys():
            raise InvalidValue(f"it needs the argument {min(missing)!r}")
        values = {}
        for name, data in stored.items():
            try:
                values[name] = _decoded(self._codecs[self._parameter_for(name)], bytes(data))
            except ValueError as error:
                raise InvalidValue(f"it cannot read the argument {shown(name)}: {error}") from None
        if not self._needs_positions:
            return (), values
        bound = BoundArguments(self._signature, {name: values.pop(name) for name in self._named & values.keys()})
        bound.apply_defaults()
        return bound.args, bound.kwargs | values

    def _parameter_for(self, name: str) -> str:
        return name if name in self._named or self._rest is None else self._rest


def _is_required(parameter: Parameter) -> bool:
    is_variadic = parameter.kind in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
    return not is_variadic and parameter.default is Parameter.empty


def _codec_of(function: Callable[..., object], parameter: Parameter) -> CheckedCodec[Any] | None:
    """Return the codec of a parameter, or None if it has no type. Raises: TypeError."""
    try:
        with naming_undefined():
            hint = Any if parameter.annotation is Parameter.empty else _resolved(function, parameter.annotation)
            is_untyped = unwrapped(hint)[0] in (Any, object)
        if parameter.kind is Parameter.VAR_POSITIONAL:
            hint, is_untyped = GenericAlias(tuple, (hint, ...)), False
        return None if is_untyped else codec_of_type(hint)
    except TypeError as error:
        raise TypeError(f"the parameter {parameter.name!r} has a type that no typed view takes: {error}") from None


def _resolved(function: Callable[..., object], annotation: object) -> Any:
    """Evaluate one annotation. That of the result is left alone, because it may exist only for type checkers."""
    while isinstance(function := inspect.unwrap(function), partial):
        function = function.func
    source = function if inspect.isroutine(function) else type(function).__call__
    own_types = {one.__name__: one for one in getattr(source, "__type_params__", ())}
    holder = SimpleNamespace(__annotations__={"it": annotation})
    return get_type_hints(holder, getattr(source, "__globals__", {}), own_types, include_extras=True)["it"]


def _encoded(codec: CheckedCodec[Any] | None, value: object) -> bytes:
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
    check_same_types(value, data, read)
    _refuse_unknown(codec, data, read)  # A dict may stand for an object, and have a key that every worker would refuse.
    return data


def _decoded(codec: CheckedCodec[Any] | None, data: bytes) -> object:
    """Raises: ValueError."""
    if codec is None:
        return JSON.decode(data)
    _refuse_unknown(codec, data, value := codec.decode(data))
    return value


def _refuse_unknown(codec: CheckedCodec[Any], data: bytes, value: object) -> None:
    if names := unknown_names(codec, data, value):
        raise InvalidValue(f"its type has no field {shown(names[0])}")
