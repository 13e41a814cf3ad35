"""doctor: one line when all is well, else what is wrong and what to do, with an exit code for scripts."""

from __future__ import annotations

import pytest

from tests.cli.conftest import Shell
from tests.cli.statuses import play, reports


async def test_all_is_well_in_one_line(shell: Shell) -> None:
    play(shell.nodes, "leader", "follower", "follower")
    outcome = await shell("doctor")
    assert (outcome.code, outcome.out) == (0, b"All is well: node 1 leads, 3 of 3 nodes answer\n")


async def test_a_possible_rollback_is_a_note_and_no_problem(shell: Shell) -> None:
    for node, role in zip(shell.nodes, ("leader", "follower", "follower"), strict=True):
        node.always["status"] = reports(role=role, leader=1, can_downgrade=True, was_upgraded=True)
    outcome = await shell("doctor", "-o", "json")
    assert (outcome.code, outcome.document["problems"], outcome.document["can_downgrade"]) == (0, [], True)
    assert "paxoskv upgrade finish" in outcome.document["notes"][0]


async def test_a_node_of_the_previous_release_is_named(shell: Shell) -> None:
    play(shell.nodes, "leader", "follower", "follower")
    for can_downgrade, code, words in ((True, 0, "Not upgraded yet: nodes 2, 3"), (False, 1, "Upgrade nodes 2, 3.")):
        shell.nodes[0].always["status"] = reports(role="leader", leader=1, cluster="c1", can_downgrade=can_downgrade)
        outcome = await shell("doctor")
        assert (outcome.code, words in outcome.out.decode()) == (code, True)


@pytest.mark.parametrize(("older", "newer"), [("0.4.0", "0.5.0"), ("0.9.0", "0.10.0")])
async def test_a_node_with_an_earlier_previous_release_is_not_upgraded_yet(shell: Shell, older, newer) -> None:
    fields = {"leader": 1, "was_upgraded": True, "missing_features": []}
    for node in shell.nodes:
        node.always["status"] = reports(role="follower", previous_release=older, can_downgrade=False, **fields)
    shell.nodes[0].always["status"] = reports(role="leader", previous_release=newer, can_downgrade=True, **fields)
    outcome = await shell("doctor", "-o", "json")
    assert (outcome.code, outcome.document["can_downgrade"]) == (0, True)
    assert "Not upgraded yet: nodes 2, 3" in outcome.document["notes"][0]


async def test_copies_of_one_directory_are_found_by_their_endpoints(shell: Shell) -> None:
    for number, node in enumerate(shell.nodes):
        node.always["status"] = reports(node=1, role="leader", leader=1, cluster="c1", run_id=f"run {number}")
    outcome = await shell("doctor")
    assert outcome.code == 1
    assert f"copies of one directory: {shell.nodes[0].endpoint} and {shell.nodes[2].endpoint}" in outcome.out.decode()


async def test_a_node_that_is_gone_is_named_with_what_to_do(shell: Shell) -> None:
    play(shell.nodes, "leader", "follower", "follower")
    await shell.nodes[2].stop()
    outcome = await shell("doctor")
    heading, what, remedy = outcome.out.decode().splitlines()
    assert (outcome.code, heading) == (
        1,
        "It works, with one thing to look at: node 1 leads, 2 of 3 nodes answer",
    )
    assert what == f"warning: The node at {shell.nodes[2].endpoint} does not answer"
    assert "Start it" in remedy
    assert "connection refused" in remedy


async def test_without_a_quorum_the_exit_code_is_3(shell: Shell) -> None:
    play(shell.nodes, "leader", "follower", "follower")
    await shell.nodes[1].stop()
    await shell.nodes[2].stop()
    outcome = await shell("doctor", "-o", "json")
    assert (outcome.code, outcome.document["verdict"]) == (3, "The cluster takes no writes")
    assert [one["severity"] for one in outcome.document["problems"]] == ["error"] * 3
    assert len(outcome.document["nodes"]) == 3
