"""What becomes of a change to change the members (P17), and how nodes find each other meanwhile."""

from __future__ import annotations

import pytest

from paxoskv.kv.members import FORMER, LEARNER, MEMBERS_MAX, VOTER, Member, MembersChange
from paxoskv.net.peers.handshake import RosterSnapshot
from paxoskv.node.peers.roster import Roster
from paxoskv.node.replication.reconfiguration_planner import (
    ADD,
    MOVE,
    PROMOTE,
    QUORUM,
    REMOVE,
    ChangeRequest,
    Membership,
    PlannedChange,
    Refused,
    plan,
    tidying,
    why_not_able,
)
from paxoskv.paxos.leader_eligibility import READY

pytestmark = pytest.mark.core


def member(node: int, part: int = VOTER) -> Member:
    return Member(node, part, f"host{node}:7400", "")


THREE = Membership(0, 4, (member(1), member(2), member(3)))
WITH_LEARNER = Membership(0, 5, (*THREE.members, member(5, LEARNER)))


def parts(planned: PlannedChange) -> dict[int, int]:
    return {one.node: one.part for one in planned.members}


def test_a_new_node_is_a_learner_and_has_a_number_that_nobody_ever_had() -> None:
    planned = plan(THREE, ChangeRequest(ADD, address="host5:7400"))
    assert planned.node == 5
    assert parts(planned) == {1: VOTER, 2: VOTER, 3: VOTER, 5: LEARNER}
    assert plan(THREE, ChangeRequest(ADD, 9, "host9:7400")).node == 9


def test_a_change_that_is_already_in_effect_changes_nothing() -> None:
    assert plan(WITH_LEARNER, ChangeRequest(ADD, address="host5:7400")) == PlannedChange(0, WITH_LEARNER.members, 5)
    assert plan(THREE, ChangeRequest(PROMOTE, 1)).members == THREE.members
    assert plan(THREE, ChangeRequest(REMOVE, 4)).members == THREE.members


def test_a_repeated_membership_change_has_no_further_effect() -> None:
    """The leader may have died before it answered; then its successor is asked for what has happened."""
    known = Membership(0, 5, plan(WITH_LEARNER, ChangeRequest(PROMOTE, 5, other=2)).members)
    for change in (
        ChangeRequest(PROMOTE, 5, other=2),
        ChangeRequest(ADD, 0, "host5:7400", 2),
        ChangeRequest(PROMOTE, 1),
        ChangeRequest(REMOVE, 2),
    ):
        assert plan(known, change).members == known.members, change


def test_one_step_puts_a_learner_in_the_place_of_another_node() -> None:
    planned = plan(WITH_LEARNER, ChangeRequest(PROMOTE, 5, other=2))
    assert parts(planned) == {1: VOTER, 2: FORMER, 3: VOTER, 5: VOTER}
    assert planned.quorums.members == (1, 3, 5)


def test_the_next_removal_drops_the_former_member_from_the_list() -> None:
    known = Membership(0, 4, (*THREE.members, member(4, FORMER)))
    assert parts(plan(known, ChangeRequest(REMOVE, 3))) == {1: VOTER, 2: VOTER, 3: FORMER}


def test_addresses_and_quorums_change_in_the_same_way() -> None:
    assert plan(THREE, ChangeRequest(MOVE, 2, "new:1")).members[1] == Member(2, VOTER, "new:1", "")
    assert plan(THREE, ChangeRequest(QUORUM, 3)).quorums.phase1 == 1


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (ChangeRequest(ADD, 4, "new:1"), "numbers are never reused: use 5"),
        (ChangeRequest(ADD, 0, "host2:7400", 0)._replace(node=6), "the address of node 2"),
        (ChangeRequest(MOVE, 1, "host2:7400"), "the address of node 2"),
        (ChangeRequest(PROMOTE, 8), "node 8 is not a member of this cluster, which has node 1, node 2, node 3"),
        (ChangeRequest(PROMOTE, 1, other=8), "node 8, which is to be replaced"),
        (ChangeRequest(PROMOTE, 1, other=1), "node 1 cannot replace itself"),
        (ChangeRequest(ADD, 0, "new:1", 8), "node 8 is not a member"),
        (ChangeRequest(REMOVE, 8), "node 8 is not a member"),
        (ChangeRequest(QUORUM, 4), "a phase-2 quorum of 4 does not suit"),
        (ChangeRequest(99, 1), "upgrade all nodes"),
    ],
)
def test_an_invalid_membership_change_is_refused_with_the_reason(change: ChangeRequest, why: str) -> None:
    with pytest.raises(Refused) as refused:
        plan(THREE, change)
    assert why in str(refused.value)


def test_the_last_voter_cannot_be_removed() -> None:
    with pytest.raises(Refused, match="no voter would be left"):
        plan(Membership(0, 2, (member(1), member(2, LEARNER))), ChangeRequest(REMOVE, 1))


def test_a_change_after_which_the_cluster_would_stand_still_is_recognised() -> None:
    two_left = plan(THREE, ChangeRequest(REMOVE, 1))
    assert why_not_able(two_left, {2: READY, 3: READY}) is None
    assert "node 3 cannot be reached" in (why_not_able(two_left, {2: READY}) or "")
    assert why_not_able(plan(THREE, ChangeRequest(REMOVE, 3)), {1: READY, 2: READY}) is None, "the dead one may go"
    assert why_not_able(plan(THREE, ChangeRequest(QUORUM, 3)), {1: READY, 2: READY}), "it takes all three then"


def alive(known: Membership, *able: int) -> list[dict[int, int]]:
    """Let the leader tidy up while these nodes are alive and level; return who the members are after each step."""
    steps: list[dict[int, int]] = []
    while (change := tidying(known.members, able)) is not None:
        assert len(steps) < len(known.members), "it comes to an end"
        planned = plan(known, change)
        known = Membership(planned.phase2, known.highest, planned.members)
        steps.append({node: part for node, part in parts(planned).items() if part != FORMER})
    return steps


def test_a_member_that_lost_its_disk_gets_a_new_number_at_the_same_address() -> None:
    """It is a learner beside its former self, which keeps the vote that nobody can cast, until it is level."""
    planned = plan(THREE, ChangeRequest(ADD, 0, "host2:7400", 2))
    assert parts(planned) == {1: VOTER, 2: VOTER, 3: VOTER, 5: LEARNER}
    both = Membership(0, 5, planned.members)
    assert plan(both, ChangeRequest(ADD, 0, "host2:7400", 2)).members == both.members, "to ask twice is to ask once"
    assert alive(both, 1, 3) == []
    assert alive(both, 1, 3, 5) == [{1: VOTER, 3: VOTER, 5: VOTER}]


def test_a_disk_that_was_only_late_keeps_its_number() -> None:
    both = Membership(0, 5, plan(THREE, ChangeRequest(ADD, 0, "host2:7400", 2)).members)
    assert alive(both, 1, 2, 3) == [{1: VOTER, 2: VOTER, 3: VOTER}]


def test_disks_are_lost_again_and_several_at_once() -> None:
    known = Membership(0, 5, plan(THREE, ChangeRequest(ADD, 0, "host2:7400", 2)).members)
    known = Membership(0, 6, plan(known, ChangeRequest(ADD, 0, "host2:7400", 5)).members)
    known = Membership(0, 7, plan(known, ChangeRequest(ADD, 0, "host3:7400", 3)).members)
    assert alive(known, 1, 6, 7)[-1] == {1: VOTER, 6: VOTER, 7: VOTER}


def test_a_directory_that_is_lost_at_every_start_does_not_fill_the_cluster() -> None:
    """As in a container without a volume that ends before it is level. The vote stays where it may come back."""
    known, lost = THREE, 2
    for _ in range(2 * MEMBERS_MAX):
        planned = plan(known, ChangeRequest(ADD, 0, "host2:7400", lost))
        known, lost = Membership(0, planned.node, planned.members), planned.node
    assert {node: part for node, part in parts(planned).items() if part != FORMER} == {
        1: VOTER,
        2: VOTER,
        3: VOTER,
        lost: LEARNER,
    }
    assert alive(known, 1, 3, lost)[-1] == {1: VOTER, 3: VOTER, lost: VOTER}


def test_members_at_addresses_of_their_own_are_left_alone() -> None:
    assert alive(WITH_LEARNER, 1, 2, 3, 5) == []


def test_a_member_replaced_at_the_same_address_is_no_longer_dialled() -> None:
    roster = Roster({node: f"host{node}:7400" for node in (1, 2, 3)})
    both = plan(THREE, ChangeRequest(ADD, 0, "host2:7400", 2)).members
    roster.follow([MembersChange(1, 65, 0, 5, both)])
    found = roster.find(0, "host2:7400")
    assert found is not None
    assert (found.node, roster.addresses.keys()) == (5, {1, 2, 3, 5})
    roster.follow(
        [
            MembersChange(1, 65, 0, 5, both),
            MembersChange(70, 134, 0, 5, plan(Membership(0, 5, both), ChangeRequest(PROMOTE, 5, other=2)).members),
        ]
    )
    assert roster.addresses.keys() == {1, 3, 5}
    assert roster.was_removed(2)


def test_a_roster_follows_the_log_and_what_others_have_seen_of_it() -> None:
    heard: list[dict[int, str]] = []
    roster = Roster({1: "a:1", 2: "b:1"})
    roster.on_changed.append(lambda: heard.append(roster.addresses))
    roster.hear(RosterSnapshot(50, 3, (member(3),)))
    assert 3 in roster
    assert heard == [{3: "host3:7400"}]
    assert roster.was_removed(1)
    roster.hear(RosterSnapshot(40, 4, (member(4),)))
    assert 4 not in roster, "old news"
    roster.follow((MembersChange(60, 124, 0, 5, (member(3, FORMER), member(5))),))
    assert [one.node for one in roster.members] == [5]
    assert 3 in roster, "it has to hear that it was removed"
    assert roster.find(0, "host5:7400") == member(5)
    assert roster.find(3, "") is None
