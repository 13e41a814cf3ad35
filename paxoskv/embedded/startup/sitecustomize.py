"""Runs the first other `sitecustomize` on the path that is not the hook of a tracing agent.

A node gets the application's whole path, and with it the hook by which an agent enters each Python. In the node, an
agent would trace every write to the journal, or replace the threads with those of gevent. The agent's folders stay on
the path, because they may hold the only copy of a package that the node needs.

This module imports only the standard library, because the other hook may have to run before any package is loaded.
"""

import os
import sys
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import module_from_spec

_NAME = "sitecustomize"

_OPENTELEMETRY = "opentelemetry/instrumentation/auto_instrumentation"
_HOMES = (f"/{_OPENTELEMETRY}", "/ddtrace/bootstrap")
"""The folders that `opentelemetry-instrument` and `ddtrace-run` add to the path."""
_BUNDLES = {_OPENTELEMETRY: b"auto_instrumentation", "ddtrace_pkgs": b"ddtrace"}
"""An agent that is injected into a container may bring its hook beside its packages: their folder, and their name."""


def _is_of_agent(hook: str) -> bool:
    """Return whether a file belongs to an agent. An application's own hook may also lie beside an agent's packages."""
    folder = os.path.dirname(hook)
    names = [name for packages, name in _BUNDLES.items() if os.path.isdir(os.path.join(folder, packages))]
    if not names:
        return folder.endswith(_HOMES)
    with open(hook, "rb") as file:
        source = file.read()
    return any(name in source for name in names)


def _other_hook() -> ModuleSpec | None:
    for folder in sys.path:
        spec = PathFinder.find_spec(_NAME, [folder])
        if spec is not None and spec.origin not in (None, __file__) and not _is_of_agent(str(spec.origin)):
            return spec
    return None


if __name__ == _NAME and (_spec := _other_hook()) is not None and _spec.loader is not None:
    # A hook may look for the next one by its name, and must not find this one again.
    sys.path.remove(os.path.dirname(__file__))
    sys.modules[_NAME] = module_from_spec(_spec)
    _spec.loader.exec_module(sys.modules[_NAME])
