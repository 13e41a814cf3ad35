"""When a change of members has settled, so that the next one may begin and nobody needs the former members (P17)."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from paxoskv.kv.members import FORMER, LEARNER, VOTER, Member, MembersChange
from paxoskv.net import protocol
from paxoskv.node.members.member_changes import MemberChanges
from paxoskv.node.peers.messages import Settled
from paxoskv.node.replication.reconfiguration_planner import REMOVE, ChangeRequest
from paxoskv.node.runtime.exits import NodeFailure, Quarantined, Removed
from tests.node.lab import FakeMesh, configured

pytestmark = pytest.mark.core

FIRST_SLOT = 70
LAST = FIRST_SLOT - 1
"""The last slot of the former members."""


class ChangesHarness:
    """Node 1, which leads, after nodes 1 to 3 were replaced by 1, 4 and 5. What is durable where is up to the test."""

    def __init__(self, part: int = VOTER, node: int = 1, fourth: Member | None = None) -> None:
        members = (Member(1, part, "a:1", ""), fourth or Member(4, VOTER, "a:4", ""), Member(5, VOTER, "a:5", ""))
        self.change = MembersChange(6, FIRST_SLOT, 0, 5, members)
        replica = SimpleNamespace(node=node, leader=1, behind=lambda node: None)
        engine = SimpleNamespace(leads=True, replica=replica, machine=SimpleNamespace(members=(self.change,)))
        self.journal = SimpleNamespace(commit_slot=0)
        self.advanced, self.ended = 0, list[NodeFailure]()
        self.statuses: list[int] = []
        self.mesh = FakeMesh()
        self.mesh.handshake.roster.follow([self.change])
        proposals, supervisor = SimpleNamespace(advance=self._advance), SimpleNamespace(fail=self.ended.append)
        self.changes = MemberChanges(configured(), engine, self.mesh, self.journal, proposals, supervisor)

    def _advance(self) -> None:
        self.advanced += 1

    def request(self) -> int:
        """Ask for what no cluster does, to see whether it is looked at; return the status of the answer."""
        self.changes.request(ChangeRequest(REMOVE, 99), False, lambda refusal: self.statuses.append(refusal.status))
        return self.statuses[-1]


def test_there_is_no_other_change_before_the_last_one_has_settled() -> None:
    """A quorum of the new members has to know, durably, everything that the former ones chose."""
    harness = ChangesHarness()
    assert harness.request() == protocol.UNAVAILABLE
    harness.journal.commit_slot = LAST
    for peer in (2, 3):
        harness.mesh.receive(peer, Settled(LAST, wants_reply=0))
    assert harness.request() == protocol.UNAVAILABLE, "nodes 2 and 3 decide nothing"
    harness.mesh.receive(4, Settled(LAST - 1, wants_reply=0))
    assert harness.request() == protocol.UNAVAILABLE, "node 4 lacks the last slot"
    harness.mesh.receive(4, Settled(LAST, wants_reply=0))
    assert harness.request() == protocol.BAD_REQUEST, "now the request is looked at, and makes no sense"


@pytest.mark.parametrize("part", [VOTER, FORMER])
def test_a_removed_member_runs_until_the_change_has_settled(part: int) -> None:
    """The log is carried on for that, and who has not heard is asked."""
    harness = ChangesHarness(part)
    harness.changes.advance()
    assert (harness.ended, harness.advanced, len(harness.mesh.sent)) == ([], 1, 1)
    harness.journal.commit_slot = LAST
    for peer in (4, 5):
        harness.mesh.receive(peer, Settled(LAST, wants_reply=0))
    harness.changes.advance()
    assert [type(failure) for failure in harness.ended] == ([Removed] if part == FORMER else [])
    assert (harness.advanced, len(harness.mesh.sent)) == (1, 1)


@pytest.mark.parametrize(
    ("old", "new", "once_settled"), [(VOTER, LEARNER, 1), (LEARNER, LEARNER, 1), (FORMER, VOTER, None)]
)
def test_a_rejoined_node_has_a_predecessor_until_its_promotion_has_settled(old, new, once_settled):
    harness = ChangesHarness(old, node=4, fourth=Member(4, new, "a:1", ""))
    assert harness.changes.predecessor == 1
    harness.journal.commit_slot = LAST
    for peer in (1, 5):
        harness.mesh.receive(peer, Settled(LAST, wants_reply=0))
    assert harness.changes.predecessor == once_settled


@pytest.mark.parametrize("node", [1, 5])
def test_other_members_have_no_predecessor_during_that_change(node):
    assert ChangesHarness(node=node, fourth=Member(4, LEARNER, "a:1", "")).changes.predecessor is None


def test_a_member_that_was_replaced_at_its_own_address_is_quarantined():
    """With exit code 0 no service manager would start it again, and its successor's place would stay empty."""
    harness = ChangesHarness(FORMER, fourth=Member(4, VOTER, "a:1", ""))
    for peer in (4, 5):
        harness.mesh.receive(peer, Settled(LAST, wants_reply=0))
    harness.changes.advance()
    assert [type(failure) for failure in harness.ended] == [Quarantined]
