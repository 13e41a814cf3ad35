"""The command line that `paxoskv member` suggests, and its explanation of a node's refusals."""

from __future__ import annotations

import pytest
from msgpack import unpackb

from paxoskv.cli.admin.member import _how_to_start
from paxoskv.cli.common import member_change_waits
from paxoskv.client.admin.members import CopyStatus, Member, Membership
from paxoskv.kv.members import LEARNER, VOTER
from paxoskv.net import protocol
from paxoskv.node.replication.reconfiguration_planner import ADD, PROMOTE
from tests.cli.conftest import Shell
from tests.cli.statuses import reports
from tests.client.fake import raw, refuse


def test_a_new_node_is_to_ask_a_member_that_is_there() -> None:
    """The first one may be the dead one whose place it takes: it would ask in vain for ever."""
    dead, alive = Member(1, "voter", "a:1", "", None), Member(2, "voter", "a:2", "a:3", 0)
    new = Member(4, "learner", "a:4", "", None)
    assert "--join a:2 " in _how_to_start(Membership(4, 0, True, (dead, alive, new)), new)
    assert "--join a:1 " in _how_to_start(Membership(4, 0, True, (dead, new)), new)


async def test_a_node_says_why_it_has_refused_something(shell: Shell) -> None:
    case = {"reason": "Accept refused", "about": "node 1 proposes slot 5", "ago_s": 3.2, "count": 7}
    shell.nodes[1].always["status"] = reports(role="follower", leader=1, reasons=[case])
    assert (await shell("member", "explain", "2", "-o", "json")).document == {"node": 2, "reasons": [case]}
    text = (await shell("member", "explain", "2")).out.decode()
    assert text.splitlines()[1].split(maxsplit=3) == ["3", "s", "7", "Accept refused  node 1 proposes slot 5"]


async def test_a_node_that_tells_no_reasons_is_named(shell: Shell) -> None:
    shell.nodes[0].always["status"] = reports(role="leader", leader=1)
    older, unknown = await shell("member", "explain", "1"), await shell("member", "explain", "9")
    await shell.nodes[2].stop()
    dead = await shell("member", "explain", "3")
    assert (older.code, unknown.code, dead.code) == (3, 2, 3)
    assert "version" in older.err
    assert shell.nodes[2].endpoint in dead.err
    assert "no member" in unknown.err.lower()


async def test_a_dry_run_says_that_nothing_was_changed(shell: Shell) -> None:
    """What it printed was what a real change prints."""
    member = [1, VOTER, "a:1", "a:2", 0]
    for node in shell.nodes:
        node.always["change"] = raw(protocol.OK, [1, 1], 1, 1, 2, 0, 0, [member])
    told = (await shell("member", "remove", "2", "--dry-run")).out.decode()
    assert told.startswith("Nothing was changed. Without --dry-run these would be the members:\nNODE ")
    assert (await shell("member", "remove", "2", "--dry-run", "-o", "json")).document["dry_run"] is True


def with_learner(behind, *copies):
    """Answer that node 4 is a learner."""
    members = [[1, VOTER, "a:1", "a:2", 0], [4, LEARNER, "a:4", "a:5", behind]]
    return raw(protocol.OK, [1, 1], 1, 1, 4, 1, 1, members, list(copies))


async def test_add_shows_the_progress_of_the_copy_and_waits_for_its_end(shell, monkeypatch):
    """A short log does not mean that the node has the state."""
    monkeypatch.setattr(member_change_waits, "_POLL_S", 0)
    monkeypatch.setattr(member_change_waits, "_PRINT_S", 0)
    node = shell.nodes[0]
    node.always["change"] = node.always["members"] = with_learner(0)
    steps = [(1_000_000, 0), (3_000_000, 0), (4_000_000, 1), (4_000_000, 2)]
    node.plan["members"].extend(with_learner(9, [4, 4_000_000, *step]) for step in steps)
    done = await shell("member", "add", "a:4", "--endpoints", node.endpoint)
    assert done.code == 0, done.err
    lines = [line.rpartition(": ")[2] for line in done.err.splitlines()]
    assert lines == ["copied 1.0 of 4.0 MB, 25%", "copied 3.0 of 4.0 MB, 75%", "loading 4.0 MB", "loading 4.0 MB"]


async def test_add_outlasts_its_patience_while_the_copy_advances_and_names_the_learner_when_it_stalls(shell):
    node = shell.nodes[0]
    node.always["change"] = with_learner(900)
    node.plan["members"].extend(with_learner(900, [4, 4_000_000, megabytes * 10**6, 0]) for megabytes in range(3))
    node.always["members"] = with_learner(900, [4, 4_000_000, 3_000_000, 0])
    done = await shell("member", "add", "a:4", "--wait", "0.19", "--endpoints", node.endpoint, "-o", "json")
    assert done.code == 3
    assert "copied 3.0 of 4.0 MB, 75%" in done.document["error"]
    assert "`paxoskv member remove 4`" in done.document["error"]


async def test_add_gives_up_on_a_learner_whose_lag_only_goes_up_and_down(shell, monkeypatch):
    lags = iter([900, 700] * 200 + [0])

    async def known(kv):
        return Membership(4, 0, True, (Member(4, "learner", "a:4", "", next(lags)),))

    monkeypatch.setattr(member_change_waits, "_POLL_S", 0.005)
    monkeypatch.setattr(member_change_waits.members, "known", known)
    node = shell.nodes[0]
    node.always["change"] = with_learner(900)
    done = await shell("member", "add", "a:4", "--wait", "0.1", "--endpoints", node.endpoint)
    assert done.code == 3
    assert "It does not gain on the leader" in done.err


def test_only_a_lag_below_all_since_the_last_copy_is_progress():
    progress = member_change_waits._Progress()
    lags = (900, 700, 900, 800, None, 700, 699)
    assert [lag for lag in lags if progress.advances(lag, None)] == [900, 700, 699]
    assert progress.advances(5_000, CopyStatus(4, 100, 10, 0))
    assert [lag for lag in (5_000, 6_000, 4_000) if progress.advances(lag, None)] == [5_000, 4_000]


def test_a_copy_that_keeps_starting_over_is_progress_only_where_it_gets_further():
    progress = member_change_waits._Progress()

    def attempt(*received):
        return [progress.advances(900, CopyStatus(4, 100, one, 0)) for one in received]

    for _ in range(member_change_waits.COPIES_MAX):
        assert attempt(10, 20, 20) == [True, True, False]
    assert attempt(10, 20, 30) == [False, False, True]
    assert "has started to copy the state 6 times" in progress.advice(900, None)


async def test_replace_names_the_learner_that_any_other_failure_leaves(shell):
    node = shell.nodes[0]
    node.always["change"] = with_learner(900)
    node.always["members"] = refuse(protocol.BAD_REQUEST)
    done = await shell("member", "replace", "2", "a:4", "--endpoints", node.endpoint)
    assert done.code == 2
    assert "node 4 was added as a learner" in done.err


async def test_replace_names_the_old_node_when_it_adds_the_new_one_and_when_it_promotes_it(shell):
    node = shell.nodes[0]
    node.always["change"] = node.always["members"] = with_learner(0)
    done = await shell("member", "replace", "2", "a:4", "--endpoints", node.endpoint)
    assert done.code == 0
    assert [unpackb(payload)[2:6] for payload in node.received("change")] == [[ADD, 0, "a:4", 2], [PROMOTE, 4, "", 2]]


async def test_add_waits_until_the_other_voters_report_that_they_reach_the_new_one(shell, monkeypatch):
    monkeypatch.setattr(member_change_waits, "_LINKS_S", 30)
    monkeypatch.setattr(member_change_waits, "_POLL_S", 0)
    node = shell.nodes[0]
    node.always["change"] = node.always["members"] = with_learner(0)
    node.plan["status"].extend([reports(gaps=[[2, 4], [3, 4]]), reports(gaps=[[3, 4]])])
    node.always["status"] = reports(gaps=[[2, 3]])
    assert (await shell("member", "add", "a:4", "--endpoints", node.endpoint)).code == 0
    assert len(node.received("status")) == 3


@pytest.mark.parametrize("status", [reports(gaps=[[3, 4]]), refuse(protocol.BAD_REQUEST)], ids=["dead voter", "error"])
async def test_add_succeeds_although_the_links_of_the_new_voter_are_never_reported(shell, monkeypatch, status):
    monkeypatch.setattr(member_change_waits, "_LINKS_S", 0.1)
    node = shell.nodes[0]
    node.always["change"] = node.always["members"] = with_learner(0)
    node.always["status"] = status
    assert (await shell("member", "add", "a:4", "--endpoints", node.endpoint)).code == 0
