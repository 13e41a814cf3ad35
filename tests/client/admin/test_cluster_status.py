"""How long a survey waits for slow nodes."""

from __future__ import annotations

import asyncio

from paxoskv.client.admin import cluster_status
from tests.cli.statuses import play, reports
from tests.client.fake import hold


def answer_after(node, delay_s):
    answer = node.always["status"]
    node.always["status"] = lambda *asked: asyncio.get_running_loop().call_later(delay_s, answer, *asked)


async def test_nodes_that_are_all_slow_have_a_leader(trio):
    play(trio, "leader", "follower", "follower")
    answer_after(trio[0], 3.5)
    answer_after(trio[1], 3.0)
    await trio[2].stop()
    found = await cluster_status.ask([node.endpoint for node in trio], 5.0)
    assert (found.leader, found.serves) == (1, True)


async def test_a_node_that_is_much_slower_than_another_is_not_awaited(trio):
    play(trio, "leader", "follower", "follower")
    answer_after(trio[1], 1.5)
    found = await cluster_status.ask([node.endpoint for node in trio], 5.0)
    assert [row["error"] for row in found.rows] == [None, f"{trio[1].endpoint}: no answer within 1 s", None]


async def test_silent_nodes_are_awaited_until_the_timeout(node):
    node.always["status"] = hold
    (row,) = (await cluster_status.ask([node.endpoint], 5.0)).rows
    assert (row["unreachable"], row["error"]) == (cluster_status.SILENT, f"{node.endpoint}: no answer within 5 s")


async def test_members_that_are_discovered_may_be_as_slow_as_the_first_node(trio):
    members = [
        {"node": node.number, "address": "host:1", "endpoint": node.endpoint, "part": "voter", "behind": 0}
        for node in trio
    ]
    for node, role, delay_s in zip(trio, ("leader", "follower", "follower"), (2.5, 2.0, 3.5), strict=True):
        node.always["status"] = reports(role=role, leader=1, members=members)
        answer_after(node, delay_s)
    found = await cluster_status.ask_all([trio[1].endpoint], 5.0)
    assert {row["node"]: row["healthy"] for row in found.rows} == {1: True, 2: True, 3: False}
