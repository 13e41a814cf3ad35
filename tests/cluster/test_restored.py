"""Three real nodes that are restored one by one raise their revision, whichever of them leads (P87)."""

import time
from pathlib import Path

from paxoskv.client.admin import members
from paxoskv.client.admin.members import ADD
from tests.backup.making import machine_of, sent, write
from tests.cluster.clusters import PATIENCE, Cluster, Node
from tests.populated_store.filling import say
from tests.support import LOOPBACK, PortLease

TOKEN = ("--cluster-token", "restored")


async def test_the_raise_outlives_the_first_leader_and_reaches_a_node_that_joins(
    tmp_path: Path, ports: PortLease
) -> None:
    """The newcomer copies the founding state, in which the raise is pending, and then follows the log."""
    backup = write(tmp_path / "backup", sent(machine_of(1)))
    cluster = Cluster(tmp_path, ports, flags=TOKEN)
    for node in cluster:
        founder = "--dir", node.directory, "--node", node.number, "--cluster", node.members
        await say("", "restore", backup.path, *founder, *TOKEN)
    restored_us = time.time_ns() // 1000
    try:
        cluster.start()
        first = await cluster.leader()
        first.kill()
        async with cluster.connect() as kv:
            token = (await kv.put("token", "")).revision
            assert restored_us < token < time.time_ns() // 1000
            first.start()
            newcomer = cluster.nodes[4] = Node(4, tmp_path / "node4", ports.base(4), "", [*PATIENCE, *TOKEN])
            address = f"{LOOPBACK}:{newcomer.peer_port}"
            newcomer.start("--join", f"{LOOPBACK}:{first.peer_port}", "--listen-peer", address)
            await newcomer.speaks("member add")
            await members.change(kv, ADD, address=address)
            await cluster.agreement()
            assert token <= (await newcomer.status())["revision"] < token + 1000
    finally:
        complaints = cluster.clean_up()
    assert not complaints
