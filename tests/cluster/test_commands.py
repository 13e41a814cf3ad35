"""The command line against real nodes: `paxoskv cluster`, doctor and bench. Commands on keys are in tests/cli."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from paxoskv.launcher.node_process_signals import state_of
from paxoskv.storage.lockfile import holder
from tests.cli.conftest import Call, Outcome
from tests.cluster.clusters import environment, wipe
from tests.support import LOOPBACK, PortLease, eventually

COMMAND_TIMEOUT_S = 180.0


class Shell:
    """Runs `paxoskv` as a user would, for one cluster directory."""

    def __init__(self, directory: Path, base_port: int, call: Call) -> None:
        self._call = call
        self.directory = directory
        self.base_port = base_port

    def endpoints(self, nodes: int = 3) -> str:
        """Where clients connect."""
        return ",".join(f"{LOOPBACK}:{self.base_port + node}" for node in range(1, nodes + 1))

    async def spawn(self, *arguments: str) -> asyncio.subprocess.Process:
        """Start a command."""
        return await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "paxoskv",
            *arguments,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env=environment(),
        )

    async def __call__(self, *arguments: str) -> Outcome:
        """Run a command to its end. Only a command that starts nodes gets its own process: they must outlive it."""
        if arguments[:2] not in (("cluster", "up"), ("cluster", "start")):
            return await asyncio.to_thread(self._call, *arguments)
        process = await self.spawn(*arguments)
        async with asyncio.timeout(COMMAND_TIMEOUT_S):
            out, err = await process.communicate()
        assert process.returncode is not None
        assert b"Traceback" not in err, err.decode()
        return Outcome(process.returncode, out, err.decode())

    async def cluster(self, verb: str, *arguments: str) -> Outcome:
        """Run `paxoskv cluster VERB` in our directory, with JSON as its output."""
        return await self("cluster", verb, "--dir", str(self.directory), "-o", "json", *arguments)

    async def up(self, *arguments: str) -> Outcome:
        """Start the cluster detached."""
        return await self.cluster("up", "--detach", "--base-port", str(self.base_port), *arguments)

    async def key(self, verb: str, *arguments: str) -> Outcome:
        """Run a command on keys, with JSON as its output."""
        options = ("--endpoints", self.endpoints(), "--timeout", "60", "-o", "json")
        return await self(*options, verb, *arguments)

    def pid_of(self, node: int) -> int | None:
        """The process that holds the data directory of a node."""
        data = self.directory / f"node{node}"
        return holder(data) if data.exists() else None

    async def row(self, node: int) -> dict[str, Any]:
        """Return what `cluster status` says of a node."""
        rows = (await self.cluster("status")).document["nodes"]
        row: dict[str, Any] = next(row for row in rows if row["node"] == node)
        return row


@pytest.fixture
async def shell(tmp_path: Path, ports: PortLease, call: Call) -> AsyncIterator[Shell]:
    """A directory and ports for a cluster; nothing of it runs when the test is over."""
    shell = Shell(tmp_path / "cluster", ports.base(5), call)
    yield shell
    if (shell.directory / "cluster.json").exists():
        await shell.cluster("down")


async def test_a_local_cluster_is_created_used_and_stopped(shell: Shell) -> None:
    born = await shell.up()
    assert born.code == 0, born
    assert born.document["leader"] in (1, 2, 3)
    assert [row["process"] for row in born.document["nodes"]] == ["running"] * 3
    assert [row["pid"] for row in born.document["nodes"]] == [shell.pid_of(node) for node in (1, 2, 3)]
    assert (await shell.key("put", "k", "v")).code == 0

    again = await shell.up()
    assert (again.code, [row["pid"] for row in again.document["nodes"]]) == (
        0,
        [row["pid"] for row in born.document["nodes"]],
    )
    assert "already running" in again.err

    down = await shell.cluster("down")
    assert (down.code, down.document["wiped"]) == (0, False)
    assert down.document["nodes"] == [{"node": node, "end": "stopped"} for node in (1, 2, 3)]
    status = await shell.cluster("status")
    assert (status.code, status.document["leader"]) == (3, None)
    assert {row["process"] for row in status.document["nodes"]} == {"down"}
    assert (await shell.key("get", "k", "--timeout", "0.5")).code == 3

    assert (await shell.cluster("up", "--detach")).code == 0, "what was chosen at birth needs no flags"
    assert (await shell.key("get", "k")).document["value"] == "v"
    assert (await shell.cluster("down", "--wipe")).document["wiped"] is True
    assert not shell.directory.exists()
    assert (await shell.cluster("status")).code == 2


async def test_nodes_are_killed_started_paused_and_resumed(shell: Shell) -> None:
    await shell.up()
    pids = {node: shell.pid_of(node) for node in (1, 2, 3)}
    killed = await shell.cluster("kill", "leader")
    leader = killed.document["node"]  # a pause of half a second elects another one than `up` has named
    pid = pids[leader]
    assert (killed.code, killed.document) == (0, {"node": leader, "done": "killed", "pid": pid})
    assert "role=leader" in (shell.directory / f"node{leader}.log").read_text()
    assert shell.pid_of(leader) is None
    twice = await shell.cluster("kill", str(leader))
    assert (twice.code, twice.document["code"]) == (1, "not_running")

    async def another_leads() -> bool:
        status = await shell.cluster("status")
        return bool(status.code == 0 and status.document["leader"] not in (None, leader))

    await eventually(another_leads, 60, "another leader")
    dead = await shell.row(leader)
    assert (dead["process"], dead["pid"], dead["healthy"]) == ("down", None, False)
    assert (await shell.key("put", "k", "v")).code == 0

    started = await shell.cluster("start", str(leader))
    assert (started.code, started.document["done"]) == (0, "started")
    assert started.document["pid"] == shell.pid_of(leader) != pid
    assert (await shell.cluster("start", str(leader))).document["done"] == "already runs"
    assert (await shell.cluster("pause", str(leader))).document["done"] == "paused"
    await eventually(lambda: state_of(shell.pid_of(leader)) == "paused", 60)
    paused = await shell.row(leader)
    assert (paused["process"], paused["healthy"]) == ("paused", False)
    assert (await shell.cluster("resume", str(leader))).document["done"] == "resumed"
    assert (await shell.row(leader))["process"] == "running"
    assert (await shell.cluster("kill", "4")).code == 2


async def test_leases_for_reads_are_agreed_on_at_birth(shell: Shell) -> None:
    assert (await shell.up("--lease-reads", "--nodes", "1")).code == 0
    assert (await shell.key("put", "k", "v")).code == 0
    assert (await shell.key("get", "k", "--consistency", "lease")).document["value"] == "v"
    assert (await shell.key("range", "k", "--consistency", "lease")).document["count"] == 1
    assert (await shell.cluster("up", "--detach")).code == 0, "what was chosen at birth needs no flags"
    assert (await shell.cluster("down", "--wipe")).code == 0

    assert (await shell.up("--nodes", "1")).code == 0
    refused = await shell.key("get", "k", "--consistency", "lease")
    assert (refused.code, "--lease-reads" in refused.err) == (2, True)
    other = await shell.cluster("up", "--detach", "--lease-reads")
    assert (other.code, other.document["code"]) == (2, "usage")
    assert "was created without --lease-reads" in other.err


@pytest.mark.long
async def test_five_nodes(shell: Shell) -> None:
    born = await shell.up("--nodes", "5")
    assert born.code == 0, born
    assert len(born.document["nodes"]) == 5
    other = await shell.cluster("up", "--detach", "--nodes", "3")
    assert (other.code, other.document["code"]) == (2, "usage")
    assert "was created with --nodes 5, not 3" in other.err
    await shell.cluster("pause", "2")
    assert (await shell.cluster("down", "--wipe")).code == 0, "a paused node ends as well"
    assert not shell.directory.exists()


async def test_cluster_up_starts_no_node_if_a_port_is_in_use(shell: Shell) -> None:
    with socket.create_server((LOOPBACK, shell.base_port + 102)):
        outcome = await shell.up()
    assert (outcome.code, outcome.document["code"]) == (2, "usage")
    assert f"node 2 cannot listen on {LOOPBACK}:{shell.base_port + 102} for peers" in outcome.err
    assert [shell.pid_of(node) for node in (1, 2, 3)] == [None] * 3
    assert (await shell.up("--nodes", "1")).code == 0


async def test_a_start_that_fails_says_why_and_which_nodes_run(shell: Shell) -> None:
    born = await shell.up()
    assert born.code == 0, born
    await shell.cluster("down")
    log = shell.directory / "node1.log"
    log.unlink()
    log.mkdir()
    outcome = await shell.up()
    assert (outcome.code, outcome.document["code"]) == (2, "usage")
    assert f"cannot write {log}: Is a directory. Check the owner and the permissions" in outcome.err
    log.rmdir()

    wipe(shell.directory / "node1")
    outcome = await shell.up()
    assert (outcome.code, outcome.document["code"]) == (5, "corrupt")
    assert f"node 2, node 3 still run: `paxoskv cluster down --dir {shell.directory}` stops them" in outcome.err

    outcome = await shell.cluster("start", "1")
    assert (outcome.code, outcome.document["code"]) == (5, "corrupt")
    assert "its promises are lost" in outcome.err
    assert (await shell.key("put", "k", "v")).code == 0

    await shell.cluster("down")
    wipe(shell.directory / "node2")
    outcome = await shell.up()  # the one node that is left can never have a leader
    assert (outcome.code, outcome.document["code"]) == (5, "corrupt")
    assert re.findall(r"node (\d) exited at startup", outcome.err) == ["1", "2"]
    assert "node 3 still runs" in outcome.err


@asynccontextmanager
async def foreground(shell: Shell) -> AsyncIterator[asyncio.subprocess.Process]:
    """`cluster up` in the foreground, until it has told who leads."""
    process = await shell.spawn(
        "cluster", "up", "--dir", str(shell.directory), "--base-port", str(shell.base_port), "-o", "json"
    )
    try:
        while (await event_of(process))["event"] != "leader":
            continue
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def event_of(process: asyncio.subprocess.Process) -> dict[str, Any]:
    """Return the next event that the foreground tells."""
    assert process.stdout is not None
    async with asyncio.timeout(COMMAND_TIMEOUT_S):
        line = await process.stdout.readline()
    assert line, "the foreground ended"
    event: dict[str, Any] = json.loads(line)
    return event


async def test_the_foreground_ends_with_all_its_nodes_and_finds_the_data_again(shell: Shell) -> None:
    for runs, number in enumerate((signal.SIGINT, signal.SIGTERM), 1):
        async with foreground(shell) as process:
            assert (await shell.key("incr", "runs")).document["value"] == runs
            process.send_signal(number)
            async with asyncio.timeout(COMMAND_TIMEOUT_S):
                assert await process.wait() == 0
        assert [shell.pid_of(node) for node in (1, 2, 3)] == [None] * 3


async def test_the_foreground_ends_with_all_its_nodes_when_nobody_reads_it_any_more(shell: Shell) -> None:
    async with foreground(shell) as process:
        assert process.stdout is not None
        process.stdout._transport.close()
        await shell.cluster("kill", "1")
        await eventually(lambda: [shell.pid_of(node) for node in (1, 2, 3)] == [None] * 3, 60)
        assert await process.wait() == 141


async def test_the_foreground_tells_of_deaths_and_ends_when_nobody_is_left(shell: Shell) -> None:
    async with foreground(shell) as process:
        await shell.cluster("kill", "2")
        while (event := await event_of(process))["event"] != "ended":
            continue
        assert (event["node"], event["exit_code"]) == (2, -signal.SIGKILL)
        await shell.cluster("down")
        async with asyncio.timeout(COMMAND_TIMEOUT_S):
            assert await process.wait() == 3


@pytest.mark.parametrize(("is_killed_again", "code"), [(False, 0), (True, 3)])
async def test_only_the_last_ending_of_a_node_decides_the_foregrounds_exit_code(shell, is_killed_again, code):
    async def told(name):
        while (event := await event_of(process))["event"] != name or event["node"] != 2:
            continue

    async with foreground(shell) as process:
        await eventually(lambda: shell.pid_of(2), 60)
        await shell.cluster("kill", "2")
        await told("ended")
        await shell.cluster("start", "2")
        await told("answers")
        if is_killed_again:
            await shell.cluster("kill", "2")
        await shell.cluster("down")
        async with asyncio.timeout(COMMAND_TIMEOUT_S):
            assert await process.wait() == code


@pytest.mark.parametrize("options", [[], ["--tls"]])
async def test_the_foreground_prints_a_put_and_a_get_that_can_be_pasted(shell, options):
    where = "--dir", str(shell.directory), "--base-port", str(shell.base_port)
    process = await shell.spawn("cluster", "up", "--nodes", "1", *where, *options)
    try:
        async with asyncio.timeout(COMMAND_TIMEOUT_S):
            await process.stderr.readuntil(b"Ctrl-C stops it")
            _, put, get = [await process.stderr.readline() for _ in range(3)]
            pasted = await asyncio.create_subprocess_shell(put + get, stdout=asyncio.subprocess.PIPE, env=environment())
            assert (await pasted.communicate())[0].splitlines()[-1] == b"hello"
    finally:
        process.terminate()
        await process.communicate()


async def test_the_doctor_names_a_node_that_was_killed_and_how_to_start_it(shell: Shell) -> None:
    await shell.up()
    directory = str(shell.directory)

    async def well() -> bool:
        return (await shell("doctor", "--dir", directory)).code == 0

    await eventually(well, 60, "a cluster without a problem")
    await shell.cluster("kill", "3")

    async def settled() -> Outcome | None:
        seen = await shell("doctor", "--dir", directory, "-o", "json")
        return seen if seen.code == 1 and len(seen.document["problems"]) == 1 else None

    seen = await eventually(settled, 60, "a leader among the other two")
    [problem] = seen.document["problems"]
    assert (problem["what"], problem["nodes"]) == ("Node 3 does not answer", [3])
    assert f"paxoskv cluster start 3 --dir {directory}" in problem["remedy"]
    assert (await shell.cluster("start", "3")).code == 0


async def test_bench_and_status_until_the_quorum_is_lost(shell: Shell) -> None:
    await shell.up()
    flags = ["--clients", "8", "--seconds", "0.5", "--warmup", "0.1", "--keys", "100", "--value-size", "64"]
    for op in ("put", "get"):
        outcome = await shell.key("bench", "--op", op, *flags)
        assert outcome.code == 0, outcome
        document = outcome.document
        assert (document["op"], document["clients"], document["value_size"], document["nodes"]) == (op, 8, 64, 3)
        assert (document["ops"] > 0, document["errors"]) == (True, 0)

    async def healthy() -> bool:
        status = await shell.key("status")
        assert len(status.document["nodes"]) == 3
        return status.code == 0

    await eventually(healthy, 60, "a healthy cluster")
    for node in ("1", "2"):
        await shell.cluster("kill", node)
    lost = await shell.key("get", "k", "--timeout", "1")
    assert (lost.code, lost.document["code"]) == (3, "unavailable")
    assert (await shell.cluster("status")).code == 3
    assert (await shell.key("get", "k", "--consistency", "stale")).code == 1
