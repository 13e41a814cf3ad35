"""The fields of dataclasses, msgspec structs, pydantic models and classes of attrs, and their names in JSON."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any, get_type_hints

MISSING: Any = object()


@lru_cache(maxsize=256)
def field_names(kind: Any) -> tuple[str, ...] | None:
    """Return the declared fields of such a class, and None for another class."""
    if dataclasses.is_dataclass(kind):
        return tuple(field.name for field in dataclasses.fields(kind))
    if hasattr(kind, "__attrs_attrs__"):
        return tuple(field.name for field in kind.__attrs_attrs__)
    if hasattr(kind, "__pydantic_validator__"):
        return (*kind.model_fields, *(["model_extra"] if kind.model_config.get("extra") == "allow" else []))
    return getattr(kind, "__struct_fields__", None)


def field_value(owner: object, name: str) -> Any:
    """Return a field, or MISSING. `getattr` is the last resort, because pydantic lets it warn of a deprecated field."""
    stored = getattr(owner, "__dict__", {})
    return stored[name] if name in stored else getattr(owner, name, MISSING)


def pydantic_fields(kind: Any) -> dict[str, Any]:
    """Return pydantic's own description of the fields of a model or a dataclass.

    If an annotation names a class that is defined later, pydantic completes the description only at the first use.
    """
    is_model = hasattr(kind, "model_fields")
    if not kind.__pydantic_complete__:
        from pydantic.dataclasses import rebuild_dataclass

        (kind.model_rebuild if is_model else partial(rebuild_dataclass, kind))(raise_errors=False)
    return kind.model_fields if is_model else kind.__pydantic_fields__  # type: ignore[no-any-return]


@lru_cache(maxsize=256)
def _field_infos(kind: Any) -> Mapping[str, Any]:
    """Return pydantic's `FieldInfo` of each field that has one. Those of a plain dataclass count inside a model."""
    infos: dict[str, Any] = {}
    if hasattr(kind, "__pydantic_validator__"):
        infos |= pydantic_fields(kind)
    elif dataclasses.is_dataclass(kind):
        hints = {}
        with suppress(NameError, TypeError):  # An annotation names a local class, or one that is not imported.
            hints = get_type_hints(kind, include_extras=True)
        for field in dataclasses.fields(kind):
            for mark in (field.default, *getattr(hints.get(field.name), "__metadata__", ())):
                if hasattr(mark, "serialization_alias"):
                    infos[field.name] = mark
    return infos


@lru_cache(maxsize=256)
def excluded_fields(kind: Any) -> frozenset[str]:
    """Return the fields that a class keeps out of its JSON on purpose, always or under a condition."""
    if hasattr(kind, "__attrs_attrs__"):  # msgspec leaves out their private attributes.
        return frozenset(field.name for field in kind.__attrs_attrs__ if field.name.startswith("_"))
    infos = _field_infos(kind).items()
    return frozenset(name for name, info in infos if info.exclude or getattr(info, "exclude_if", None))


def is_unread(owner: object, name: str) -> bool:
    """Whether a field of an object that was just decoded has its default, because the class did not find it in JSON."""
    kind: Any = type(owner)
    if (info := _field_infos(kind).get(name)) is None:
        return False
    if not dataclasses.is_dataclass(kind):
        return name not in field_value(owner, "model_fields_set")
    # A dataclass does not record what it has read.
    (field,) = (field for field in dataclasses.fields(kind) if field.name == name)
    is_one_way = (info.validation_alias or name) != (info.serialization_alias or name)
    has_factory = info.default_factory is not None or field.default_factory is not dataclasses.MISSING
    is_default = field_value(owner, name) in (info.default, field.default)
    return (is_one_way and has_factory) or ((is_one_way or not field.init) and is_default)


@lru_cache(maxsize=256)
def written_names(kind: Any) -> Mapping[str, str]:
    """Return the name in JSON of each field that a class writes."""
    if hasattr(kind, "__struct_encode_fields__"):
        return dict(zip(kind.__struct_fields__, kind.__struct_encode_fields__, strict=True))
    infos = _field_infos(kind)
    aliases = {name: info.serialization_alias for name, info in infos.items()}
    written = (name for name in field_names(kind) or () if name not in infos or not infos[name].exclude)
    return {name: aliases.get(name) or name for name in written if name != "model_extra"}


def array_length(kind: Any) -> int | None:
    """Return the number of items that a struct with `array_like` reads, and None for another class."""
    config = getattr(kind, "__struct_config__", None)
    return len(kind.__struct_fields__) + (config.tag is not None) if config and config.array_like else None


@lru_cache(maxsize=256)
def accepted_names(kind: Any) -> Mapping[str, str]:
    """Return each name under which a stored value may have a field of a class, with the name that the class writes."""
    written = written_names(kind)
    accepted = dict(written)
    for name, info in _field_infos(kind).items():
        choices = getattr(info.validation_alias, "choices", [info.validation_alias])
        accepted |= {alias: written[name] for alias in choices if isinstance(alias, str) and name in written}
    return accepted | {name: name for name in written.values()}


@lru_cache(maxsize=256)
def computed_names(kind: Any) -> frozenset[str]:
    """Return the names and aliases of a class's computed fields. A view omits them, but pydantic writes them."""
    fields = kind.__pydantic_decorators__.computed_fields if hasattr(kind, "__pydantic_decorators__") else {}
    return frozenset(fields) | {field.info.alias for field in fields.values() if field.info.alias}


def computed_members(owner: Any) -> dict[str, Any]:
    """Return what pydantic writes for an object's computed fields, under their names and their aliases."""
    kind: type = type(owner)
    if not (names := computed_names(kind)):
        return {}
    write = partial(owner.__pydantic_serializer__.to_python, owner, mode="json", warnings=False)
    return {name: one for name, one in (write(by_alias=False) | write(by_alias=True)).items() if name in names}
