"""Builds dataclasses and msgspec structs from JSON values. msgspec reads the values that have no parts."""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Iterable
from contextlib import suppress
from types import NoneType
from typing import Annotated, Any

import msgspec

from paxoskv.recipes.settings import models
from paxoskv.recipes.settings.copy_defaults import fresh
from paxoskv.recipes.settings.scalar_parsing import FROM_TEXT, converted, respelled
from paxoskv.recipes.settings.shapes import MISSING, Default, Field, Folder, Path, Problem, Rejected, Shape


def accepts(shape: Shape, text: str) -> bool:
    """Whether a type has this string among its values."""
    for member in shape.members:
        with suppress(ValueError, TypeError):
            converted(text, Shape(member.bare).outline, strict=True)
            return True
    return False


def is_readable(shape: Shape) -> bool:
    """Whether any text or JSON can be a value of a type that has no parts."""
    kind = shape.origin
    if shape.is_any or kind in FROM_TEXT or (isinstance(kind, type) and issubclass(kind, os.PathLike)):
        return True
    try:
        return not isinstance(msgspec.inspect.type_info(shape.bare), msgspec.inspect.CustomType)
    except TypeError:
        return False


class Builder:
    """Builds objects, and keeps the result of the `default_factory` at each place."""

    def __init__(self) -> None:
        self._made: dict[tuple[Path, Any], Any] = {}

    def default(self, field: Field, path: Path) -> Any:
        """Return the default of a field of the object at `path`, or MISSING."""
        if field.factory is None:
            return fresh(field.default)
        place = (*path, field.attribute), field.factory
        if place not in self._made:
            self._made[place] = field.factory()
        return fresh(self._made[place])

    def build(self, shape: Shape, value: Any, path: Path = ()) -> Any:
        """Return the object for a JSON value or a folder. Raises: Rejected."""
        if isinstance(value, Default):
            return value.value
        if shape.members != [shape]:
            return self._union(shape, value, path)
        if shape.is_model:
            return models.build(shape, value, path)
        if shape.fields is not None and isinstance(value, dict):
            return self._object(shape, value, path)
        if shape.is_mapping and isinstance(value, dict):
            key, item = shape.arguments
            names = self._each((key, name, (*path, name)) for name in value) if not key.is_any else value
            items = self._each((item, part, (*path, name)) for name, part in value.items())
            mapping = frozendict if shape.origin is frozendict else dict
            return _constrained(shape, mapping(zip(names, items, strict=True)), path)
        if shape.collection is not None and isinstance(value, list):
            return self._collection(shape, value, path)
        if shape.is_any and isinstance(value, Folder):
            return {name: self.build(shape, part) for name, part in value.items()}
        return _scalar(shape, value, path)

    def _each(self, parts: Iterable[tuple[Shape, Any, Path]]) -> list[Any]:
        """Build several values. Raises: Rejected, with the problems of all."""
        built, problems = [], list[Problem]()
        for shape, value, path in parts:
            try:
                built.append(self.build(shape, value, path))
            except Rejected as rejected:
                problems += rejected.problems
        if problems:
            raise Rejected(*problems)
        return built

    def _union(self, shape: Shape, value: Any, path: Path) -> Any:
        if not isinstance(value, dict | list):
            with suppress(ValueError, TypeError):  # msgspec refuses unions such as `Path | str`
                return converted(value, shape.outline)
        failures = []
        members = shape.members_for(value) if isinstance(value, Folder) else shape.members
        for member in sorted(members, key=lambda member: member.bare is not type(value)):
            try:
                return self.build(member, value, path)
            except Rejected as rejected:
                failures += [] if member.bare is NoneType else [rejected]
        if len(failures) == 1:
            raise failures[0]
        messages = dict.fromkeys(failure.problems[0].message for failure in failures)
        raise Rejected(Problem(path, ", or: ".join(messages)))

    def _collection(self, shape: Shape, value: list[Any], path: Path) -> Any:
        shapes = shape.arguments if shape.is_fixed_tuple else shape.arguments[:1] * len(value)
        if len(shapes) != len(value):
            return _scalar(shape, value, path)  # which describes the wrong length
        items = self._each((one, value[at], (*path, at)) for at, one in enumerate(shapes))
        try:
            assert shape.collection is not None, "the caller has looked"
            return _constrained(shape, shape.collection(items), path)
        except TypeError as error:  # an item of a set cannot be hashed
            raise Rejected(Problem(path, str(error))) from None

    def _object(self, shape: Shape, value: dict[str, Any], path: Path) -> Any:
        kind, fields = shape.origin, {str(field.paths[0][0]): field for field in shape.fields or ()}
        for name, tag in shape.tag.items():
            if value.get(name, tag) != tag:
                raise Rejected(Problem((*path, name), f"Expected {tag!r}"))
        if shape.is_struct and kind.__struct_config__.forbid_unknown_fields:
            for name in value.keys() - shape.named.keys():
                raise Rejected(Problem(path, f"Object contains unknown field `{name}`"))
        given = [name for name in fields if name in value]
        built = self._each((shape.named[name], value[name], (*path, name)) for name in given)
        values = {fields[name].attribute: part for name, part in zip(given, built, strict=True)}
        try:
            for name, field in fields.items():
                if name not in value and (default := self.default(field, path)) is not MISSING:
                    values[field.attribute] = default
                elif name not in value and not field.may_be_absent:
                    raise Rejected(Problem(path, f"Object missing required field `{name}`"))
            return _instance(kind, values)
        except Rejected:
            raise
        except Exception as error:  # the program's own checks may raise anything
            is_plain = isinstance(error, ValueError | TypeError)
            raise Rejected(Problem(path, str(error) if is_plain else f"{type(error).__name__}: {error}")) from error


def _instance(kind: Any, values: dict[str, Any]) -> Any:
    """Make a dataclass without its constructor, as msgspec does, because that may not take every field."""
    if not dataclasses.is_dataclass(kind):
        return kind(**values)
    instance: Any = object.__new__(kind)  # type: ignore[arg-type]  # it is a class
    for name, value in values.items():
        object.__setattr__(instance, name, value)
    if hasattr(instance, "__post_init__"):
        instance.__post_init__()
    return instance


def _constrained(shape: Shape, built: Any, path: Path) -> Any:
    """Check the length of a collection or a dict."""
    if shape.constraints:
        _scalar(Shape(Annotated[list, *shape.constraints]), list(built), path)
    return built


def _scalar(shape: Shape, value: Any, path: Path) -> Any:
    try:
        try:
            return converted(value, shape.outline)
        except ValueError as refusal:
            try:
                return converted(respelled(shape.bare, value), shape.outline)
            except LookupError:
                raise refusal from None
    except (ValueError, TypeError, OverflowError) as error:
        raise Rejected(Problem(path, str(error))) from None
