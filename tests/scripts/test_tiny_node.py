"""The server of scripts/tiny_node.py keeps the rules that its docstring teaches.

The first tests play the peers of one node, without sockets or timers. The others run real processes.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import aiosqlite
import click
import msgpack
import pytest

from paxoskv.net.peers import paxos_codec
from paxoskv.paxos.ballot import Ballot, Vote
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import Accept, Accepted, CatchUp, Learn, Message, Prepare, Promise, Rejected
from scripts import tiny_node
from tests.support import PortLease, eventually, pause

LOW, HIGH = Ballot(4, 3), Ballot(5, 2)
PUT_A, PUT_B = msgpack.packb([b"first", b"key", b"a"]), msgpack.packb([b"second", b"key", b"b"])
PATIENCE_S = 60


class Sent(NamedTuple):
    """A message, and a copy of what a crash would have left of the sender's directory when the message left."""

    message: Any
    after_crash: Path


class LoneNode:
    """Node 1. This object also stands in for its connections to nodes 2 and 3."""

    def __init__(self, node: tiny_node.Node, directory: Path) -> None:
        self.node, self.directory = node, directory
        self.sent: list[Sent] = []
        node.peers = {2: self, 3: self}

    def is_closing(self) -> bool:
        return False

    def write(self, frame: bytes) -> None:
        message, _ = paxos_codec.decode(msgpack.unpackb(frame[4:])[2])
        self.sent.append(Sent(message, shutil.copytree(self.directory, Path(f"{self.directory}-{len(self.sent)}"))))

    def receive(self, sender: int, message: Message) -> None:
        self.node.effects.put_nowait(self.node.replica.on_message(sender, message, time.monotonic()))

    async def first(self, *kinds: type) -> Sent:
        """Wait for the node's first message of one of these kinds."""
        return await eventually(
            lambda: next((one for one in self.sent if type(one.message) in kinds), None), PATIENCE_S
        )

    def campaign(self) -> None:
        """Begin phase 1 without the pre-vote, which would need timers and heartbeats."""
        out = Effects()
        self.node.replica._become_candidate(time.monotonic(), out)
        self.node.effects.put_nowait(self.node.replica._finish(time.monotonic(), out))


Start = Callable[..., Awaitable[LoneNode]]


@pytest.fixture
async def start(tmp_path: Path) -> AsyncIterator[Start]:
    async def start(directory: Path = tmp_path / "new") -> LoneNode:
        db = await stack.enter_async_context(aiosqlite.connect(directory / "journal.db"))
        node = await tiny_node.Node.recover(1, 3, tiny_node.Journal(db))
        stack.push_async_callback(stop, asyncio.create_task(node.work()))
        return LoneNode(node, directory)

    async def stop(work: asyncio.Task[None]) -> None:
        work.cancel()
        with suppress(asyncio.CancelledError):
            await work

    (tmp_path / "new").mkdir()
    async with AsyncExitStack() as stack:
        yield start


@pytest.mark.core
async def test_a_vote_survives_a_crash_at_the_moment_when_it_leaves(start: Start) -> None:
    """The answer to the repeated Accept has no record of its own, and must wait for the first one's commit too."""
    lone = await start()
    lone.receive(3, Accept(LOW, 1, PUT_A, 0))
    lone.receive(3, Accept(LOW, 1, PUT_A, 0))

    restarted = await start((await lone.first(Accepted)).after_crash)
    restarted.receive(2, Prepare(HIGH, 1))
    assert (await restarted.first(Promise)).message.votes == ((1, Vote(LOW, PUT_A)),)


@pytest.mark.core
async def test_a_restart_reports_the_later_of_two_votes_in_a_slot(start: Start) -> None:
    lone = await start()
    lone.receive(3, Accept(LOW, 1, PUT_A, 0))
    lone.receive(2, Accept(HIGH, 1, PUT_B, 0))
    lone.receive(2, Prepare(HIGH, 1))

    restarted = await start((await lone.first(Promise)).after_crash)
    restarted.receive(2, Prepare(HIGH, 1))
    assert (await restarted.first(Promise)).message.votes == ((1, Vote(HIGH, PUT_B)),)


@pytest.mark.core
async def test_a_promise_survives_a_crash_at_the_moment_when_it_leaves(start: Start) -> None:
    lone = await start()
    lone.receive(2, Prepare(HIGH, 1))

    restarted = await start((await lone.first(Promise)).after_crash)
    restarted.receive(3, Accept(LOW, 1, PUT_A, 0))
    assert (await restarted.first(Accepted, Rejected)).message == Rejected(LOW, HIGH)


@pytest.mark.core
async def test_a_learned_vote_counts_as_a_promise_after_a_restart(start: Start) -> None:
    lone = await start()
    lone.receive(2, Learn(1, 0, ((1, Vote(HIGH, PUT_A)),)))
    lone.receive(3, CatchUp(1, 1))

    restarted = await start((await lone.first(Learn)).after_crash)
    restarted.receive(3, Accept(LOW, 1, PUT_B, 0))
    assert (await restarted.first(Accepted, Rejected)).message == Rejected(LOW, HIGH)


@pytest.mark.core
async def test_a_commit_waits_for_fsync(start: Start) -> None:
    """Only a power cut would show the difference. SQLite reports FULL as 2."""
    lone = await start()
    assert await lone.node.journal.db.execute_fetchall("PRAGMA synchronous") == [(2,)]


@pytest.mark.core
async def test_a_restart_applies_the_chosen_slots_and_serves_them_from_the_journal(start: Start) -> None:
    lone = await start()
    lone.receive(3, Accept(LOW, 1, PUT_A, 0))
    lone.receive(3, Learn(1, 0, ((1, Vote(LOW, PUT_A)),)))
    lone.receive(3, Accept(LOW, 2, PUT_B, 1))
    lone.receive(2, Prepare(HIGH, 1))

    restarted = await start((await lone.first(Promise)).after_crash)
    assert restarted.node.store.keys == {b"key": b"a"}
    restarted.receive(2, CatchUp(1, 2))
    assert (await restarted.first(Learn)).message == Learn(1, 0, ((1, Vote(LOW, PUT_A)),))


@pytest.mark.core
async def test_a_put_whose_slot_a_new_leader_has_used_is_not_acknowledged(start: Start) -> None:
    lone = await start()
    lone.campaign()
    ballot = (await lone.first(Prepare)).message.ballot
    lone.receive(2, Promise(ballot, 0, 1, 0, 0, (), (), 0, 0))
    await eventually(lone.node.replica.can_propose, PATIENCE_S)
    lone.receive(2, Accepted(ballot, 1))  # Slot 1 has the leader's no-op.
    put = asyncio.create_task(lone.node.put(b"first", b"key", b"a"))
    await eventually(lambda: lone.node.waiting_puts and lone.node.replica.log.commit_slot == 1, PATIENCE_S)

    lone.receive(2, Accept(HIGH, 2, PUT_B, 2))
    assert await asyncio.wait_for(put, PATIENCE_S) is None
    assert lone.node.store.keys == {b"key": b"b"}


@pytest.mark.core
def test_a_late_retry_does_not_undo_a_later_put() -> None:
    store = tiny_node.Store()
    for command in (PUT_A, PUT_B, PUT_A):
        store.apply(command)
    assert store.keys == {b"key": b"b"}


class Cluster:
    """Real processes, and the command line that belongs to them."""

    def __init__(self, directory: Path, free_base: int, size: int) -> None:
        self.directory, self.size = directory, size
        self.ports = {number: free_base + number for number in range(1, size + 1)}
        self.command = [sys.executable, tiny_node.__file__, f"--nodes={size}", f"--base-port={free_base - 10 * size}"]
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def start(self, *numbers: int) -> None:
        for number in numbers:
            self.running[number] = subprocess.Popen([*self.command, "node", str(number)], cwd=self.directory)

    def kill(self, *numbers: int) -> None:
        processes = [self.running.pop(number) for number in numbers]
        for process in processes:
            process.kill()
        assert {process.wait() for process in processes} <= {-signal.SIGKILL}, "a node had crashed"

    def run(self, *words: str | bytes) -> tuple[int, bytes]:
        done = subprocess.run([*self.command, *words], cwd=self.directory, capture_output=True, timeout=PATIENCE_S)
        return done.returncode, done.stdout + done.stderr

    async def ask(self, *request: str | bytes, first: int = 1) -> Any:
        """Ask until there is an answer. On a busy machine, nodes can take longer to start than the client waits."""
        numbers = [*range(first, self.size + 1), *range(1, first)]
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            with suppress(click.ClickException):
                return await tiny_node.ask({number: self.ports[number] for number in numbers}, *request)
        raise AssertionError(f"no answer to {request}")


@pytest.fixture
def make_cluster(tmp_path: Path, ports: PortLease) -> Iterator[Callable[[int], Cluster]]:
    """Make clusters that share one directory."""
    clusters: list[Cluster] = []

    def make(size: int) -> Cluster:
        clusters.append(Cluster(tmp_path, ports.base(size), size))
        return clusters[-1]

    yield make
    for cluster in clusters:
        cluster.kill(*cluster.running)


async def grows(items: list[Any], by: int) -> None:
    goal = len(items) + by
    await eventually(lambda: len(items) >= goal, PATIENCE_S, f"{by} more answers")


@pytest.mark.core
@pytest.mark.cluster
@pytest.mark.parametrize("minorities", [[[1], [2], [3]], [[1, 2], [3, 4], [5]]], ids=["3 nodes", "5 nodes"])
async def test_no_acknowledged_put_is_lost_when_nodes_are_killed(make_cluster, minorities: list[list[int]]) -> None:
    cluster = make_cluster(sum(map(len, minorities)))
    cluster.start(*cluster.ports)
    acknowledged: list[bytes] = []

    async def write() -> None:
        for key in (b"%d" % number for number in itertools.count()):
            await cluster.ask("put", key, key, key)
            acknowledged.append(key)

    async with asyncio.TaskGroup() as tasks:
        writer = tasks.create_task(write())
        await grows(acknowledged, by=5)

        # Every node is killed once, so the leader is among them. Writes go on meanwhile.
        for minority in minorities:
            cluster.kill(*minority)
            await grows(acknowledged, by=5)
            cluster.start(*minority)

        # Then all are killed at once, and have only their journals.
        cluster.kill(*cluster.ports)
        cluster.start(*cluster.ports)
        await grows(acknowledged, by=5)
        writer.cancel()

    assert [await cluster.ask("get", key) for key in acknowledged] == [[key] for key in acknowledged]


@pytest.mark.core
@pytest.mark.cluster
async def test_the_commands_put_and_get_and_refuse_what_could_lose_a_put(make_cluster) -> None:
    three = make_cluster(3)
    three.start(1, 2)
    assert await three.ask("get", b"key") == [None]
    assert three.run("put", "key", b"caf\xe9") == (0, b"ok\n")
    assert three.run("get", "key") == (0, b"caf\xe9\n")
    assert three.run("get", "other") == (1, b"Error: the key 'other' does not exist\n")

    code, output = three.run("node", "4")
    assert (code, b"NUMBER must be from 1 to 3" in output) == (2, True)

    # A second node 1 on other ports would vote with the same journal.
    code, output = make_cluster(3).run("node", "1")
    assert (code, b"database is locked" in output) == (1, True)

    # Nodes 3, 4 and 5 would be a majority that has never heard of the put.
    three.kill(1, 2)
    code, output = make_cluster(5).run("node", "1")
    assert (code, b"this journal belongs to a cluster of 3 nodes" in output) == (1, True)


@pytest.mark.core
def test_clusters_of_different_sizes_share_no_port() -> None:
    def ports_of(size: int) -> set[int]:
        with click.Context(tiny_node.main) as context:
            tiny_node.main.callback(nodes=size, base_port=7900)
        return set(context.obj.values())

    assert len(ports_of(3) | ports_of(5)) == 8


@pytest.mark.core
async def test_a_client_without_a_cluster_gives_up_and_says_what_to_check(ports: PortLease, monkeypatch) -> None:
    monkeypatch.setattr(tiny_node, "TIMEOUT_S", 0.1)
    with pytest.raises(click.ClickException, match=r"a put may still be applied.+most of the 3 nodes run"):
        await tiny_node.ask(dict(enumerate(ports.take(3), 1)), "get", b"key")


@pytest.mark.cluster
@pytest.mark.parametrize("size", [3, 5])
async def test_a_history_under_kills_and_pauses_is_linearizable(make_cluster, tmp_path: Path, size: int) -> None:
    cluster = make_cluster(size)
    cluster.start(*cluster.ports)
    history: list[dict[str, Any]] = []
    values = map(str, itertools.count())

    async def client(process: int) -> None:
        """Each client asks another node first. A call that is open at the end has an unknown outcome."""

        def record(kind: str, f: str, key: str, value: str | None) -> None:
            event = {"process": process, "type": kind, "f": f, "key": key, "value": value}
            history.append({**event, "time": time.monotonic_ns()})

        rng = Random(process)
        while True:
            key = rng.choice("ab")
            if rng.random() < 0.5:
                value = next(values)
                record("invoke", "put", key, value)
                await cluster.ask("put", value.encode(), key.encode(), value.encode(), first=process)
                record("ok", "put", key, value)
            else:
                record("invoke", "get", key, None)
                [found] = await cluster.ask("get", key.encode(), first=process)
                record("ok", "get", key, found and found.decode())

    async with asyncio.TaskGroup() as tasks:
        clients = [tasks.create_task(client(number)) for number in cluster.ports]
        await grows(history, by=100)
        for number in cluster.ports:
            pause(cluster.running[number].pid)
            await grows(history, by=20)
            cluster.running[number].send_signal(signal.SIGCONT)
            await grows(history, by=100)
            cluster.kill(number)
            await grows(history, by=100)
            cluster.start(number)
        cluster.kill(*cluster.ports)
        cluster.start(*cluster.ports)
        await grows(history, by=100)
        for task in clients:
            task.cancel()

    (tmp_path / "history").write_text("".join(f"{json.dumps(event)}\n" for event in history))
    command = [sys.executable, "-m", "paxoskv", "check", "-o", "json", str(tmp_path / "history")]
    verdict = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
    assert json.loads(verdict.stdout).get("linearizable") is True, verdict
