"""Starts that must be refused: each with its exit code and a line for the operator, and no harm done (P3, P34, R26)."""

from __future__ import annotations

import os
import shutil
import socket
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

import paxoskv
from paxoskv.backup.restore import found_node
from paxoskv.node.config import NodeConfig
from tests.backup.making import FIRST_REVISION, machine_of, sent, write
from tests.cluster.clusters import Cluster, Node, votes_in, wipe
from tests.support import LOOPBACK, PortLease, eventually

NOT_YET = 75
QUARANTINED = 5


@pytest.fixture
def node(tmp_path: Path, ports: PortLease) -> Iterator[Node]:
    """The node of a cluster of one."""
    node = Cluster(tmp_path, ports, count=1)[1]
    yield node
    node.clean_up()


async def test_the_second_process_on_a_directory_is_refused(cluster: Cluster, ports: PortLease) -> None:
    """The first one does not even notice."""
    first, second = cluster[1], _twin(cluster[1], ports)
    second.start()
    assert await second.ended() == NOT_YET
    assert f"is in use by process {first.running.pid}" in second.said()
    async with cluster.connect() as kv:
        await kv.put("k", "v")
    await cluster.agreement()


@pytest.mark.parametrize("whose", ["clients", "peers"])
async def test_a_port_in_use_is_named(node: Node, whose: str) -> None:
    port = node.client_port if whose == "clients" else node.peer_port
    with socket.create_server((LOOPBACK, port)):
        node.start("--bootstrap")
        assert await node.ended() == NOT_YET
    assert f"cannot listen on {LOOPBACK}:{port} for {whose}: Address already in use" in node.said()
    node.start("--bootstrap")
    await node.serves()
    assert await node.stop() == 0


@pytest.mark.parametrize("name", ["journal.db", "journal.db-wal", ""], ids=["journal", "log", "all"])
async def test_a_node_whose_files_are_removed_while_it_runs_ends(name: str, cluster: Cluster) -> None:
    """It could write its votes for ever, to no disk (P3)."""
    async with cluster.connect() as kv:
        await kv.put("k", "v")
        victim = await cluster.leader()
        if name:
            (victim.directory / name).unlink()
        else:
            wipe(victim.directory)
        assert await victim.ended() == QUARANTINED
        assert "was removed while the node was running" in victim.said()
        assert "Replace this node by a new one" in victim.said()
        await kv.put("k", "w")


async def test_a_killed_node_starts_after_its_journal_was_read_with_sqlite(node: Node) -> None:
    """P66: SQLite merges the log and removes it."""
    node.start("--bootstrap")
    async with paxoskv.connect(f"{LOOPBACK}:{node.client_port}", timeout_s=60) as kv:
        await kv.put("k", "v")
        node.kill()
        with closing(sqlite3.connect(node.directory / "journal.db")) as journal:
            assert journal.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        assert not (node.directory / "journal.db-wal").exists()
        node.start()
        assert (await kv.get("k")).value == b"v"


async def test_a_running_node_writes_its_checkpoint_again_when_it_is_removed(node: Node, tmp_path: Path) -> None:
    """The journal of a restored node is useless without one."""
    config = NodeConfig(
        node=1, directory=node.directory, cluster={1: f"{LOOPBACK}:{node.peer_port}"}, cluster_token="t"
    )
    state = machine_of(1)
    await found_node(
        write(tmp_path / "backup", sent(state)), node.directory, config.cluster_id, 1, config.kv_limits, FIRST_REVISION
    )
    node.start("--cluster-token=t")
    files = [node.directory / "checkpoint", node.directory / "checkpoint.old"]
    await node.serves()
    await eventually(lambda: all(file.exists() for file in files))
    for file in files:
        file.unlink()
    await eventually(files[0].exists)
    node.kill()
    node.start("--cluster-token=t")
    await node.serves()
    assert (await node.status())["revision"] > state.revision


async def test_a_single_node_that_has_lost_its_journal_is_not_bootstrapped_again(node: Node) -> None:
    """No peer remembers it, and a clean stop leaves no log. Only the witness shows that it has run (P86)."""
    journal, aside = node.directory / "journal.db", node.directory / "aside"
    node.start("--bootstrap")
    await node.serves()
    await node.stop()
    journal.rename(aside)
    node.start("--bootstrap")
    await node.speaks("journal.db is missing, but journal.seq shows that this node has run")
    assert await node.ended() == QUARANTINED
    assert not journal.exists()
    aside.rename(journal)
    node.start("--bootstrap")
    await node.serves()


async def test_a_node_that_was_emptied_and_bootstrapped_again_is_known_by_its_incarnation(cluster: Cluster) -> None:
    """It looks like a founding member, with the right list and --bootstrap; its peers remember its former life (P3)."""
    async with cluster.connect() as kv:
        await kv.put("k", "v")
        victim = cluster[1]
        victim.kill()
        wipe(victim.directory)
        victim.start()
        assert await victim.ended() == NOT_YET, "its disk may not be mounted yet"
        assert "its promises are lost and it must be replaced by a new node" in victim.said()
        victim.start("--bootstrap")
        assert await victim.ended() == QUARANTINED
        assert "in another incarnation" in victim.said()
        assert "replace the node" in victim.said()
        assert votes_in(victim.directory) == 0, "it has learnt or voted"
        await kv.put("k", "w")
        assert all(node.runs for node in cluster if node is not victim)


async def test_a_whole_cluster_remembers_incarnations_across_its_restart(cluster: Cluster) -> None:
    """The memory of a node's life is durable, not a matter of who happens to run."""
    cluster.kill()
    wipe(cluster[3].directory)
    cluster[3].start("--bootstrap")
    await cluster[3].serves()
    cluster.start(1, 2)
    assert await cluster[3].ended() == QUARANTINED
    assert (await cluster.leader([1, 2])).number in (1, 2)


async def test_directories_of_two_nodes_that_were_swapped_are_refused(cluster: Cluster) -> None:
    one, two = cluster[1], cluster[2]
    cluster.kill(1, 2)
    _swap(one.directory, two.directory)
    cluster.start(1, 2)
    assert (await one.ended(), await two.ended()) == (QUARANTINED, QUARANTINED)
    assert "belongs to node 2" in one.said()
    assert "not to node 1" in one.said()
    _swap(one.directory, two.directory)
    cluster.start(1, 2)
    await cluster.agreement()


async def test_the_directory_of_another_cluster_is_refused(node: Node) -> None:
    async def has_voted() -> bool:
        return bool((await node.status())["commit_slot"])

    node.start("--bootstrap")
    await eventually(has_voted, what="a first vote")
    assert await node.stop() == 0
    node.start("--cluster-token", "another")
    assert await node.ended() == QUARANTINED
    assert "of cluster " in node.said()
    assert "its original cluster list" in node.said()


async def test_a_node_with_another_cluster_token_is_refused_by_its_peers(cluster: Cluster) -> None:
    """Same addresses, other token: refused by name on both sides, and nobody is harmed (H10)."""
    stranger = cluster[3]
    stranger.kill()
    wipe(stranger.directory)
    stranger.start("--bootstrap", "--cluster-token", "another")
    await stranger.serves()
    await stranger.speaks("check --cluster and its token")
    assert (await stranger.status())["leader"] == 0
    async with cluster.connect() as kv:
        await kv.put("k", "v")
    assert await stranger.stop() == 0


@pytest.mark.parametrize("born", [False, True], ids=["new", "born"])
async def test_a_read_only_directory_is_refused(node: Node, born: bool) -> None:
    """Nothing is lost by it, and it may become right by itself: where a disk is to be mounted nobody may write yet."""
    through = _without_privileges()
    if born:
        node.start("--bootstrap")
        await node.serves()
        assert await node.stop() == 0
        for file in node.directory.iterdir():
            file.chmod(0o444)
    else:
        node.directory.mkdir()
    node.directory.chmod(0o555)
    node.through = through
    node.start(*([] if born else ["--bootstrap"]))
    assert await node.ended() == NOT_YET
    assert "Permission denied" in node.said()
    assert str(node.directory) in node.said()


def _without_privileges() -> list[str]:
    """Return the command that takes from a process of root the power to ignore permissions."""
    if os.geteuid() != 0:
        return []
    if shutil.which("setpriv") is None:
        pytest.skip("root ignores permissions, and there is no setpriv (util-linux) to give that up")
    return ["setpriv", "--bounding-set", "-all", "--inh-caps", "-all"]


def _twin(node: Node, ports: PortLease) -> Node:
    """The same node on the same directory, with ports of its own and another log."""
    base_port = ports.base(node.number)
    members = f"{node.number}={LOOPBACK}:{base_port + 100 + node.number}"
    twin = Node(node.number, node.directory, base_port, members, node.flags)
    twin.log = node.log.with_suffix(".twin.log")
    return twin


def _swap(one: Path, two: Path) -> None:
    aside = one.with_suffix(".aside")
    one.rename(aside)
    two.rename(one)
    aside.rename(two)
