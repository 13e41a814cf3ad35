"""How long a survey waits for slow nodes."""

from __future__ import annotations

import asyncio

import pytest

from paxoskv.diagnosis import problems, survey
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
    found = await survey.ask([node.endpoint for node in trio], 5.0)
    assert (found.leader, found.serves) == (1, True)


async def test_a_node_that_is_much_slower_than_another_is_not_awaited(trio):
    play(trio, "leader", "follower", "follower")
    answer_after(trio[1], 1.5)
    found = await survey.ask([node.endpoint for node in trio], 5.0)
    assert [row["error"] for row in found.rows] == [None, f"{trio[1].endpoint}: no answer within 1 s", None]


async def test_silent_nodes_are_awaited_until_the_timeout(node):
    node.always["status"] = hold
    (row,) = (await survey.ask([node.endpoint], 5.0)).rows
    assert (row["unreachable"], row["error"]) == (survey.SILENT, f"{node.endpoint}: no answer within 5 s")


async def test_members_that_are_discovered_may_be_as_slow_as_the_first_node(trio):
    members = [
        {"node": node.number, "address": "host:1", "endpoint": node.endpoint, "part": "voter", "behind": 0}
        for node in trio
    ]
    for node, role, delay_s in zip(trio, ("leader", "follower", "follower"), (2.5, 2.0, 3.5), strict=True):
        node.always["status"] = reports(role=role, leader=1, members=members)
        answer_after(node, delay_s)
    found = await survey.ask_all([trio[1].endpoint], 5.0)
    assert {row["node"]: row["healthy"] for row in found.rows} == {1: True, 2: True, 3: False}


def as_members(trio, clusters, behind):
    """Let node 1 list all three as its members. clusters: the one that each of them reports."""
    members = [
        {"node": node.number, "address": "host:1", "endpoint": node.endpoint, "part": "voter", "behind": lag}
        for node, lag in zip(trio, behind, strict=True)
    ]
    for node, cluster in zip(trio, clusters, strict=True):
        is_foreign = cluster != "ours"
        role = "leader" if node.number == (2 if is_foreign else 1) and (is_foreign or behind[1] == 0) else "follower"
        own = [{**one, "behind": 0} for one in members] if is_foreign else members
        node.always["status"] = reports(role=role, cluster=cluster, members=own, members_slot=9 * is_foreign)


async def test_another_cluster_at_the_addresses_of_dead_members_does_not_stand_in_for_them(trio):
    as_members(trio, ["ours", "local", "local"], [0, None, None])
    found = await survey.ask_all([trio[0].endpoint], 5.0)
    assert (found.serves, found.leader, found.document()["cluster"]) == (False, None, "ours")
    assert [(row["node"], row["healthy"]) for row in found.rows] == [(1, True), (2, False), (3, False)]
    assert found.rows[1]["error"] == f"{trio[1].endpoint}: node 2 of another cluster, 'local', answers there"
    told = problems.problems(found)
    assert problems.heading(found, told).startswith("The cluster takes no writes")
    assert not [problem for problem in told if "2 clusters" in problem.what or "lists differ" in problem.what]


async def test_a_listed_endpoint_of_another_cluster_is_reported_and_not_counted(trio):
    as_members(trio, ["ours", "local", "ours"], [0, None, 0])
    found = await survey.ask_all([trio[at].endpoint for at in (1, 0, 2)], 5.0)
    assert (found.leader, found.document()["cluster"]) == (None, "ours")
    assert "The nodes belong to 2 clusters: local, ours" in [problem.what for problem in problems.problems(found)]


async def test_a_node_is_not_taken_for_every_member_that_advertises_its_address(node):
    members = [
        {"node": number, "address": "host:1", "endpoint": node.endpoint, "part": "voter", "behind": 0}
        for number in (1, 2, 3)
    ]
    node.always["status"] = reports(role="leader", cluster="ours", members=members)
    found = await survey.ask_all([node.endpoint], 5.0)
    assert (found.serves, [row["error"] for row in found.rows[1:]]) == (
        True,
        [f"{node.endpoint}: node 1 answers there"] * 2,
    )


@pytest.mark.parametrize(("commit_slot", "asked"), [(0, "second"), (1, "first")])
async def test_a_node_that_never_had_a_leader_does_not_outvote_a_working_cluster(trio, commit_slot, asked):
    trio[0].always["status"] = reports(role="follower", cluster="first", commit_slot=commit_slot)
    trio[1].always["status"] = reports(role="leader", cluster="second", commit_slot=9)
    assert (await survey.ask_all([trio[0].endpoint, trio[1].endpoint], 5.0)).cluster == asked
