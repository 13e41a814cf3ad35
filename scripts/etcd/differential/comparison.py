"""Compares two answers field by field."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from scripts.etcd.differential.generator import Step
from scripts.etcd.differential.server import Answer


@dataclass(frozen=True, slots=True)
class Case:
    """A call and its two answers. has_negative_leases: the program uses lease ids below 0."""

    step: Step
    etcd: Answer
    paxoskv: Answer
    has_negative_leases: bool = False

    def fields(self) -> list[str]:
        """Return the paths of the fields that differ, such as "kvs.0.version". If a call failed, that is "error"."""
        if "error" in self.etcd or "error" in self.paxoskv:
            return [] if self.etcd == self.paxoskv else ["error"]
        return [".".join(path) for path in _differing(self.etcd, self.paxoskv)]


def _differing(one: Any, other: Any) -> Iterator[tuple[str, ...]]:
    if isinstance(one, list | tuple) and isinstance(other, list | tuple) and len(one) == len(other):
        one, other = dict(enumerate(one)), dict(enumerate(other))
    if isinstance(one, dict) and isinstance(other, dict):
        yield from ((str(name), *path) for name in one for path in _differing(one[name], other[name]))
    elif one != other:
        yield ()
