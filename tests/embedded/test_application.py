"""The application in the manual, as it is printed there, under real servers with several workers."""

from __future__ import annotations

import asyncio
import faulthandler
import itertools
import os
import shutil
import signal
import subprocess
import sys
import uuid
from contextlib import suppress
from pathlib import Path

import aiohttp
import pytest

import paxoskv
from paxoskv.launcher.node_process_signals import lives
from paxoskv.storage.lockfile import holder
from tests.embedded.conftest import PATIENCE_S, port_of
from tests.manual import read
from tests.support import PortLease, eventually, processes_with

pytestmark = [pytest.mark.cluster, pytest.mark.linux]

MARK = "APPLICATION_UNDER_TEST"
BLOCKED_S = 5
PAUSE_S = 0.25
"""Between ticks, visits and looks at them. Shorter pauses only take processor time from the replicas."""
PROBE = f"""
import os, pathlib, signal, time
from app import app, election

def block(*_):
    time.sleep({BLOCKED_S})
    pathlib.Path("unblocked").touch()

signal.signal(signal.SIGURG, block)

@app.get("/pid")
async def pid():
    return os.getpid()
"""
"""Adds what the test needs from outside: a way to block a worker's event loop, and to tell the workers apart."""


class Application:
    """Replicas of the application, by their index. acknowledged: the visits that were answered with success."""

    def __init__(self, root: Path, members: list[str], ports: PortLease) -> None:
        text = read("deploy/embedded-app.py")
        (root / "app.py").write_text(text)
        (root / "probe.py").write_text(PROBE)
        self.root, self.members, self.ports, self.mark = root, members, ports.take(len(members)), uuid.uuid4().hex
        self.servers: dict[int, subprocess.Popen] = {}
        self.acknowledged: list[str] = []
        self._names = map(str, itertools.count())

    def start(self, index: int, server: str = "uvicorn", *flags: str, workers: int = 2) -> None:
        port = self.ports[index]
        own = {  # a loaded machine must not make the server kill a worker
            "uvicorn": f"--port {port} --timeout-worker-healthcheck 600 --no-access-log",
            "gunicorn": f"-b 127.0.0.1:{port} -k uvicorn_worker.UvicornWorker --timeout 600 --no-control-socket",
        }
        command = [sys.executable, "-m", server, "probe:app", "--workers", str(workers), *own[server].split(), *flags]
        given = {"DATA": f"data{index}", "ME": self.members[index], "MEMBERS": ",".join(self.members), MARK: self.mark}
        with (self.root / "log").open("a") as log:
            self.servers[index] = subprocess.Popen(
                command, cwd=self.root, env=os.environ | given, stdout=log, stderr=log, start_new_session=True
            )

    async def stop(self, index: int, number: int) -> None:
        """Stop a server with SIGTERM, or kill it with all its workers. Its node is not signalled, and has to end."""
        server, node = self.servers.pop(index), self.node(index)
        (os.killpg if number == signal.SIGKILL else os.kill)(server.pid, number)
        await eventually(lambda: server.poll() is not None and not lives(node), PATIENCE_S)

    def node(self, index: int) -> int | None:
        return holder(self.root / f"data{index}")

    async def request(self, method: str, index: int, path: str):
        """Return the answer, or None if there is none or it is an error."""
        with suppress(aiohttp.ClientError):
            async with aiohttp.request(method, f"http://127.0.0.1:{self.ports[index]}{path}") as response:
                return await response.json() if response.ok else None
        return None

    async def visit(self, index: int) -> str | None:
        answer = await self.request("POST", index, f"/visits/{(name := next(self._names))}")
        if answer is not None:
            self.acknowledged.append(name)
        return answer

    async def keep_visiting(self, index: int) -> None:
        while True:
            await self.visit(index)
            await asyncio.sleep(PAUSE_S)

    async def greets(self, greeting: str, *indexes: int) -> None:
        async def does(index: int) -> bool:
            await asyncio.sleep(PAUSE_S)
            return (await self.visit(index) or "").startswith(f"{greeting}, ")

        for index in indexes:
            await eventually(lambda index=index: does(index), PATIENCE_S, f"replica {index} says {greeting}")

    async def has_started(self, workers: int) -> None:
        """Wait until so many workers have started in all."""
        await eventually(lambda: (self.root / "log").read_text().count("startup complete") >= workers, PATIENCE_S)

    async def has_ended(self) -> None:
        await eventually(lambda: not processes_with(MARK, self.mark), PATIENCE_S, "no process is left")

    def close(self) -> None:
        for server in self.servers.values():
            os.killpg(server.pid, signal.SIGKILL)
            server.wait()
        print((self.root / "log").read_text()[-30_000:])  # noqa: T201 - pytest shows it if the test has failed


async def scheduler(kv: paxoskv.Client, other_than: int = 0) -> int:
    """Wait for a new tick by any worker but one, and return that worker's process id."""
    first = int((await kv.get("tick")).value or 0)

    async def ticker() -> int | None:
        await asyncio.sleep(PAUSE_S)
        tick = int((await kv.get("tick")).value or 0)
        pid = int((await kv.get(f"ticks/{tick}")).value) if tick > first else other_than
        return None if pid == other_than else pid

    return await eventually(ticker, PATIENCE_S, "the scheduler runs")


async def has_three_voters(kv: paxoskv.Client, highest: int) -> bool:
    members = (await kv.status())["members"]
    return [one["part"] for one in members] == 3 * ["voter"] and members[-1]["node"] == highest


@pytest.fixture
def trio(tmp_path: Path, members: list[str], ports: PortLease):
    application = Application(tmp_path, members[:3], ports)
    yield application
    application.close()


@pytest.fixture
async def kv(members: list[str]):
    async with paxoskv.connect([port_of(one, -100) for one in members[:3]], timeout_s=PATIENCE_S, wait=False) as kv:
        yield kv


async def survive_faults(trio: Application, kv: paxoskv.Client) -> None:
    nodes = [trio.node(index) for index in range(3)]
    election = paxoskv.Election(kv, "scheduler")
    term = await eventually(election.leader, PATIENCE_S)
    os.kill(await scheduler(kv), signal.SIGURG)
    await kv.put("config/greeting", "welcome")
    await eventually((trio.root / "unblocked").exists, PATIENCE_S)

    async def is_over() -> bool:  # after a stall of the whole machine, the same worker may win the next term
        return await election.leader() != term

    await eventually(is_over, PATIENCE_S, "the blocked scheduler has lost its term")
    os.kill(killed := await scheduler(kv), signal.SIGKILL)
    await scheduler(kv, other_than=killed)
    await trio.greets("welcome", 0, 1, 2)
    assert [trio.node(index) for index in range(3)] == nodes, "no node depends on one worker"

    leader = (await kv.status())["leader"] or 1
    await trio.stop(leader - 1, signal.SIGKILL)
    await scheduler(kv)
    shutil.rmtree(trio.root / f"data{leader - 1}")
    trio.start(leader - 1)
    await eventually(lambda: has_three_voters(kv, highest=4), PATIENCE_S)
    await trio.greets("welcome", leader - 1)

    await asyncio.gather(trio.stop(0, signal.SIGTERM), trio.stop(1, signal.SIGKILL), trio.stop(2, signal.SIGKILL))
    await trio.has_ended()
    for index in range(3):
        trio.start(index)
    await trio.greets("welcome", 0, 1, 2)
    await scheduler(kv)


async def test_three_replicas_with_two_workers_each_lose_nothing(trio: Application, kv: paxoskv.Client) -> None:
    faulthandler.cancel_dump_traceback_later()  # a loaded machine may need minutes, and each wait has its own deadline
    for index in (2, 0, 1):
        trio.start(index)
    await kv.put("config/tick_s", str(PAUSE_S))
    await trio.has_started(workers=6)
    await trio.greets("hello", 0, 1, 2)
    async with asyncio.TaskGroup() as tasks:
        visitors = [tasks.create_task(trio.keep_visiting(index)) for index in range(3)]
        await survive_faults(trio, kv)
        for visitor in visitors:
            visitor.cancel()

    last = int((await kv.get("tick")).value)
    ticks = {int(entry.key.removeprefix(b"ticks/")): entry.version async for entry in kv.scan("ticks/")}
    assert ticks == dict.fromkeys(range(1, max(last, len(ticks)) + 1), 1), "each tick was written once"
    visits = {entry.key.removeprefix(b"visits/").decode(): entry.value async for entry in kv.scan("visits/")}
    assert set(visits.values()) == {b"1"}
    assert set(trio.acknowledged) <= visits.keys()
    await asyncio.gather(*(trio.stop(index, signal.SIGTERM) for index in range(3)))
    await trio.has_ended()


@pytest.mark.parametrize(
    "server",
    [
        "gunicorn --preload",
        pytest.param("gunicorn", marks=pytest.mark.long),
        pytest.param("uvicorn", marks=pytest.mark.long),
    ],
)
async def test_four_workers_share_one_node_also_through_a_reload(tmp_path, members, ports, server: str) -> None:
    application = Application(tmp_path, members[:1], ports)
    try:
        application.start(0, *server.split(), workers=4)
        await application.has_started(workers=4)
        await application.greets("hello", 0)
        node, former = application.node(0), await application.request("GET", 0, "/pid")
        application.servers[0].send_signal(signal.SIGHUP)
        await application.has_started(workers=8)
        await eventually(lambda: not lives(former), PATIENCE_S)
        await application.greets("hello", 0)
        running = processes_with(MARK, application.mark)
        assert [pid for pid, command in running.items() if "paxoskv.embedded" in command] == [node]
        await application.stop(0, signal.SIGTERM)
        await application.has_ended()
    finally:
        application.close()
