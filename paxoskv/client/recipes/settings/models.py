"""Builds pydantic's models. pydantic is imported only for a class that was made with it."""

from __future__ import annotations

import copy
from contextlib import suppress
from typing import Annotated, Any
from weakref import WeakKeyDictionary

import msgspec

from paxoskv.client.recipes.settings.shapes import (
    Default,
    Field,
    Folder,
    Path,
    Problem,
    Rejected,
    Shape,
    pydantic_fields,
)

_PROBES: WeakKeyDictionary[Shape, Any] = WeakKeyDictionary()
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

    try:
        return _probe(shape).validate_python([_inputs(value)], strict=False)[0]
    except pydantic.ValidationError as error:
        raise Rejected(*(Problem((*path, *one["loc"][1:]), one["msg"]) for one in error.errors())) from None
    except Exception as error:  # the program's own checks may raise anything
        raise Rejected(Problem(path, f"{type(error).__name__}: {error}")) from error


def _inputs(value: Any) -> Any:
    if isinstance(value, Folder):
        return {name: _inputs(part) for name, part in value.items()}
    return value.value if isinstance(value, Default) else value


def is_readable(shape: Shape) -> bool:
    """Whether any text or JSON can be a value of a type that has no parts."""
    schema = _probe(shape).core_schema
    return schema.get("items_schema", {}).get("type") not in _OBJECTS_ONLY


def is_required(shape: Shape, field: Field) -> bool:
    """Whether only a key can give a model's field its value."""
    has_own_init = getattr(shape.bare, "__pydantic_custom_init__", False)
    return not has_own_init and bool(pydantic_fields(shape.bare)[field.attribute].is_required())


def has_validators(shape: Shape, field: Field) -> bool:
    """Whether code of the program sees the input of a model's field."""
    decorators = shape.bare.__pydantic_decorators__
    return (
        any(one.info.mode != "after" for one in decorators.model_validators.values())
        or any(one.info.mode == "before" for one in decorators.root_validators.values())
        or any(
            {field.attribute, "*"} & set(one.info.fields)
            for one in (*decorators.field_validators.values(), *decorators.validators.values())
        )
        or any(hasattr(one, "func") for one in pydantic_fields(shape.bare)[field.attribute].metadata)
    )


class Model:
    """Builds the model of the settings, and keeps the first result of each `default_factory`.

    pydantic takes no defaults from outside, so a result is passed as input. If validators would see or refuse that
    input, the factory runs again, and its result is replaced.
    """

    def __init__(self, shape: Shape) -> None:
        self._shape = shape
        self._made: dict[str, Any] = {}
        self._inputs: set[str] = set()

    def default(self, field: Field) -> Any:
        """Return the result of a field's factory."""
        assert field.factory is not None, "the caller has looked"
        if field.attribute not in self._made:
            self._keep(field, field.factory())
        return self._made[field.attribute]

    def build(self, values: Folder) -> Any:
        """Return the model. Raises: Rejected."""
        absent = [
            field
            for field in self._shape.fields or ()
            if field.factory is not None and all(path[0] not in values for path in field.paths)
        ]
        passed = {one.paths[0][0]: self._copy(one) for one in absent if one.attribute in self._inputs}
        model = build(self._shape, Folder(values | passed))
        given: set[str] = getattr(model, "__pydantic_fields_set__", set())
        for field in absent:
            if field.attribute in self._inputs:
                given.discard(field.attribute)
            elif field.attribute in given:  # by a validator, or by the environment
                continue
            elif field.attribute in self._made:
                object.__setattr__(model, field.attribute, self._copy(field))
            else:
                self._keep(field, fresh(getattr(model, field.attribute)))
        return model

    def _copy(self, field: Field) -> Any:
        return fresh(self._made[field.attribute])

    def _keep(self, field: Field, value: Any) -> None:
        self._made[field.attribute] = value
        if len(field.paths[0]) == 1 and not has_validators(self._shape, field):
            constraints = pydantic_fields(self._shape.bare)[field.attribute].metadata
            with suppress(Rejected):
                if build(Shape(Annotated[field.annotation, None, *constraints], True), value) == value:
                    self._inputs.add(field.attribute)


def fresh(default: Any) -> Any:
    """Copy a list, a set or a dict, so that a check that adds to it does not change the default."""
    return copy.copy(default) if isinstance(default, list | set | dict) else default
