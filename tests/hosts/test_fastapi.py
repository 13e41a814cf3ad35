"""The manual's FastAPI application passes the manual's test, and works when it is started as the manual says."""

import os
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from paxoskv import testing
from tests.hosts.servers import shown, start, visit
from tests.support import wait_for

pytestmark = pytest.mark.cluster


@pytest.fixture(autouse=True)
def application(tmp_path):
    (tmp_path / "app.py").write_text(shown("FastAPI(").replace("wait=False", "wait=False, timeout_s=60"))


def test_its_own_test_passes(tmp_path, ports, monkeypatch):
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", f"127.0.0.1:{ports.take(1)[0]}")
    (tmp_path / "test_app.py").write_text(shown("TestClient("))
    command = [sys.executable, "-m", "pytest"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, "1 passed" in done.stdout) == (0, True), done.stdout + done.stderr


@pytest.mark.long
@pytest.mark.linux
@pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")
def test_its_commands_book_a_seat_and_run_the_report(tmp_path, ports, monkeypatch):
    (port,) = ports.take(1)
    server, *commands = shown("uvicorn app:app").replace("8000", str(port)).splitlines()
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("no_proxy", "*")
    with testing.node() as node, node.client(timeout_s=60) as kv, ExitStack() as stack:
        monkeypatch.setenv("PAXOSKV_ENDPOINTS", node.endpoints)
        start(tmp_path, server.replace("&", "--timeout-worker-healthcheck 600"), node.endpoints, stack)
        wait_for(lambda: visit(port))
        for command in commands:
            subprocess.run(shlex.split(command), timeout=120, check=True)
        assert wait_for(lambda: kv.get("booked").value) == b"1"
