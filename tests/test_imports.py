"""Packages import only the packages below them, and the core is pure (P26)."""

from __future__ import annotations

import ast
import subprocess
import sys
from collections.abc import Iterator, Sequence
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

SOURCES = Path(__file__).parents[1] / "paxoskv"

JUDGING = {"checker", "report", "workers"}
MAY_IMPORT = {
    "textfiles": set(),
    "durations": set(),
    "report": set(),
    "workers": {"garbage", "interpreter"},
    "checker": {"report", "textfiles"},  # nothing else: a judge that shares code with the accused is none
    "untrusted": set(),  # how to read what others send: as pure as the core, and below everybody who does
    "packing": set(),  # how everything is encoded, by all of them alike
    "garbage": set(),
    "version": set(),
    "starter": set(),  # launchers, nodes and advice share its names
    "interpreter": set(),  # whoever starts processes of ours
    "histogram": set(),  # who measures and who tells share it
    "paxos": set(),
    "kv": {"packing", "untrusted"},
    "errors": set(),
    "sockets": set(),
    "backlog": {"sockets"},
    "scheduler": set(),
    "grpc": {"scheduler", "backlog", "sockets", "untrusted"},
    "etcd": {"backlog", "sockets", "scheduler", "grpc", "interpreter", "node", "net", "kv", "packing", "untrusted"},
    "net": {"packing", "paxos", "sockets", "untrusted"},
    "storage": {"histogram", "paxos", "untrusted", "version"},
    "backup": {"packing", "storage", "kv", "paxos"},
    "client_config": {"errors", "net", "textfiles"},
    "client": {"backup", "client_config", "garbage", "net", "kv", "errors", "packing", "starter", "untrusted"}
    | {"sockets", "version"},
    "ops": {"client"},
    "sync": {"client", "embedded", "errors"},
    "node": {"garbage", "histogram", "net", "packing", "storage", "kv", "paxos", "textfiles", "untrusted", "version"}
    | {"backlog", "durations", "errors", "grpc", "scheduler", "sockets", "starter"},
    "web": {"scheduler", "backlog", "etcd", "grpc", "histogram", "client", "node", "net", "packing", "kv", "untrusted"}
    | {"sockets"},
    "simulator": JUDGING | {"client", "errors", "scheduler", "node", "net", "storage", "kv", "paxos"},
    "launcher": {"client", "errors", "interpreter", "node", "storage"},
    "embedded": {"client", "errors", "interpreter", "launcher", "net", "node", "storage", "untrusted", "web"}
    | {"client_config", "kv", "starter", "version"},
    "testbed": {"launcher", "client", "errors", "interpreter", "node", "net", "sockets", "storage", "kv"},
    "verifier": JUDGING
    | {"", "launcher", "client", "errors", "interpreter", "node", "net", "storage", "paxos", "sync", "testbed"}
    | {"etcd", "grpc", "ops"},
    "verification": set(),
    "internal": set(),
    "testing": {"", "client", "client_config", "errors", "node", "sync", "launcher", "testbed"},
    "pytest_plugin": {"", "testing"},
    "": {"client", "embedded", "errors", "sync", "testing", "version"},  # paxoskv/__init__.py itself
    "__main__": {"cli", "garbage"},
}
"""Package -> packages of ours that it may import, itself aside. A new package needs a line, and so a decision.

Those in `verification/` and `internal/` are named without it.
"""
MAY_IMPORT["cli"] = MAY_IMPORT.keys() - {"verification", "pytest_plugin", "__main__"}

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
    "operator",
    "struct",
    "types",
    "typing",
}
"""No clock, no randomness, no input or output, no state of the process."""
PURE_PACKAGES = {
    "paxos": PURE_STDLIB | {"msgspec"},
    "kv": PURE_STDLIB | {"msgpack", "msgspec", "sortedcontainers", "zlib_ng"},
    "packing": PURE_STDLIB | {"msgspec"},
    "untrusted": PURE_STDLIB | {"gc", "msgpack"},  # of gc only what tells the items of a tuple
}
SEEDED_RANDOM = ("random", "Random")
"""The one exception: the type of the seeded generator that is passed in."""


def package_of(path: Path) -> str:
    """Return the package of a file under paxoskv/: `kv` for kv/store.py, `errors` for errors.py, `` for __init__.py."""
    parts = path.relative_to(SOURCES).with_suffix("").parts
    return "" if parts == ("__init__",) else package_in(parts)


def package_in(parts: Sequence[str]) -> str:
    """Return the package of a module whose name below paxoskv has these parts."""
    return parts[1] if parts[0] in ("verification", "internal") and parts[1] in MAY_IMPORT else parts[0]


def imported(tree: ast.AST) -> Iterator[tuple[int, str, str]]:
    """Yield (line, module, name) of every import anywhere in a module; `name` is empty for `import module`."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name, "") for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            module = "." * node.level + (node.module or "")
            yield from ((node.lineno, module, alias.name) for alias in node.names)


def layer_violations(package: str, tree: ast.AST) -> Iterator[str]:
    """Yield imports of ours that do not run downward."""
    if package not in MAY_IMPORT:
        yield f"package {package!r} has no line in MAY_IMPORT"
        return
    for line, module, name in imported(tree):
        if module.startswith("."):
            yield f"line {line}: relative import of {module}{name}: name the package"
        if module.split(".")[0] != "paxoskv":
            continue
        parts = [*module.split(".")[1:], name]  # `from paxoskv import connect`: the name may be a package
        target = package_in(parts) if parts[0] in MAY_IMPORT or len(parts) > 1 else ""
        if target != package and target not in MAY_IMPORT[package]:
            yield f"line {line}: {package or 'paxoskv'} may not import {target or 'paxoskv'}"


def purity_violations(package: str, tree: ast.AST) -> Iterator[str]:
    """Yield what would make the core depend on more than its arguments."""
    for line, module, name in imported(tree):
        top = module.split(".")[0]
        if top not in PURE_PACKAGES[package] | {"paxoskv"} and (package, module, name) != ("paxos", *SEEDED_RANDOM):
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
    assert {"paxos", "net"} <= {package_of(path) for path in modules()}


def test_imports_run_downward_only() -> None:
    found = {path: layer_violations(package_of(path), ast.parse(path.read_bytes())) for path in modules()}
    assert [f"{path.relative_to(SOURCES)}: {one}" for path, violations in found.items() for one in violations] == []


@pytest.mark.parametrize(
    ("needed", "unneeded"),
    [
        ("paxoskv.cli.data.keys", "paxoskv.client.recipes paxoskv.node paxoskv.paxos sqlite3"),
        ("paxoskv.cli.admin.node, paxoskv.node.process.main", "paxoskv.client paxoskv.web importlib.metadata"),
        ("paxoskv.web.page", "paxoskv.client.recipes"),
        ("paxoskv.web", "aiohttp prometheus_client paxoskv.client"),
    ],
)
def test_a_start_imports_only_what_it_needs(needed: str, unneeded: str, monkeypatch) -> None:
    monkeypatch.delenv("COVERAGE_PROCESS_CONFIG", raising=False)  # coverage.py would import sqlite3
    code = f"import sys, {needed}; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert "paxoskv" in loaded
    assert set(unneeded.split()).intersection(loaded) == set()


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
        ("paxos", "from paxoskv.kv.store import Store"),
        ("kv", "from paxoskv.paxos.ballot import Ballot"),
        ("kv", "from paxoskv import paxos"),
        ("kv", "from paxoskv import connect"),
        ("kv", "import paxoskv"),
        ("net", "import paxoskv.kv.commands"),
        ("storage", "from paxoskv.net import frames"),
        ("client", "def f():\n    from paxoskv.node.server import serve"),
        ("node", "if TYPE_CHECKING:\n    from paxoskv.client import Client"),
        ("errors", "from paxoskv.kv import replies"),
        ("kv", "from . import store"),
        ("kv", "from ..paxos import ballot"),
        ("attic", "import this"),
        ("kv", "from paxoskv.attic import old"),
    ],
)
def test_the_checker_sees_an_import_that_does_not_run_downward(package: str, source: str) -> None:
    assert list(layer_violations(package, ast.parse(source)))


@pytest.mark.parametrize(
    ("package", "source"),
    [
        ("client", "from paxoskv.errors import Unavailable\nfrom paxoskv.client.transport.session import Session"),
        ("cli", "import paxoskv\nfrom paxoskv import connect\nfrom paxoskv.node.config import NodeConfig"),
        ("node", "from paxoskv.paxos.replica import Replica\nimport asyncio"),
        ("", "from paxoskv.client import connect"),
    ],
)
def test_the_checker_lets_downward_imports_pass(package: str, source: str) -> None:
    assert list(layer_violations(package, ast.parse(source))) == []


@pytest.mark.parametrize(
    ("package", "source"),
    [
        ("paxos", "import time"),
        ("paxos", "def f():\n    import asyncio"),
        ("paxos", "import random"),
        ("paxos", "from random import random"),
        ("kv", "from random import Random"),
        ("kv", "import os.path"),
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


LAYERS = {
    "node": (
        *(
            "process",
            "server",
            "client_port",
            "api",
            "admin",
            "metrics",
            "reader",
            "holder_lookup",
            "jobs",
            "followers",
            "browsing",
            "view",
            "service",
            "status",
            "access",
        ),
        *("members", "keys", "state", "replication", "peers", "config", "config_fields", "runtime", "settings"),
        *("features", "answers"),
    ),
    "cli": (
        *(
            "shell",
            "prompt",
            "app",
            "admin",
            "backups",
            "data",
            "verification",
            "docs",
            "diagnose",
            "migration",
            "local",
        ),
        *("security", "common"),
    ),
}
"""The folders and modules of a package. Each may import only those after it."""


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


@pytest.mark.parametrize("package", LAYERS)
def test_the_layers_of_a_package_import_only_downward(package: str) -> None:
    depth = {name: number for number, name in enumerate(LAYERS[package])}
    upward = {
        f"{package}: {module} -> {target}"
        for module, targets in import_graph(package).items()
        for target in targets
        if depth.get(target.partition(".")[0], -1) < depth[module.partition(".")[0]]
    }
    assert sorted(upward) == []


INTERFACE = ("api", "admin", "answers", "reader", "holder_lookup", "jobs", "followers", "browsing", "view", "metrics")
"""The modules of a node that its ports may import."""
OPENS_A_PORT = ("web/server.py", "web/joining.py")
"""These also need its settings, certificates and sockets."""


def inner_imports(name: str, source: str) -> list[str]:
    """Return what a translator imports from behind the node's interface. name: its path below paxoskv/."""
    allowed = (*INTERFACE, *["client_port"] * name.startswith("node/"))
    allowed += ("config", "settings", "runtime") if name in OPENS_A_PORT else ()
    named = [f"{module}.{member}".split(".") for _, module, member in imported(ast.parse(source))]
    return [".".join(parts) for parts in named if parts[:2] == ["paxoskv", "node"] and parts[2] not in allowed]


@pytest.mark.parametrize("folder", ["node/client_port", "etcd", "web", "grpc"])
def test_a_translator_uses_only_the_interface_of_the_node(folder: str) -> None:
    sources = {str(path.relative_to(SOURCES)): path.read_text() for path in (SOURCES / folder).rglob("*.py")}
    assert len(sources) > 3
    assert {name: found for name, source in sources.items() if (found := inner_imports(name, source))} == {}


@pytest.mark.parametrize(
    "source",
    ["from paxoskv.node.keys.reads import Reads", "from paxoskv.node import server", "import paxoskv.node.client_port"],
)
def test_the_checker_sees_an_import_from_behind_the_interface(source: str) -> None:
    assert inner_imports("etcd/keys.py", source)


STATE_NAMES = ("machine", "_machine", "state", "_state")
COUNTERS = {"revision", "applied_slot", "compacted_revision", "keys", "leases", "usage", "features", "rights"}
"""What a port may read of the state. Keys and leases come from `NodeApi.reader`, which checks the permissions."""
OF_THE_STORE = ("paxoskv.kv.machine", "paxoskv.kv.state", "paxoskv.kv.store")
OF_A_READ = {"node", "listing", "view", "readable", "now_s", "is_late", "time_s"}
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
        "from paxoskv.kv.machine import Machine",
    ],
)
def test_the_checker_sees_a_read_of_the_store(source: str) -> None:
    assert uses_of_the_store(source)


@pytest.mark.parametrize("package", ["node", "client", "cli"])
def test_a_package_has_no_circle_of_imports(package: str) -> None:
    graph = import_graph(package)
    assert set(TopologicalSorter(graph).static_order()) >= graph.keys()  # raises CycleError, which names the circle
