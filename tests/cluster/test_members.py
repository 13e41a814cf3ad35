"""All members of a cluster are exchanged while it serves (P17)."""

from __future__ import annotations

from pathlib import Path

import pytest

from paxoskv.client.admin import members
from paxoskv.client.admin.members import ADD, PROMOTE, REMOVE
from paxoskv.errors import Unavailable
from tests.cluster.clusters import PATIENCE, Cluster, Node
from tests.support import LOOPBACK, PortLease, eventually


def newcomer(cluster: Cluster, number: int, base_port: int, directory: Path) -> Node:
    """Return a node that knows nothing but one member and its own address."""
    node = Node(number, directory / f"node{number}", base_port, "", PATIENCE)
    node.flags += ["--join", f"{LOOPBACK}:{cluster[1].peer_port}", "--listen-peer", f"{LOOPBACK}:{node.peer_port}"]
    cluster.nodes[number] = node
    return node


async def test_a_node_joins_takes_the_place_of_a_dead_one_and_outlives_the_founders(
    tmp_path: Path, ports: PortLease
) -> None:
    async with Cluster(tmp_path, ports) as cluster, cluster.connect() as kv:
        await kv.put("written", "before")
        four = newcomer(cluster, 4, ports.base(4), tmp_path)
        four.start()
        await four.speaks("member add")
        cluster.kill(3)
        added = await members.change(kv, ADD, address=f"{LOOPBACK}:{four.peer_port}", other=3)
        assert added.node == 4

        await members.change(kv, PROMOTE, 4, other=3)  # waits until node 4 has joined and knows what was decided
        settled = await members.settled(kv)
        assert {one.node: one.part for one in settled.members} == {1: "voter", 2: "voter", 3: "removed", 4: "voter"}

        async def is_refused() -> bool:
            try:
                await members.change(kv, REMOVE, 1, is_rehearsal=True)
            except Unavailable as refused:
                return "node 2 cannot be reached" in str(refused)
            return False

        cluster.kill(2)
        await eventually(is_refused, 60.0, "node 2 to be missed: without node 1 as well the cluster stands still")
        cluster.start(3)
        assert await cluster[3].ended() == 0, "it was away, and hears that it was removed"
        await members.change(kv, REMOVE, 2)
        await members.settled(kv)
        await members.change(kv, REMOVE, 1)
        assert await cluster[1].ended() == 0
        assert (await kv.get("written")).value == b"before", "who knew the founders alone has found the others"
        await kv.put("written", "after")
        del cluster.nodes[2]


async def test_a_node_that_is_too_small_for_the_data_is_not_added(tmp_path: Path, ports: PortLease) -> None:
    async with Cluster(tmp_path, ports, count=1) as cluster, cluster.connect() as kv:
        await kv.put("data", bytes(1_400_000))
        small = newcomer(cluster, 2, ports.base(2), tmp_path)
        small.start("--quota-bytes", "1000000")
        await small.speaks("member add")
        for is_rehearsal in (True, False):
            with pytest.raises(Unavailable, match=r"its quota is 1\.0 MB, and the present data needs more than 1\.6"):
                await members.change(kv, ADD, address=f"{LOOPBACK}:{small.peer_port}", is_rehearsal=is_rehearsal)
        await kv.put("more", "")
        small.kill()
