"""The reference of the Python API: which public name goes on which page. mkdocstrings writes the text."""

from __future__ import annotations

import inspect
from pathlib import Path
from types import ModuleType

import paxoskv
import paxoskv.compat.redis
import paxoskv.testing
from paxoskv import recipes

_CLIENT = ("connect", "serve", "tls_context", "node_status", "Client", "EmbeddedClient", "Store")
"""The names that a reader needs first."""

_WITHOUT_INHERITED = ("Client", "EmbeddedClient")
"""The page shows their inherited calls once, under `Store`."""

_ONLY_BLOCKING = ("connect", "serve", "close_all", "Lost")
"""The other names of `paxoskv.sync` would repeat the asyncio client."""


def contents() -> dict[str, tuple[ModuleType, list[str]]]:
    """Return the title of each page, with the module and the names that it describes."""
    public = {name: getattr(paxoskv, name) for name in paxoskv.__all__ if name != "__version__"}
    classes = {name: one for name, one in public.items() if inspect.isclass(one)}
    errors = [name for name, one in classes.items() if issubclass(one, Exception)]
    results = [name for name, one in classes.items() if issubclass(one, tuple) and name not in recipes.__all__]
    placed = {*_CLIENT, *errors, *results, *recipes.__all__}
    rest = [name for name, one in public.items() if name not in placed and not inspect.ismodule(one)]
    return {
        "Client": (paxoskv, [*_CLIENT, *rest]),
        "Recipes": (paxoskv, [name for name in recipes.__all__ if name in public]),
        "Results": (paxoskv, results),
        "Errors": (paxoskv, errors),
        "Operations": (paxoskv.ops, list(paxoskv.ops.__all__)),
        "Blocking client": (paxoskv.sync, list(_ONLY_BLOCKING)),
        "Lock of redis-py": (paxoskv.compat.redis, list(paxoskv.compat.redis.__all__)),
        "Test clusters": (paxoskv.testing, list(paxoskv.testing.__all__)),
    }


def write(source: Path) -> list[dict[str, str]]:
    """Write the pages into `source`. Return the title and the path of each."""
    (source / "reference").mkdir()
    written = []
    for title, (module, names) in contents().items():
        path = f"reference/{title.lower().replace(' ', '-')}.md"
        entries = "".join(_entry(module, name) for name in names)
        (source / path).write_text(f"# {title}\n\n{_introduction(module)}{entries}", "utf-8")
        written.append({title: path})
    return written


def _introduction(module: ModuleType) -> str:
    if module is paxoskv:
        return "These names are in `paxoskv`. [The overview](../docs/api.md) has one line for each.\n\n"
    options = "members: false, show_root_heading: false, show_root_toc_entry: false"
    return f"::: {module.__name__}\n    options: {{{options}}}\n\n"


def _entry(module: ModuleType, name: str) -> str:
    inherited = "false" if name in _WITHOUT_INHERITED else "true"
    return f"::: {module.__name__}.{name}\n    options: {{inherited_members: {inherited}}}\n\n"
