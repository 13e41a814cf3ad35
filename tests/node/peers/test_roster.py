"""The member list that a node believes: that of its own log, or a newer one from a peer."""

from __future__ import annotations

import pytest

from paxoskv.kv.members import VOTER, Member, MembersChange
from paxoskv.node.peers.roster import Roster, RosterSnapshot

pytestmark = pytest.mark.core


def members(*nodes):
    return tuple(Member(node, VOTER, f"host:{node}", "") for node in nodes)


def test_the_highest_number_stays_used_after_its_member_was_removed():
    """P62."""
    roster = Roster({1: "host:1", 2: "host:2", 3: "host:3"})
    roster.follow([MembersChange(5, 9, 0, 3, members(1, 2))])
    assert roster.logged == RosterSnapshot(5, 3, members(1, 2))
    assert [node for node in range(5) if roster.was_removed(node)] == [3]


def test_the_list_of_a_peer_counts_only_while_it_is_the_newest():
    roster = Roster({1: "host:1"})
    for slot, nodes in ((7, (1, 2)), (6, (1,))):
        roster.hear(RosterSnapshot(slot, max(nodes), members(*nodes)))
        assert (roster.members, roster.logged) == (members(1, 2), roster.founders)
    roster.follow([MembersChange(8, 12, 0, 3, members(1, 2, 3))])
    assert roster.members == members(1, 2, 3)
