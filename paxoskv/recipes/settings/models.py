"""Builds pydantic's models. pydantic is imported only for a class that was made with it."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from contextlib import suppress
from typing import Annotated, Any
from weakref import WeakKeyDictionary

import msgspec

from paxoskv.client.typed.class_fields import pydantic_fields
from paxoskv.recipes.settings.copy_defaults import fresh
from paxoskv.recipes.settings.shapes import (
    Default,
    Field,
    Folder,
    Path,
    Problem,
    Rejected,
    Shape,
    pydantic_config,
)

_PROBES: WeakKeyDictionary[Shape, Any] = WeakKeyDictionary()
_READERS: WeakKeyDictionary[Shape, Any] = WeakKeyDictionary()
_OBJECTS_ONLY = ("is-instance", "is-subclass", "callable")


def _probe(shape: Shape) -> Any:
    """Return a validator for a list of values, because one for a model takes no `config`."""
    import pydantic

    if shape not in _PROBES:
        items: Any = list[shape.annotation]  # type: ignore[name-defined]  # a run-time type
        _PROBES[shape] = pydantic.TypeAdapter(items, config=pydantic.ConfigDict(arbitrary_types_allowed=True))
    return _PROBES[shape]


def accepts(shape: Shape, text: str) -> bool:
    """Whether a type has this string among its values."""
    with suppress(Exception):  # the program's own checks may raise anything, and will again in `build`
        _probe(shape).validate_json(msgspec.json.encode([text]), strict=True)
        return True
    return False


def build(shape: Shape, value: Any, path: Path = ()) -> Any:
    """Return the object for a JSON value or a folder. Raises: Rejected."""
    import pydantic

    inputs = _inputs(shape, value, path)
    is_called = _has_sources(shape) and not path and isinstance(value, Folder)
    try:
        if is_called:  # an adapter would run the checks of such a class twice
            return shape.origin(**inputs)
        return _probe(shape).validate_python([inputs], strict=False)[0]
    except pydantic.ValidationError as error:
        first = 0 if is_called else 1
        raise Rejected(*(Problem((*path, *one["loc"][first:]), one["msg"]) for one in error.errors())) from None
    except Exception as error:  # the program's own checks may raise anything
        raise Rejected(Problem(path, f"{type(error).__name__}: {error}")) from error


def _inputs(shape: Shape | None, value: Any, path: Path) -> Any:
    if not isinstance(value, Folder):
        return value.value if isinstance(value, Default) else value
    if shape is not None and value.kind is not None:
        member, *others = shape.members_for(value)
        if not others and not member.tags:  # pydantic would take the first class that fits
            return build(member, Folder(value), path)
    return {name: _inputs(shape and shape.child(name), part, (*path, name)) for name, part in value.items()}


def _has_sources(shape: Shape) -> bool:
    return hasattr(shape.origin, "settings_customise_sources")


class _Inputs(Exception):
    """Ends the construction of a model with the values that were about to be validated."""


def read_environment(shape: Shape) -> dict[str, Any]:
    """Return what a class of pydantic-settings reads from its environment, files and other sources, unvalidated."""
    if not _has_sources(shape):
        return {}
    import pydantic

    def stop(cls: type, values: Any, handler: Any) -> Any:
        raise _Inputs(values)

    if shape not in _READERS:  # the sources have no public interface, but the last validator of a class runs first
        checks: Any = {"stop_at_inputs": pydantic.model_validator(mode="wrap")(stop)}
        _READERS[shape] = pydantic.create_model(shape.origin.__name__, __base__=shape.origin, __validators__=checks)
    try:
        with suppress(TypeError, LookupError):  # a constructor of the program's own may need the keys
            _READERS[shape]()
    except _Inputs as inputs:
        return dict(inputs.args[0])
    return {}


def is_readable(shape: Shape) -> bool:
    """Whether any text or JSON can be a value of a type that has no parts."""
    schema = _probe(shape).core_schema
    return schema.get("items_schema", {}).get("type") not in _OBJECTS_ONLY


def is_required(shape: Shape, field: Field) -> bool:
    """Whether only a key can give a model's field its value."""
    has_own_init = getattr(shape.origin, "__pydantic_custom_init__", False)
    return not has_own_init and bool(pydantic_fields(shape.origin)[field.attribute].is_required())


def has_validators(shape: Shape, field: Field) -> bool:
    """Whether code of the program sees the input of a model's field."""
    return _sees_inputs(shape) or _has_own_validators(shape, field)


def _has_own_validators(shape: Shape, field: Field) -> bool:
    decorators = shape.origin.__pydantic_decorators__
    return any(
        {field.attribute, "*"} & set(one.info.fields)
        for one in (*decorators.field_validators.values(), *decorators.validators.values())
    ) or any(hasattr(one, "func") for one in pydantic_fields(shape.origin)[field.attribute].metadata)


def _sees_inputs(shape: Shape) -> bool:
    decorators = shape.origin.__pydantic_decorators__
    checks = (*decorators.model_validators.values(), *decorators.root_validators.values())
    return any(one.info.mode != "after" for one in checks)


class Model:
    """Builds the model of the settings. A `default_factory` such as `uuid4` keeps its first, untouched result.

    pydantic takes no defaults from outside, so a copy of that result is passed as input, or replaces the new result if
    validators would see or refuse that input. The checks of a class could notice either. So for a class with checks,
    pydantic runs the factory itself as long as that gives the same result. If the new result cannot be replaced, the
    model is built a second time, with the input.
    """

    def __init__(self, shape: Shape) -> None:
        self._shape = shape
        self._made: dict[str, Any] = {}
        self._inputs: set[str] = set()

    def default(self, field: Field) -> Any:
        """Return a copy of the first result of a field's factory."""
        assert field.factory is not None, "the caller has looked"
        if field.attribute not in self._made:
            self._made[field.attribute] = value = fresh(field.factory())
            if self._can_pass(field, value):
                self._inputs.add(field.attribute)
        return fresh(self._made[field.attribute])

    def build(self, values: Folder, environment: Callable[[], Mapping[Any, Any]]) -> Any:
        """Return the model. Raises: Rejected; whatever a factory raises."""
        has_checks, kept = self._shape.has_checks, list[Field]()
        for field in self._shape.fields or ():
            if field.factory is None or any(name in values or name in environment() for name, *_ in field.paths):
                continue
            default = self.default(field)
            if not has_checks or (field.factory() == default) is not True:
                kept.append(field)
        passable = [field for field in kept if field.attribute in self._inputs]
        model, changed = self._build(values, kept, [] if _sees_inputs(self._shape) else passable)
        if needed := [field for field in passable if field in changed]:
            with suppress(Rejected):  # A validator may refuse an input that it does not expect.
                model, _ = self._build(values, kept, needed)
        return model

    def _build(self, values: Folder, kept: list[Field], passed: list[Field]) -> tuple[Any, list[Field]]:
        """Return the model, and the fields whose new default was converted or checked, and so cannot be replaced."""
        model = build(self._shape, Folder(values | {field.paths[0][0]: self.default(field) for field in passed}))
        given: set[str] = getattr(model, "__pydantic_fields_set__", set())
        changed = []
        for field in kept:
            if field in passed:
                given.discard(field.attribute)
            elif field.attribute not in given:
                default = self.default(field)
                may_be_changed = self._shape.has_checks and not isinstance(default, Hashable)
                if may_be_changed or type(getattr(model, field.attribute)) is not type(default):
                    changed.append(field)
                else:
                    object.__setattr__(model, field.attribute, default)
        return model, changed

    def _can_pass(self, field: Field, value: Any) -> bool:
        """Whether a field treats a value as input as it does as its default."""
        own = pydantic_fields(self._shape.origin)[field.attribute]
        if len(field.paths[0]) > 1:
            return False
        by_default = pydantic_config(self._shape.origin).get("validate_default")
        if by_default if own.validate_default is None else own.validate_default:
            return True
        with suppress(Rejected):
            shape = Shape(Annotated[field.annotation, None, *own.metadata], True)
            return not _has_own_validators(self._shape, field) and (build(shape, fresh(value)) == value) is True
        return False
