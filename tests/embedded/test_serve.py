"""The life of an embedded node: it starts, restarts and stops with the workers of its application."""

from __future__ import annotations

import asyncio
import gc
import json
import logging
import os
import shutil
import signal
import socket
import subprocess
import sys
import threading
from contextlib import ExitStack
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

import paxoskv
from paxoskv.embedded import node_supervisor
from paxoskv.embedded.worker_connections import RELOAD_S
from paxoskv.launcher.node_process_signals import lives
from paxoskv.storage.lockfile import holder
from tests.embedded.conftest import PATIENCE_S, port_of, serve
from tests.support import eventually, only_threads, wait_for

pytestmark = pytest.mark.cluster

NOT_UTF_8 = os.fsdecode(b"\xff") if sys.platform == "linux" else ""  # macOS refuses such a name

WORKER = """
import os, signal, sys, time, paxoskv
signal.signal(signal.SIGTERM, signal.SIG_IGN)
os.close(2)  # as in a daemon
handlers = [signal.getsignal(number) for number in signal.valid_signals()]
kv = paxoskv.sync.serve(sys.argv[1], listen_peer=sys.argv[2], timeout_s=90).open()
assert handlers == [signal.getsignal(number) for number in signal.valid_signals()]
if not os.fork():
    sys.stdin.read()  # outlives its parent
    os._exit(0)
print(kv.incr("workers").value, flush=True)
time.sleep(600)
"""


async def test_a_node_is_a_real_node_that_keeps_its_data_and_leaves_nothing(data, members, caplog) -> None:
    caplog.set_level(logging.INFO, "paxoskv")
    threads, data = set(threading.enumerate()), data / ("a path too long for a socket " * 4 + NOT_UTF_8)
    async with serve(data, members) as kv:
        await kv.put("greeting", "hello")
        pid = holder(data)
        assert pid not in (None, os.getpid())
        assert kv.endpoint == port_of(members[0], -100)
        url, body = f"http://{port_of(members[0], 100)}/v3/kv/range", b'{"key": "Z3JlZXRpbmc="}'
        with build_opener(ProxyHandler({})).open(url, body) as response:  # the node needs no turn of this loop
            assert json.load(response)["kvs"][0]["value"] == "aGVsbG8="
    assert not lives(pid)
    await only_threads(threads)
    assert ("paxoskv.node.server", logging.INFO, "shutting down") in caplog.record_tuples
    shutil.copytree(data, moved := data.parent / "moved")
    with serve(moved, members[1:], paxoskv.sync) as kv:
        assert (kv.get("greeting").value, kv.endpoint) == (b"hello", port_of(members[1], -100))
    assert holder(moved) is None


async def test_workers_share_a_node_which_returns_after_a_crash(data, members, caplog) -> None:
    first, second = await asyncio.gather(serve(data, members).open(), serve(data, members, window=16).open())
    assert "keeps the settings that it was started with: restart the application to change window" in caplog.text
    with pytest.raises(paxoskv.ConfigError, match="give each replica its own directory"):
        await serve(data, members, me=members[0]).open()
    await first.incr("n")
    os.kill(killed := holder(data), signal.SIGKILL)
    await eventually(lambda: holder(data) not in (None, killed), PATIENCE_S)
    assert (await second.incr("n")).value == 2
    assert "starts again" in caplog.text
    pid = holder(data)
    await first.close()
    assert ((await second.incr("n")).value, holder(data)) == (3, pid)
    await second.close()
    await eventually(lambda: not lives(pid), PATIENCE_S)


def test_the_node_ends_when_its_last_worker_is_killed(data, members) -> None:
    with ExitStack() as stack:
        workers = []
        for _ in range(2):
            command = [sys.executable, "-c", WORKER, data, members[0]]
            workers.append(stack.enter_context(subprocess.Popen(command, stdin=-1, stdout=-1)))
            stack.callback(workers[-1].kill)
        assert sorted(int(worker.stdout.readline()) for worker in workers) == [1, 2]
        pid = holder(data)
        workers[0].kill()
        workers[0].wait()
        assert paxoskv.sync.node_status(port_of(members[0], -100), timeout_s=PATIENCE_S)["keys"] == 1
        assert holder(data) == pid
        workers[1].kill()
        wait_for(lambda: not lives(pid))
    assert not (data / "journal.open").exists(), "the node has closed its journal"


async def test_the_node_waits_for_new_workers_while_their_master_lives(data, members, monkeypatch) -> None:
    master = await asyncio.create_subprocess_exec("sleep", "600")
    monkeypatch.setattr(node_supervisor, "master_pid", lambda: master.pid)
    try:
        pids = []
        for _ in range(2):
            async with serve(data, members) as kv:
                await kv.incr("n")
            pids.append(holder(data))
        assert pids[0] == pids[1] is not None
    finally:
        master.kill()
        await master.wait()
    await eventually(lambda: holder(data) is None, RELOAD_S / 2)


async def test_every_worker_gets_the_error_of_a_node_that_cannot_start(data, members) -> None:
    with socket.create_server(("127.0.0.1", int(members[0].rpartition(":")[2]))):
        opening = [paxoskv.serve(data, me=members[0], members=members[:3]).open() for _ in range(2)]
        errors = await asyncio.gather(*opening, return_exceptions=True)
    for error in errors:
        assert isinstance(error, paxoskv.NodeFailure)
        assert str(error).startswith(f"cannot listen on {members[0]} for peers")


async def test_a_directory_that_cannot_be_used_is_named(data, members) -> None:
    data.touch()
    with pytest.raises(paxoskv.NodeFailure, match=f"data directory {data} cannot be used"):
        await serve(data, members).open()


async def test_a_cancelled_start_and_a_dropped_client_release_the_node(data, members) -> None:
    threads = set(threading.enumerate())
    opening = asyncio.create_task(serve(data, members).open())
    await eventually(lambda: (data / "serve.lock").exists(), PATIENCE_S)
    opening.cancel()
    await asyncio.wait([opening])
    await serve(data, members).open()

    def is_released() -> bool:
        gc.collect()
        return holder(data) is None

    await eventually(is_released, PATIENCE_S)
    await only_threads(threads)


@pytest.mark.long
async def test_a_lost_journal_is_not_replaced_by_an_empty_store(data, members) -> None:
    async with serve(data, members):
        pass
    for file in data.glob("journal.*"):
        file.unlink()
    with pytest.raises(paxoskv.NodeFailure, match="has lost its journal"):
        await serve(data, members).open()


@pytest.mark.long
async def test_two_applications_without_settings_get_a_node_each(tmp_path: Path, members) -> None:
    """Both directories remember the same port, as two that were made with the default do."""
    for name in "ab":
        async with serve(tmp_path / name, members) as kv:
            await kv.put("whose", name)
    clients = await asyncio.gather(*(paxoskv.serve(tmp_path / name, timeout_s=PATIENCE_S).open() for name in "ab"))
    assert [(await kv.get("whose")).value for kv in clients] == [b"a", b"b"]
    for kv in clients:
        await kv.close()
