"""Copies defaults, so that a check that changes one object of settings changes no other."""

from __future__ import annotations

import copy
import dataclasses
import gc
from types import MappingProxyType
from typing import Any


def fresh(default: Any) -> Any:
    """Return a deep copy of the data in a default. Objects without a value, such as a lock or a session, are shared."""
    shared: dict[int, Any] = {}
    seen, parts = set[int](), [default]
    while parts:
        part = parts.pop()
        kind: Any = type(part)
        has_value = kind.__eq__ is not object.__eq__ or dataclasses.is_dataclass(kind)
        if not has_value or isinstance(part, MappingProxyType):
            shared[id(part)] = part
        elif id(part) not in seen:
            seen.add(id(part))
            parts += gc.get_referents(part)
    try:
        return copy.deepcopy(default, shared)
    except TypeError:  # its class forbids copies
        return default
