"""The manual's embedded clusters, with only their addresses and directories changed."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import pytest

from tests.embedded.conftest import PATIENCE_S, SECRET
from tests.manual import read, shown
from tests.support import eventually, processes_with, wait_for

pytestmark = [pytest.mark.cluster, pytest.mark.linux]


@pytest.fixture(autouse=True)
def path(monkeypatch):
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)


@pytest.mark.parametrize("restores", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_three_replicas_form_a_cluster_and_are_restored(tmp_path, members, monkeypatch, restores):
    monkeypatch.setenv("PAXOSKV_SECRET", SECRET)

    def example(page, word, number):
        text = shown(page, word).replace('me="app-1', f'me="app-{number}')
        text = text.replace("--node $N", f"--node {number}").replace("/var/lib/app", f"{tmp_path}/data/{number}")
        return re.sub(r"app-(\d):7401", lambda host: sorted(members[:3])[int(host[1]) - 1], text)

    async def start(stack):
        clients = []
        for number in (1, 2, 3):
            exec(example("docs/embedding.md", "paxoskv.serve(", number), names := {})
            clients.append(await stack.enter_async_context(names["kv"]))
        stack.push_async_callback(lambda: asyncio.gather(*(kv.close() for kv in clients)))  # or each waits for the rest
        for kv in clients:
            await eventually(kv.ready, PATIENCE_S)
        return clients[0]

    async with AsyncExitStack() as stack:
        kv = await start(stack)
        assert await kv.with_timeout(PATIENCE_S).put("greeting", "hello")
        if not restores:
            return
        await kv.backup(tmp_path / "monday.db")
    shutil.rmtree(tmp_path / "data")
    # The page's own command makes the variables, because the previous release's page needs a further one.
    made = await asyncio.to_thread(subprocess.getoutput, shown("docs/repairs.md", "echo TOKEN="))
    for variable in made.split():
        monkeypatch.setenv(*variable.split("="))
    for number in (1, 2, 3):
        command = await asyncio.create_subprocess_shell(
            example("docs/repairs.md", "paxoskv restore", number), cwd=tmp_path
        )
        assert await command.wait() == 0
    async with AsyncExitStack() as stack:
        kv = await start(stack)
        assert (await kv.with_timeout(PATIENCE_S).get("greeting")).value == b"hello"


@pytest.mark.long
@pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed")
def test_the_lines_that_start_the_fastapi_application(tmp_path, ports):
    (tmp_path / "app.py").write_text(read("deploy/embedded-app.py"))
    base = ports.base(3)
    script = shown("docs/embedding.md", "uvicorn app:app").replace("--timeout 30", f"--timeout {PATIENCE_S}")
    for digits, first in (("740", base + 100), ("800", base + 300)):
        script = re.sub(rf"\b{digits}(\d|\$n)", rf"$(({first} + \1))", script)
    given = {"PAXOSKV_ENDPOINTS": f"127.0.0.1:{base + 1}", "no_proxy": "*", "UNDER_TEST": str(tmp_path)}
    given["UVICORN_TIMEOUT_WORKER_HEALTHCHECK"] = "600"  # a loaded machine must not make the server kill a worker
    with (tmp_path / "out").open("w") as out:
        shell = subprocess.Popen(
            ["bash", "-euc", script], cwd=tmp_path, env=os.environ | given, stdout=out, start_new_session=True
        )
    try:
        assert shell.wait(2 * PATIENCE_S) == 0
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
        wait_for(lambda: not processes_with("UNDER_TEST", str(tmp_path)), PATIENCE_S)
    assert ", ana: visit " in (tmp_path / "out").read_text()
