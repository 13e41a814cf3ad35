"""The manual's recipes under real servers, and programs whose `sys.executable` cannot import paxoskv."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import uuid
import venv
import zipfile
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

import paxoskv
from paxoskv import testing
from paxoskv.storage.lockfile import holder
from tests.embedded.conftest import PATIENCE_S, port_of, serve
from tests.manual import blocks
from tests.support import processes_with, wait_for

pytestmark = [pytest.mark.cluster, pytest.mark.linux]

MARK = "FRAMEWORK_UNDER_TEST"
UWSGI = shutil.which("uwsgi", path=os.pathsep.join([os.path.dirname(sys.executable), *os.get_exec_path()]))
needs_uwsgi = pytest.mark.skipif(UWSGI is None, reason="uWSGI is not installed: pip install uwsgi")

FLASK = """
import flask, os
from store import kv
application = flask.Flask(__name__)
application.get("/")(lambda: f"{kv.with_timeout(90).incr('visits').value} {os.getpid()}")
"""
OPEN = "from store import client\nclient.open()\n"
HOOK = "from store import client\ndef post_worker_init(worker):\n    client.open()\n"
CELERY = """
import celery
from celery import signals
from store import client, kv
app = celery.Celery(broker="memory://")
app.conf.worker_proc_alive_timeout = 90

@app.task
def visit():
    kv.with_timeout(90).incr("visits")

signals.worker_ready.connect(lambda **_: visit.delay(), weak=False)
"""


def recipe(word: str) -> str:
    """Return the first block about blocking clients that contains a word."""
    shown = *blocks("docs/frameworks.md"), *blocks("docs/embedding.md")
    return next(one.text for one in shown if word in one.text and "FastAPI" not in one.text)


class Server:
    """One replica, in a folder with the manual's `store.py`."""

    def __init__(self, root: Path, member: str, port: int) -> None:
        self.root, self.member, self.port, self.mark = root, member, port, uuid.uuid4().hex
        (root / "store.py").write_text(recipe("sync.serve("))

    def start(self, application: str, *command: str) -> None:
        (self.root / "web.py").write_text(application)
        given = {"DATA": "data", "ME": self.member, "MEMBERS": self.member, MARK: self.mark}
        with (self.root / "log").open("w") as log:
            self.process = subprocess.Popen(
                command, cwd=self.root, env=os.environ | given, stdout=log, stderr=log, start_new_session=True
            )

    def gunicorn(self, *flags: str) -> list[str]:
        usual = f"-m gunicorn web -b 127.0.0.1:{self.port} --timeout 600 --no-control-socket"
        return [sys.executable, *usual.split(), *flags]

    def uwsgi(self, *flags: str) -> list[str]:
        usual = f"--module web --http-socket 127.0.0.1:{self.port} --master --processes 2 --die-on-term --need-app"
        if find_spec("pyuwsgi"):  # At a reload, it would start the Python outside the virtual environment.
            flags += ("--binary-path", sys.executable)
        return [UWSGI, *usual.split(), "--home", sys.prefix, *flags]

    def node(self) -> int:
        return wait_for(lambda: holder(self.root / "data"), PATIENCE_S)

    def visit(self, other_than: frozenset[int] = frozenset()) -> int:
        """Return the process id of a worker that has counted a visit."""

        def attempt() -> int | None:
            with suppress(OSError), build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{self.port}/") as answer:
                return None if (pid := int(answer.read().split()[1])) in other_than else pid
            return None

        return wait_for(attempt, PATIENCE_S)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(PATIENCE_S)
        wait_for(lambda: not processes_with(MARK, self.mark), PATIENCE_S)
        assert "starts again" not in (self.root / "log").read_text()


@pytest.fixture
def server(tmp_path: Path, members, ports):
    yield (server := Server(tmp_path, members[0], *ports.take(1)))
    with suppress(ProcessLookupError):
        os.killpg(server.process.pid, signal.SIGKILL)
    server.process.wait()
    print((tmp_path / "log").read_text()[-10_000:])  # noqa: T201 - pytest shows it if the test has failed


def has_one_node_before_any_request_and_through_a_reload(server: Server) -> None:
    node = server.node()
    server.visit()
    before = frozenset(processes_with(MARK, server.mark))
    server.process.send_signal(signal.SIGHUP)
    server.visit(other_than=before)
    assert server.node() == node
    server.stop()


@pytest.mark.long
@pytest.mark.parametrize("opener", ["master", "worker"])
def test_gunicorn_with_preload(server: Server, opener: str) -> None:
    (server.root / "gunicorn.conf.py").write_text(OPEN if opener == "master" else HOOK)
    server.start(FLASK, *server.gunicorn("--preload", "--workers", "2"))
    has_one_node_before_any_request_and_through_a_reload(server)


@pytest.mark.parametrize("kind", ["gevent", pytest.param("celery", marks=pytest.mark.long)])
def test_workers_use_a_client_that_their_master_has_used(server: Server, monkeypatch, kind: str) -> None:
    (server.root / "store.py").write_text("import paxoskv\nkv = client = paxoskv.sync.connect(timeout_s=90)\nkv.sync()")
    with testing.node() as node, node.client(timeout_s=PATIENCE_S) as kv:
        monkeypatch.setenv("PAXOSKV_ENDPOINTS", node.endpoints)
        if kind == "celery":
            server.start(CELERY, sys.executable, "-m", "celery", "-A", "web", "worker", "--concurrency", "1")
        else:
            server.start(FLASK, *server.gunicorn("--preload", "-k", kind))
            assert server.visit() != server.process.pid
        wait_for(lambda: kv.get("visits"), PATIENCE_S)
        server.stop()


@pytest.mark.long
@needs_uwsgi
def test_uwsgi(server: Server) -> None:
    server.start(FLASK + OPEN, *server.uwsgi("--lazy-apps", "--enable-threads"))
    has_one_node_before_any_request_and_through_a_reload(server)


@needs_uwsgi
def test_the_master_of_uwsgi_refuses_to_open_a_client_that_its_workers_could_not_use(server: Server) -> None:
    server.start(FLASK + OPEN, *server.uwsgi())
    assert server.process.wait(PATIENCE_S) != 0
    assert "--lazy-apps" in (server.root / "log").read_text().rpartition("ConfigError")[2]
    assert not (server.root / "data").exists()


@pytest.mark.long
@pytest.mark.skipif(find_spec("celery") is None, reason="Celery is not installed")
@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_celery(server: Server, pool: str) -> None:
    lines = "import paxoskv\n" + recipe("celery").replace("jobs.start()", "client.open()")
    lines = lines if pool == "prefork" else lines.replace("worker_process_", "worker_")
    flags = f"-m celery -A web worker --pool {pool} --concurrency 1 --max-tasks-per-child 1"
    server.start(CELERY + lines, sys.executable, *flags.split())
    node = server.node()
    with paxoskv.sync.connect(port_of(server.member, -100), timeout_s=PATIENCE_S) as kv:
        wait_for(lambda: kv.get("shop/visits"), PATIENCE_S)
    assert server.node() == node
    server.stop()


def test_a_zipapp_starts_its_node_although_its_python_has_no_packages(tmp_path: Path, data, members) -> None:
    """Like shiv, the application adds a folder for the packages that cannot be loaded from an archive."""
    package = Path(paxoskv.__file__).parent
    libraries = [entry for entry in sys.path if entry.endswith("-packages")]
    libraries.append(str(Path(find_spec("msgspec").origin).parents[1]))
    program = f"""
import sys
sys.path += {libraries}
import paxoskv
assert ".pyz" in paxoskv.__file__
with paxoskv.sync.serve({str(data)!r}, listen_peer={members[0]!r}, timeout_s=90) as kv:
    kv.put("greeting", "hello")
    from urllib.request import ProxyHandler, build_opener
    for path in ("readyz", "metrics", ""):
        build_opener(ProxyHandler({{}})).open("http://{port_of(members[0], 100)}/" + path).close()
"""
    with zipfile.ZipFile(tmp_path / "app.pyz", "w") as archive:
        archive.writestr("__main__.py", program)
        for file in package.rglob("*"):
            if "__pycache__" not in file.parts:
                archive.write(file, file.relative_to(package.parent))
    venv.create(tmp_path / "bare", symlinks=True)
    subprocess.run([tmp_path / "bare/bin/python", "-I", "app.pyz"], cwd=tmp_path, check=True, timeout=2 * PATIENCE_S)


async def test_a_file_of_the_application_hides_no_module_from_the_node(tmp_path, data, members, monkeypatch) -> None:
    for name in ("queue", "msgspec"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('a file of the application was loaded')")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "executable", "/usr/bin/some-server")
    async with serve(data, members) as kv:
        await kv.put("greeting", "hello")


@pytest.mark.parametrize(
    ("attributes", "words"),
    [
        ({"frozen": True}, "this program is frozen"),
        ({"executable": "/x/server", "exec_prefix": "/x", "base_exec_prefix": "/x", "orig_argv": []}, "not a Python"),
    ],
)
async def test_a_program_without_a_python_raises_at_once(data, members, monkeypatch, attributes, words) -> None:
    for name, value in attributes.items():
        monkeypatch.setattr(sys, name, value, raising=False)
    with pytest.raises(paxoskv.NodeFailure, match=words):
        await serve(data, members).open()
    assert list(data.iterdir()) == []
