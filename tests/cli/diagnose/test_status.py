"""status: one row per endpoint, a leader, and an exit code that scripts can trust."""

from __future__ import annotations

import sys
from types import SimpleNamespace
from typing import Any

import pytest

from paxoskv.client.admin.members import Member
from paxoskv.diagnosis.survey import Survey
from tests.cli.conftest import Shell
from tests.cli.statuses import play, reports
from tests.client.fake import hold
from tests.support import eventually

FIELDS = {
    "node",
    "endpoint",
    "role",
    "ballot",
    "commit_slot",
    "applied_slot",
    "checkpoint_slot",
    "compacted_slot",
    "revision",
    "digest",
    "healthy",
    "error",
}


async def test_a_healthy_cluster(shell: Shell) -> None:
    play(shell.nodes, "leader", "follower", "follower")
    outcome = await shell("status", "-o", "json")
    document = outcome.document
    assert (outcome.code, document["cluster"], document["leader"]) == (0, "c1", 1)
    assert [row["node"] for row in document["nodes"]] == [1, 2, 3]
    for node, row in zip(shell.nodes, document["nodes"], strict=True):
        assert row.keys() >= FIELDS
        assert (row["endpoint"], row["healthy"], row["error"], row["spare"]) == (node.endpoint, True, None, 7)


async def test_an_unreachable_node_is_told_with_its_error(shell: Shell) -> None:
    play(shell.nodes, "leader", "follower", "follower")
    await shell.nodes[2].stop()
    outcome = await shell("status", "-o", "json")
    assert (outcome.code, outcome.document["leader"]) == (0, 1)
    row = outcome.document["nodes"][2]
    assert row.keys() >= FIELDS
    assert (row["healthy"], row["role"], row["endpoint"]) == (False, None, shell.nodes[2].endpoint)
    assert row["error"]


async def test_a_silent_node_does_not_hold_up_the_others(shell: Shell) -> None:
    """R6: a paused node accepts connections and says nothing."""
    play(shell.nodes, "leader", "follower", "follower")
    shell.nodes[1].always["status"] = hold

    async def only_that_one_is_silent() -> list[dict[str, Any]] | None:  # a stall of the machine silences all
        rows = (await shell("status", "-o", "json", timeout_s=0.9)).document["nodes"]
        return rows if [row["healthy"] for row in rows] == [True, False, True] else None

    assert "0.9 s" in (await eventually(only_that_one_is_silent))[1]["error"]


async def test_without_a_majority_the_exit_code_is_3(shell: Shell) -> None:
    play(shell.nodes, "leader", "follower", "follower")
    await shell.nodes[1].stop()
    await shell.nodes[2].stop()
    assert (await shell("status")).code == 3


async def test_a_small_quorum_that_is_healthy_is_enough(shell: Shell) -> None:
    shell.nodes[0].always["status"] = reports(role="leader", leader=1, phase2_quorum=1)
    await shell.nodes[1].stop()
    await shell.nodes[2].stop()
    assert (await shell("status")).code == 0


async def test_without_a_leader_the_exit_code_is_3(shell: Shell) -> None:
    play(shell.nodes, "follower", "candidate", "follower", leader=0)
    outcome = await shell("status", "-o", "json")
    assert (outcome.code, outcome.document["leader"]) == (3, None)


async def test_a_node_may_call_itself_unhealthy(shell: Shell) -> None:
    play(shell.nodes, "leader", "follower", "follower")
    for node in shell.nodes[1:]:
        node.always["status"] = reports(role="follower", leader=1, healthy=False, error="disk full")
    outcome = await shell("status")
    assert outcome.code == 3
    assert b"disk full" in outcome.out


async def test_the_table_names_the_leader(shell: Shell) -> None:
    play(shell.nodes, "leader", "follower", "follower")
    outcome = await shell("status")
    lines = outcome.out.decode().splitlines()
    assert len(lines) == 5
    assert lines[1].split()[:4] == ["1", shell.nodes[0].endpoint, "leader", "4.1"]
    assert lines[-1] == "node 1 leads"


async def test_the_text_fits_a_terminal_and_is_whole_in_a_pipe_or_when_asked(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    error = "the disk is full, " * 8 + "so free some space in " + "/a-long-path" * 5
    large = {"commit_slot": 10**10, "applied_slot": 10**10, "revision": 10**10, "version": "0.2.0"}
    shell.nodes[0].always["status"] = reports(role="leader", leader=1, **large)
    shell.nodes[1].always["status"] = reports(role="follower", leader=1, healthy=False, error=error)
    await shell.nodes[2].stop()
    piped = (await shell("status")).out.decode().splitlines()
    terminal = SimpleNamespace(maxsize=sys.maxsize, stdout=SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr("paxoskv.cli.diagnose.status.sys", terminal)
    text = (await shell("status")).out.decode()
    assert max(map(len, text.splitlines())) <= 80
    assert f"node 2: {error}" in " ".join(text.split())
    assert "REVISION" in text
    assert text.splitlines()[3].endswith("unreachable")
    wide = (await shell("status", "--wide")).out.decode().splitlines()
    assert " ".join(wide[0].split()) == "NODE ENDPOINT ROLE BALLOT COMMIT APPLIED REVISION VERSION STATE"
    assert wide[2].endswith(error)
    assert piped[:3] == wide[:3]


async def test_the_same_endpoint_twice_is_one_row(shell: Shell) -> None:
    endpoint = shell.nodes[0].endpoint
    outcome = await shell("status", "--endpoints", f"{endpoint},{endpoint}", "-o", "json")
    assert len(outcome.document["nodes"]) == 1


def row(node: int, role: str, leader: int, ballot: tuple[int, int] = (1, 1), healthy: bool = True) -> dict[str, Any]:
    return {"node": node, "role": role, "leader": leader, "ballot": list(ballot), "healthy": healthy}


DEAD = {"node": None, "role": None, "ballot": None, "healthy": False}


@pytest.mark.parametrize(
    ("rows", "leader"),
    [
        ([row(1, "leader", 1), row(2, "follower", 1)], 1),
        ([row(1, "leader", 1, (1, 1)), row(2, "leader", 2, (2, 2))], 2),
        ([row(2, "follower", 1)], 1),
        ([row(2, "follower", 1), DEAD], None),
        ([row(2, "follower", 3), row(3, "follower", 3)], None),
        ([row(2, "follower", 1), row(3, "follower", 4)], None),
        ([row(1, "leader", 1, healthy=False), row(2, "follower", 1)], None),
        ([DEAD, DEAD], None),
    ],
)
def test_a_follower_is_believed_only_while_nobody_is_missing(rows: list[dict[str, Any]], leader: int | None) -> None:
    """Of two that say they lead, the higher ballot counts; a leader that may just have died is not named."""
    assert Survey(tuple(rows)).leader == leader


async def test_a_single_endpoint_shows_all_members_with_their_part(shell: Shell) -> None:
    play(shell.nodes, "leader", "follower", "follower")
    first, second, _ = shell.nodes
    seats = [(1, "voter", "h:1", first.endpoint, 0), (2, "learner", "h:2", second.endpoint, 0)]
    seats.append((4, "voter", "h:4", "", None))
    first.always["status"] = reports(role="leader", leader=1, members=[Member._make(seat)._asdict() for seat in seats])
    outcome = await shell("status", "--endpoints", first.endpoint, "-o", "json")
    shown = [(row["node"], row["part"], row["healthy"]) for row in outcome.document["nodes"]]
    assert shown == [(1, "voter", True), (2, "learner", True), (4, "voter", False)]
    assert b"PART" in (await shell("status", "--endpoints", first.endpoint)).out


async def test_a_single_node_that_tells_no_members_is_shown_alone(shell: Shell) -> None:
    play(shell.nodes, "leader", "follower", "follower")
    outcome = await shell("status", "--endpoints", shell.nodes[0].endpoint, "-o", "json")
    assert [row["node"] for row in outcome.document["nodes"]] == [1]
