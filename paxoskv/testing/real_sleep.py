"""Keeps a test's mock of `asyncio.sleep` away from paxoskv, whose periodic tasks would otherwise never yield.

Our modules get a stand-in for the name `asyncio`. The real module is not changed, so the application sees its mock.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType


def keep_real_sleep() -> None:
    """Give the real `sleep` to all of our modules. This is never undone, because a client can outlast its node."""
    if _Finder not in sys.meta_path:
        sys.meta_path.insert(0, _Finder)
    for name, module in sys.modules.copy().items():
        if _is_ours(name):
            _give_stand_in(module)


def _is_ours(name: str) -> bool:
    return name.startswith("paxoskv.") and name != __name__


def _give_stand_in(module: ModuleType) -> None:
    names = getattr(module, "__dict__", {})
    if names.get("asyncio") is asyncio:
        names["asyncio"] = _StandIn()


class _StandIn:
    """The module `asyncio` with all of the test's mocks, except that of `sleep`."""

    sleep = staticmethod(asyncio.tasks.sleep)  # `asyncio.sleep` may be a mock already.

    def __getattr__(self, name: str) -> object:
        return getattr(asyncio, name)


class _Finder:
    """Covers the modules that are imported later, such as those of etcd's API."""

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None = None, target: ModuleType | None = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target) if _is_ours(name) else None
        if spec is not None and isinstance(spec.loader, SourceFileLoader):
            spec.loader = _Loader(name, spec.loader.path)
        return spec


class _Loader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        _give_stand_in(module)
