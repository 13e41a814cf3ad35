"""Resolves the aliases, type parameters and deferred annotations in the types that a program gives us."""

import annotationlib
import typing
from collections.abc import Collection, Iterator, Mapping, MutableMapping, MutableSequence, Sequence
from contextlib import contextmanager
from itertools import chain
from types import NoneType, get_original_bases
from typing import Annotated, Any, TypeAliasType, TypeVar, TypeVarTuple, Union, get_args, get_origin, get_type_hints

type _Arguments = Mapping[Any, tuple[Any, ...]]
"""The types that each type parameter stands for. Only one such as `*Ts` has more or fewer than one."""

_OPEN_TYPES = (
    *(Any, object, dict, frozendict, list, tuple),
    *(Collection, Mapping, MutableMapping, MutableSequence, Sequence),
)


@contextmanager
def naming_undefined() -> Iterator[None]:
    """Explain the NameError of an annotation or an alias, which Python evaluates only when we read it."""
    try:
        yield
    except NameError as error:
        raise TypeError(
            f"a type cannot be read, because {error}. Define or import that name before this call, and not only under"
            " `if TYPE_CHECKING`. A local class is found only by an annotation without quotes, in a module without"
            " `from __future__ import annotations`"
        ) from error


def origin_of(hint: Any) -> Any:
    """Return `Box` for `Box[int]`, and a type without arguments as it is."""
    return get_origin(hint) or hint


def unwrapped(hint: Any) -> tuple[Any, tuple[Any, ...]]:
    """Return the type that a hint stands for, and the constraints of `Annotated` around it. Its parts stay as they are.

    Raises: NameError.
    """
    constraints: tuple[Any, ...] = ()
    while True:
        origin = origin_of(hint)
        if get_origin(hint) in (Annotated, typing.Final):
            hint, *more = get_args(hint)
            constraints += tuple(more)
        elif isinstance(hint, typing.NewType):
            hint = hint.__supertype__
        elif isinstance(origin, TypeAliasType):
            hint = _substituted(origin.__value__, _arguments(hint))
        elif isinstance(hint, TypeVar):
            widest: Any = hint.__bound__ or Union[hint.__constraints__ or Any]  # noqa: UP007
            hint = hint.__default__ if hint.has_default() else widest
        else:
            return NoneType if hint is None else hint, constraints


def constrained(hint: Any, constraints: tuple[Any, ...]) -> Any:
    """Put the constraints that `unwrapped` has found around a type."""
    return Annotated[hint, *constraints] if constraints else hint


def with_defaults(kind: Any) -> Any:
    """Return `Box[int]` for a plain `Box` that is declared as `class Box[T = int]`, and any other type as it is.

    pydantic applies the defaults of a model itself, and its `Box[int]` would be another class.
    """
    defaults = {} if get_origin(kind) or hasattr(kind, "__pydantic_generic_metadata__") else _arguments(kind)
    if not defaults or len(defaults) < len(kind.__parameters__):
        return kind
    return kind[*chain.from_iterable(defaults.values())]


def field_types(kind: Any) -> dict[str, Any]:
    """Return the annotations of a class such as `Box[int]`, with its arguments filled in. Raises: NameError."""
    hints = get_type_hints(origin_of(kind), include_extras=True)
    return {name: in_class(kind, name, hint) for name, hint in hints.items()}


def is_partly_untyped(hint: Any, outer: tuple[object, ...] = ()) -> bool:
    """Whether a type leaves a part open, as `dict[str, Any]` and `list` do. The fields of objects do not count.

    outer: the types around this one, which it may contain again. Raises: NameError.
    """
    bare, _ = unwrapped(hint)
    if bare in outer:
        return False
    origin, parts = origin_of(bare), get_args(bare)
    if typing.is_typeddict(origin) or hasattr(origin, "_field_defaults"):  # The second is a named tuple.
        parts = tuple(field_types(bare).values()) or (Any,)
    elif not parts:
        return origin in _OPEN_TYPES
    return any(is_partly_untyped(part, (*outer, bare)) for part in parts)


def in_class(kind: Any, name: str, hint: Any) -> Any:
    """Replace the type parameters in a field's annotation, which are those of the class that has declared the field."""
    arguments = _arguments_by_class(kind)
    # A `TypedDict` has no real bases. It copies their annotations, so the field comes from the deepest one that has it.
    classes = reversed(arguments) if issubclass(origin_of(kind), dict) else origin_of(kind).__mro__
    for owner in classes:
        if name in annotationlib.get_annotations(owner, format=annotationlib.Format.FORWARDREF):
            return _substituted(hint, arguments.get(owner, {}))
    return hint


def _arguments_by_class(kind: Any) -> dict[type, _Arguments]:
    """Return the arguments that a class and each of its bases get. A class comes before its bases."""
    own = _arguments(kind)
    found = {origin_of(kind): own}
    for base in get_original_bases(origin_of(kind)):
        if isinstance(origin_of(base), type) and origin_of(base) not in (typing.Generic, typing.Protocol):
            found |= _arguments_by_class(_substituted(base, own))
    return found


def _arguments(hint: Any) -> _Arguments:
    """Return the arguments of a generic class or alias. A parameter with neither an argument nor a default has none."""
    origin, given = origin_of(hint), get_args(hint)
    parameters = origin.__type_params__ if isinstance(origin, TypeAliasType) else getattr(origin, "__parameters__", ())
    arguments: dict[Any, tuple[Any, ...]] = {}
    for at, parameter in enumerate(parameters):
        if given:
            count = len(given) - len(parameters[at + 1 :]) if isinstance(parameter, TypeVarTuple) else 1
            arguments[parameter], given = given[:count], given[count:]
        elif parameter.has_default():
            arguments[parameter] = (_substituted(parameter.__default__, arguments),)
    return arguments


def _substituted(hint: Any, arguments: _Arguments) -> Any:
    """Replace type parameters. `hint[...]` would miss those of a pydantic model, for which `Page[T]` is a class."""
    if isinstance(hint, TypeVar):
        return arguments.get(hint, (hint,))[0]
    origin, parts = get_origin(hint), get_args(hint)
    if isinstance(hint, type) and (model := getattr(hint, "__pydantic_generic_metadata__", None)):
        origin, parts = hint, model["parameters"]
    new: list[Any] = []
    for part in parts:
        if get_origin(part) is typing.Unpack and get_args(part)[0] in arguments:
            new += arguments[get_args(part)[0]]
        else:
            new.append(_substituted(part, arguments))
    if len(new) == len(parts) and all(one is part for one, part in zip(new, parts, strict=True)):
        return hint
    return origin[new[0] if len(new) == 1 else tuple(new)]
