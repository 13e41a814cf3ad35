"""The core is pure (P26), and ports do not read the store. The layers of the packages are in .importlinter."""

from __future__ import annotations

import ast
import subprocess
import sys
from collections.abc import Iterator, Sequence
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

SOURCES = Path(__file__).parents[1] / "paxoskv"

PURE_STDLIB = {
    "__future__",
    "abc",
    "bisect",
    "collections",
    "contextlib",
    "dataclasses",
    "enum",
    "functools",
    "hashlib",
    "heapq",
    "itertools",
    "math",
    "operator",
    "re",
    "struct",
    "types",
    "typing",
}
"""No clock, no randomness, no input or output, no state of the process."""
PURE_PACKAGES = {
    "paxos": PURE_STDLIB | {"msgspec"},
    "kv": PURE_STDLIB | {"msgpack", "msgspec", "sortedcontainers", "zlib_ng"},
    "msgpack_encoder": PURE_STDLIB | {"msgspec"},
    "untrusted_input": PURE_STDLIB | {"gc", "msgpack"},  # of gc only what tells the items of a tuple
}
SEEDED_RANDOM = ("random", "Random")
"""The one exception: the type of the seeded generator that is passed in."""


def package_of(path: Path) -> str:
    """Return the package of a file under paxoskv/: `kv` for kv/state/store.py."""
    return package_in(path.relative_to(SOURCES).with_suffix("").parts)


def package_in(parts: Sequence[str]) -> str:
    """Return the package of a module whose name below paxoskv has these parts."""
    return parts[1] if parts[0] == "internal" else parts[0]


def imported(tree: ast.AST) -> Iterator[tuple[int, str, str]]:
    """Yield (line, module, name) of every import anywhere in a module; `name` is empty for `import module`."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name, "") for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            module = "." * node.level + (node.module or "")
            yield from ((node.lineno, module, alias.name) for alias in node.names)


def purity_violations(package: str, tree: ast.AST) -> Iterator[str]:
    """Yield what would make the core depend on more than its arguments."""
    for line, module, name in imported(tree):
        top, *parts = *module.split("."), name
        is_pure = package_in(parts) in PURE_PACKAGES if top == "paxoskv" else top in PURE_PACKAGES[package]
        if not is_pure and (package, module, name) != ("paxos", *SEEDED_RANDOM):
            yield f"line {line}: a pure package may not import {module}.{name}".rstrip(".")
    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "hash":
            yield f"line {node.lineno}: hash() differs from process to process"
        if isinstance(node, ast.For | ast.comprehension) and is_set(node.iter):
            yield f"line {node.iter.lineno}: the order of a set differs from process to process"


def is_set(expression: ast.expr) -> bool:
    """Say whether an expression is plainly a set: `{a, b}`, `{x for ...}`, `set(...)`, `frozenset(...)`."""
    called = expression.func if isinstance(expression, ast.Call) else None
    return isinstance(expression, ast.Set | ast.SetComp) or (
        isinstance(called, ast.Name) and called.id in {"set", "frozenset"}
    )


def modules() -> list[Path]:
    """Return every module of paxoskv, by path."""
    return sorted(SOURCES.rglob("*.py"))


def test_there_are_modules_to_look_at() -> None:
    assert PURE_PACKAGES.keys() <= {package_of(path) for path in modules()}


@pytest.mark.parametrize(
    ("needed", "unneeded"),
    [
        ("paxoskv.cli.data.keys", "paxoskv.recipes paxoskv.node paxoskv.paxos sqlite3"),
        ("paxoskv.cli.admin.node, paxoskv.node.process.main", "paxoskv.client paxoskv.web importlib.metadata"),
        ("paxoskv.web.page", "paxoskv.recipes"),
        ("paxoskv.web", "aiohttp prometheus_client paxoskv.client"),
    ],
)
def test_a_start_imports_only_what_it_needs(needed: str, unneeded: str, monkeypatch) -> None:
    monkeypatch.delenv("COVERAGE_PROCESS_CONFIG", raising=False)  # coverage.py would import sqlite3
    code = f"import sys, {needed}; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert "paxoskv" in loaded
    assert set(unneeded.split()).intersection(loaded) == set()


@pytest.mark.core
@pytest.mark.parametrize(
    "path",
    [path for path in modules() if package_of(path) in PURE_PACKAGES],
    ids=lambda path: str(path.relative_to(SOURCES)),
)
def test_the_core_and_the_state_machine_are_pure(path: Path) -> None:
    """P26: what is applied depends on the log alone; what the core answers, on its arguments alone."""
    assert list(purity_violations(package_of(path), ast.parse(path.read_bytes()))) == []


@pytest.mark.parametrize(
    ("package", "source"),
    [
        ("paxos", "import time"),
        ("paxos", "def f():\n    import asyncio"),
        ("paxos", "import random"),
        ("paxos", "from random import random"),
        ("kv", "from random import Random"),
        ("kv", "import os.path"),
        ("kv", "from paxoskv.internal import tcp_progress"),
        ("kv", "import paxoskv"),
        ("kv", "from datetime import datetime"),
        ("paxos", "import msgpack"),
        ("kv", "a = hash(key)"),
        ("kv", "for key in {1, 2}: pass"),
        ("kv", "for key in set(keys): pass"),
        ("kv", "out = [key for key in frozenset(keys)]"),
        ("paxos", "for node in {n for n in members}: pass"),
    ],
)
def test_the_checker_sees_what_is_not_pure(package: str, source: str) -> None:
    assert list(purity_violations(package, ast.parse(source)))


@pytest.mark.parametrize(
    ("package", "source"),
    [
        ("paxos", "from random import Random\nfrom collections.abc import Iterator"),
        ("kv", "import msgpack\nfrom sortedcontainers import SortedDict"),
        ("kv", "for key in sorted({1, 2}): pass\nfound = key in {1, 2}"),
        ("kv", "digest = self.hash(key)"),
    ],
)
def test_the_checker_lets_what_is_pure_pass(package: str, source: str) -> None:
    assert list(purity_violations(package, ast.parse(source))) == []


def import_graph(package: str) -> dict[str, set[str]]:
    """Return what each module of a package imports from the package, also for types and inside functions."""
    prefix = f"paxoskv.{package}."
    paths = {
        ".".join(path.relative_to(SOURCES / package).with_suffix("").parts).removesuffix(".__init__"): path
        for path in (SOURCES / package).rglob("*.py")
    }
    del paths["__init__"]
    graph = {}
    for name, path in paths.items():
        named = [f"{module}.{member}" for _, module, member in imported(ast.parse(path.read_bytes()))]
        ours = [one.removeprefix(prefix) for one in named if one.startswith(prefix)]
        graph[name] = {one if one in paths else one.rpartition(".")[0] or "__init__" for one in ours}
    return graph


STATE_NAMES = ("machine", "_machine", "state", "_state")
COUNTERS = {"revision", "applied_slot", "compacted_revision", "keys", "leases", "usage", "features", "rights"}
"""What a port may read of the state. Keys and leases come from `NodeApi.reader`, which checks the permissions."""
OF_THE_STORE = ("paxoskv.kv.state_machine", "paxoskv.kv.state.machine_state", "paxoskv.kv.state.store")
OF_A_READ = {"node", "listing", "view", "readable", "now_s", "is_late", "is_out_of_time", "time_s"}
"""The attributes of the page's `State`, which is not that of the node."""


def uses_of_the_store(source: str) -> list[str]:
    """Return the expressions with which a translator reads keys or leases by itself."""
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Attribute):
            owner = getattr(node.value, "attr", None) or getattr(node.value, "id", None)
            is_behind = owner in STATE_NAMES and node.attr not in COUNTERS | OF_A_READ
            if (
                is_behind
                or node.attr == "store"
                or (owner in ("view", "reader") and node.attr in ("machine", "source"))
            ):
                found.append(ast.unparse(node))
        elif isinstance(node, ast.Assign) and getattr(node.value, "attr", None) in STATE_NAMES:
            names = {ast.unparse(target).rpartition(".")[2] for target in node.targets}
            found += [] if names <= {*STATE_NAMES} else [ast.unparse(node)]  # under another name, it would go unseen
        elif isinstance(node, ast.ImportFrom) and node.module in OF_THE_STORE:
            found.append(ast.unparse(node))
    return found


@pytest.mark.parametrize("folder", ["node/client_port", "etcd", "web"])
def test_a_translator_never_reads_the_store(folder: str) -> None:
    sources = {str(path.relative_to(SOURCES)): path.read_text() for path in (SOURCES / folder).rglob("*.py")}
    found = {name: uses for name, source in sources.items() if (uses := uses_of_the_store(source))}
    assert found == {}


@pytest.mark.parametrize(
    "source",
    [
        "api.state.store.packed(key)",
        "context.machine.get(key)",
        "machine.query(query)",
        "scan.view.machine",
        "machine.lease(7)",
        "replica = node.state",
        "from paxoskv.kv.state_machine import Machine",
    ],
)
def test_the_checker_sees_a_read_of_the_store(source: str) -> None:
    assert uses_of_the_store(source)


@pytest.mark.parametrize("package", ["node", "client", "recipes", "diagnosis", "net", "cli"])
def test_a_package_has_no_circle_of_imports(package: str) -> None:
    """import-linter does not see a circle between a package and its own modules."""
    graph = import_graph(package)
    assert set(TopologicalSorter(graph).static_order()) >= graph.keys()  # raises CycleError, which names the circle
