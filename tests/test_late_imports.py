"""A program imports only what it uses, and paxoskv imports late only on its caller's thread.

An import holds a lock, reads files, and fails during the shutdown. On a loop it would delay renewals and heartbeats.
"""

import ast
import os
import re
import signal
import subprocess
import sys
import urllib.request
from contextlib import contextmanager
from pathlib import Path
from ssl import SSLContext
from typing import NamedTuple

import pytest

from paxoskv import sync, tls_context
from tests.certificates import Certificates
from tests.support import LOOPBACK, PortLease, wait_for

ROOT = Path(__file__).parents[1]
PATIENCE_S = 60

_NAMING = "a program names what it wants"
_CREATING = "the caller creates a client, a view or a context"
_STARTING = "a node has not started yet"
_LOADED = "whatever calls it has loaded that module"
LATE = {
    "__init__.py": _NAMING,
    "aio.py": _NAMING,
    "recipes/__init__.py": _NAMING,
    "sync/__init__.py": _NAMING,
    "pytest_plugin.py": "a test asks for a fixture",
    "__main__.py": "a command starts",
    "client/client.py": "`paxoskv.sync.client` loads it on the caller's thread",
    "sync/client.py": "that is the caller's thread",
    "client/typed/codecs.py": _CREATING,
    "client/tracing/spans.py": _CREATING,
    "client/transport/login.py": _CREATING,
    "client_config/access.py": _CREATING,
    "client_config/secret.py": _CREATING,
    "client_config/url.py": _CREATING,
    "embedded/client.py": _CREATING,
    "sync/embedded.py": _CREATING,
    "internal/memory_files.py": "a context is created, and only later reloaded",
    "client_config/access_fallbacks.py": "a command saves its login",
    "client_config/choices.py": "a command saves its cluster",
    "client_process/hooks.py": "the caller starts a job",
    "embedded/__main__.py": _STARTING,
    "embedded/identity.py": _STARTING,
    "node/__init__.py": _STARTING,
    "node/process/main.py": _STARTING,
    "node/settings.py": _STARTING,
    "web/server.py": "a thread imports for the loop",
    "client/typed/class_fields.py": _LOADED,
    "embedded/node_supervisor.py": _LOADED,
    "internal/flushing.py": _LOADED,
    "internal/input_hints.py": _LOADED,
    "kv/permissions.py": _LOADED,
    "node/process/systemd_notify.py": _LOADED,
    "recipes/settings/models.py": _LOADED,
    "recipes/settings/value_encoding.py": _LOADED,
}
"""The files that import late, and when they do. Commands and the verification tools may do it anywhere."""


def imports_late(source):
    tree = ast.parse(source)
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    return (
        "import_module" in source
        or any(getattr(node, "is_lazy", False) for node in ast.walk(tree))
        or any(isinstance(node, ast.Import | ast.ImportFrom) for function in functions for node in ast.walk(function))
    )


def test_each_late_import_has_a_safe_time():
    sources = {path.relative_to(ROOT / "paxoskv").as_posix(): path for path in (ROOT / "paxoskv").rglob("*.py")}
    late = {name for name, path in sources.items() if imports_late(path.read_text(encoding="utf-8"))}
    assert {name for name in late if not name.startswith(("cli/", "verification/"))} == LATE.keys()


def output_of(program):
    return subprocess.check_output([sys.executable, "-c", program], text=True, timeout=PATIENCE_S).split()


@pytest.mark.parametrize(
    ("used", "unused"),
    [
        ("sync.connect", "locks jobs queue settings"),
        ("sync.Lock", "queue settings"),
        ("Lock", "jobs queue settings"),
        ("Settings", "locks jobs queue"),
    ],
)
def test_a_program_loads_no_recipe_that_it_does_not_name(used, unused):
    loaded = output_of(f"import sys, paxoskv; paxoskv.{used}; print(*sys.modules)")
    assert "paxoskv.client" in loaded
    assert {f"paxoskv.recipes.{name}" for name in unused.split()}.intersection(loaded) == set()


def test_every_name_in_the_manual_is_reached_after_the_import_of_the_package():
    pages = "".join(path.read_text(encoding="utf-8") for path in (ROOT / "README.md", *(ROOT / "docs").glob("*.md")))
    names = set(re.findall(r"(?<![\w/.@-])paxoskv\.(?:sync\.|ops\.|errors\.)?[A-Za-z]\w+", pages))
    names -= {f"paxoskv.{of_span}" for of_span in ("acquired", "cancelled", "key", "timed_out")}
    assert {"paxoskv.sync.Lock", "paxoskv.compat", "paxoskv.testing"} <= names
    program = f"""
import paxoskv
for name in {sorted(names)}:
    try:
        eval(name)
    except AttributeError:
        print(name)
"""
    assert output_of(program) == []


def test_a_mock_fits_a_name_that_nothing_has_used_yet():
    program = """
from unittest.mock import AsyncMock, patch
import paxoskv
with patch("paxoskv.node_status") as status, patch("paxoskv.sync.Queue", autospec=True) as queue:
    print(isinstance(status, AsyncMock), hasattr(queue, "put"))
print(paxoskv.sync.Queue.__module__)
"""
    assert output_of(program) == ["True", "True", "paxoskv.sync.queue"]


@contextmanager
def spied_on(report, program, *arguments, **options):
    report.touch()
    command = [sys.executable, Path(__file__).with_name("import_spy.py"), report, program, *arguments]
    with subprocess.Popen(command, cwd=report.parent, **options) as process:
        try:
            yield process
        finally:
            process.kill()


COMMAND = "from paxoskv.__main__ import main; main()"


class SpiedNode(NamedTuple):
    variables: dict[str, str]
    http: str
    context: SSLContext
    report: Path


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A node with TLS and every port, which the spy watches too."""
    folder, ports = tmp_path_factory.mktemp("node"), PortLease()
    client, peer, http = (f"{LOOPBACK}:{port}" for port in ports.take(3))
    files = Certificates(folder).settings(1)
    flags = ["--node=1", "--dir=data", f"--cluster=1={peer}", "--bootstrap", "--ballast-bytes=0"]
    flags += [f"--listen-client={client}", f"--listen-peer={peer}", f"--listen-http={http}"]
    flags += [f"--{name.replace('_', '-')}={file}" for name, file in files.items()]
    access = {f"PAXOSKV_{name.removeprefix('tls_').upper()}": str(file) for name, file in files.items()}
    with spied_on(folder / "report", COMMAND, "node", *flags) as process:
        context = tls_context(*files.values())
        with sync.connect(client, ssl=context, timeout_s=PATIENCE_S) as kv:
            sync.Queue(kv, "timed").put("due", key="k", cron="* * * * *", timezone="Europe/Berlin")
        yield SpiedNode(os.environ | access | {"PAXOSKV_ENDPOINTS": client}, http, context, folder / "report")
        process.terminate()
        assert process.wait(PATIENCE_S) == 0
    ports.release()
    assert (folder / "report").read_text() == ""


PRELUDE = f"""
import dataclasses, os, signal
from paxoskv import sync
kv = sync.connect(timeout_s={PATIENCE_S})
def terminate(*_):
    os.kill(os.getpid(), signal.SIGTERM)
"""
USES = {
    "keys": "kv.put('k', 'v', ttl_s=60); kv.transact(lambda txn: txn.get('k')); list(kv.scan()); kv.status()",
    "a watch": "watch = kv.watch('w').__enter__(); kv.put('w', ''); next(iter(watch))",
    "typed values": "kv.typed(list[int]).update('list', lambda old: [1])",
    "a backup": "kv.backup('backup')",
    "an upgrade": "kv.finish_upgrade()",
    "a lock until the exit": "sync.Lock(kv, 'lock').acquire()",
    "a leader": "sync.Election(kv, 'election').lead(lambda: None)",
    "a barrier": "sync.Barrier(kv, 'barrier', 1).enter()",
    "a partitioner": "sync.Partitioner(kv, 'parts', ['a']).__enter__().share()",
    "a registration": "sync.Registration(kv, 'service', 'here').__enter__()",
    "a cache": "sync.Cache(kv, 'cached/').__enter__().get('cached/k')",
    "settings": "sync.Settings(kv, 's/', dataclasses.make_dataclass('S', [('n', int, 1)])).update(n=2)",
    "a scheduler until SIGTERM": "jobs = sync.Scheduler(kv); jobs.job('job', 1)(terminate); jobs.run_forever()",
    "another's cron item": "queue = sync.Queue(kv, 'timed'); queue.put('now'); list(queue.scheduled()); queue.get()",
    "a worker until SIGTERM": "queue = sync.Queue(kv, 'q'); queue.put('item'); queue.run_forever(terminate)",
    "redis-py's lock": "from paxoskv.compat.redis import Lock; Lock(kv, 'redis', timeout=60).acquire()",
    "an embedded node": "sync.serve('embedded', ballast_bytes=0).put('k', 'v')",
}


@pytest.mark.cluster
@pytest.mark.parametrize("use", USES.values(), ids=USES)
def test_the_blocking_client_imports_only_on_the_callers_thread(node, use, tmp_path):
    with spied_on(tmp_path / "report", PRELUDE + use, env=None if "serve" in use else node.variables) as process:
        assert process.wait(PATIENCE_S) == 0
    assert ((tmp_path / "report").read_text(), node.report.read_text()) == ("", "")


@pytest.mark.cluster
def test_a_node_imports_nothing_on_its_loop_for_its_http_port(node):
    for path in ("", "metrics", "status", "readyz", "page/overview", "page/keys", "version"):
        with urllib.request.urlopen(f"https://{node.http}/{path}", timeout=PATIENCE_S, context=node.context) as page:
            assert page.read()
    assert node.report.read_text() == ""


@pytest.mark.cluster
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=["SIGINT", "SIGTERM"])
def test_a_command_imports_nothing_at_a_signal(node, number, tmp_path):
    command = "--timeout", str(PATIENCE_S), "lock", "held", "sh", "-c", "touch running; exec sleep 600"
    with spied_on(tmp_path / "report", COMMAND, *command, env=node.variables) as process:
        wait_for((tmp_path / "running").exists)
        process.send_signal(number)
        process.wait(PATIENCE_S)
    assert (tmp_path / "report").read_text() == ""


@pytest.mark.parametrize(
    ("program", "place"),
    [
        ("atexit.register(late)", "at the exit"),
        ("signal.signal(signal.SIGINT, late); signal.raise_signal(signal.SIGINT)", "in a signal handler"),
        ("threading.Thread(target=asyncio.run, args=[on_loop()]).start(); done.wait()", "on the client's thread"),
        ("import paxoskv.node.server; asyncio.run(on_loop())", "on the node's loop"),
    ],
)
def test_the_spy_sees_a_late_import(program, place, tmp_path):
    prelude = """
import asyncio, atexit, signal, threading, paxoskv
done = threading.Event()
def late(*_):
    paxoskv.compat
    done.set()
async def on_loop():
    late()
"""
    with spied_on(tmp_path / "report", prelude + program) as process:
        assert process.wait(PATIENCE_S) == 0
    assert (tmp_path / "report").read_text() == f"paxoskv imports paxoskv.compat {place}\n"
