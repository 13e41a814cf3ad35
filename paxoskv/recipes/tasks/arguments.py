"""Matches the arguments of a call with the parameters of its function, and finds the type of each."""

import inspect
from annotationlib import Format
from collections.abc import Callable, Mapping
from functools import partial
from inspect import BoundArguments, Parameter, Signature
from types import GenericAlias, SimpleNamespace
from typing import Any, get_type_hints

from msgspec import Raw

from paxoskv.client.typed.codecs import CheckedCodec, codec_of_type
from paxoskv.client.typed.type_hints import naming_undefined, unwrapped
from paxoskv.errors import BadRequest, InvalidValue
from paxoskv.internal.untrusted_input import shown
from paxoskv.recipes.tasks.values import decoded, encoded

_VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
_IF_FILLED_IN = (
    "If its decorator fills in a parameter, give that parameter a default and fill it in by keyword, or let the wrapper"
    " declare its own parameters in place of `*args` and `**kwargs`"
)


class Arguments:
    """The parameters of one function. Raises: TypeError if a required one has a type that cannot be stored.

    Each argument is stored under the name of its parameter, so parameters may change their order between releases.
    An argument that the caller has left out is not stored, and gets the default of the worker.
    """

    def __init__(self, function: Callable[..., object]) -> None:
        self._function = function
        self._signature, own = _signatures_of(function)
        self._is_passed_on = own.parameters.keys() != self._signature.parameters.keys()
        parameters = self._signature.parameters.values()
        self._codecs: dict[str, CheckedCodec[Any] | None] = {}
        self._rest = next((one.name for one in parameters if one.kind is Parameter.VAR_KEYWORD), None)
        self._named = self._signature.parameters.keys() - {self._rest}
        self._required = {one.name for one in parameters if _is_required(one)}
        self._needs_positions = any(
            one.kind in (Parameter.POSITIONAL_ONLY, Parameter.VAR_POSITIONAL) for one in parameters
        )
        # A wrapper may have other names for the first parameters, or look for them in its `*args`.
        self._prefers_positions = self._is_passed_on and any(
            one.kind not in (Parameter.KEYWORD_ONLY, Parameter.VAR_KEYWORD) for one in own.parameters.values()
        )
        for one in parameters:
            if _is_required(one):  # Any other may hold something that no call passes, such as a connection.
                self._codec_for(one.name)

    def encode(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> dict[str, Raw]:
        """Return the JSON of each argument. Raises: TypeError, and BadRequest for one that would not come back."""
        try:
            given = self._signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            raise self._mistake(str(error)) from None
        if self._rest in given:
            further = given.pop(self._rest)
            if taken := further.keys() & self._named:
                raise TypeError(f"the keyword {min(taken)!r} is also the name of a positional parameter: rename that")
            given |= sorted(further.items())  # Equal calls must give equal items, or a put would replace its own call.
        stored = {}
        for name, value in given.items():
            try:
                stored[name] = Raw(encoded(self._codec_for(name), value))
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
                values[name] = decoded(self._codec_for(name), bytes(data))
            except (TypeError, ValueError) as error:
                raise InvalidValue(f"it cannot read the argument {shown(name)}: {error}") from None
        if not self._needs_positions and not self._prefers_positions:
            return (), values
        bound = BoundArguments(self._signature, {name: values.pop(name) for name in self._named & values.keys()})
        if self._needs_positions:
            bound.apply_defaults()
        return bound.args, bound.kwargs | values

    def _codec_for(self, argument: str) -> CheckedCodec[Any] | None:
        """Raises: TypeError."""
        name = argument if argument in self._named or self._rest is None else self._rest
        if name not in self._codecs:
            try:
                self._codecs[name] = _codec_of(self._function, self._signature.parameters[name])
            except TypeError as error:
                raise self._mistake(f"the parameter {name!r} has a type that no typed view takes: {error}") from None
        return self._codecs[name]

    def _mistake(self, text: str) -> TypeError:
        return TypeError(f"{text}. {_IF_FILLED_IN}" if self._is_passed_on else text)


def _signatures_of(function: Callable[..., object]) -> tuple[Signature, Signature]:
    """Return what a function takes, and what its outermost wrapper declares.

    A wrapper with `*args` or `**kwargs` takes what it wraps. Any other says itself what it takes.
    """
    if not inspect.isfunction(function):
        signature = inspect.signature(function, annotation_format=Format.FORWARDREF)
        return signature, signature
    own = inspect.signature(function, follow_wrapped=False, annotation_format=Format.FORWARDREF)
    passes_on = any(one.kind in _VARIADIC for one in own.parameters.values())
    if passes_on and hasattr(function, "__wrapped__") and not hasattr(function, "__signature__"):
        return _signatures_of(function.__wrapped__)[0], own
    return own, own


def _is_required(parameter: Parameter) -> bool:
    return parameter.kind not in _VARIADIC and parameter.default is Parameter.empty


def _codec_of(function: Callable[..., object], parameter: Parameter) -> CheckedCodec[Any] | None:
    """Return the codec of a parameter, or None if it has no type. Raises: TypeError."""
    with naming_undefined():
        hint = Any if parameter.annotation is Parameter.empty else _resolved(function, parameter.annotation)
        is_untyped = unwrapped(hint)[0] in (Any, object)
    if parameter.kind is Parameter.VAR_POSITIONAL:
        hint, is_untyped = GenericAlias(tuple, (hint, ...)), False
    return None if is_untyped else codec_of_type(hint)


def _resolved(function: Callable[..., object], annotation: object) -> Any:
    """Evaluate one annotation. That of the result is left alone, because it may exist only for type checkers."""
    while isinstance(function := inspect.unwrap(function), partial):
        function = function.func
    source = function if inspect.isroutine(function) else type(function).__call__
    own_types = {one.__name__: one for one in getattr(source, "__type_params__", ())}
    holder = SimpleNamespace(__annotations__={"it": annotation})
    return get_type_hints(holder, getattr(source, "__globals__", {}), own_types, include_extras=True)["it"]
