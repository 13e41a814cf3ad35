"""Followers learn of a commit before the next regular heartbeat, and only from the leader that proposed it (P14)."""

from types import SimpleNamespace

import pytest

from paxoskv.net import protocol
from paxoskv.node.keys.write_forwarding import QUIET_S, CommitNotices
from paxoskv.node.peers.messages import Forwarded
from tests.node.lab import Lab

pytestmark = pytest.mark.core


def chosen(lab, leader):
    """Have a slot chosen; only the leader knows that it is. Return the slot."""
    engine = lab.seats[leader].engine
    engine.propose(b"")
    lab.settle()
    return engine.machine.applied_slot


def test_a_follower_is_behind_from_the_news_of_a_slot_until_it_has_the_value():
    """P85."""
    lab = Lab(3)
    lab.elect(2)
    notices = CommitNotices(lab.engine, SimpleNamespace(is_idle=True), lab)
    slot = chosen(lab, 2)
    notices.on_forwarded(2, Forwarded(1, (protocol.OK, lab.engine.ballot, (0, 0, slot))))
    assert not notices.is_behind
    lab.seats[2].engine.propose(b"")
    notices.on_forwarded(2, Forwarded(2, (protocol.OK, lab.engine.ballot, (0, 0, slot + 1))))
    assert notices.is_behind
    lab.settle()
    lab.seats[2].engine.announce_commit()
    lab.settle()
    assert not notices.is_behind


def test_a_leader_announces_the_last_commit_once_no_write_follows():
    lab = Lab(3)
    lab.elect(1)
    notices = CommitNotices(lab.engine, SimpleNamespace(is_idle=True), lab)
    for _ in range(2):
        slot = chosen(lab, 1)
        notices.on_applied()
    for expected in slot - 1, slot:
        lab.let_pass(QUIET_S)
        lab.settle()
        assert lab.seats[2].engine.machine.applied_slot == expected


@pytest.mark.parametrize(("peer", "later_round", "is_believed"), [(2, 0, True), (3, 0, False), (2, 1, False)])
def test_the_answer_to_a_forwarded_write_commits_only_votes_of_its_ballot(peer, later_round, is_believed):
    lab = Lab(3)
    lab.elect(2)
    notices, slot = CommitNotices(lab.engine, SimpleNamespace(is_idle=True), lab), chosen(lab, 2)
    for malformed in (protocol.OK,), (protocol.OK, lab.engine.ballot, (0, 0, "x")), (protocol.UNAVAILABLE, "", 0):
        notices.on_forwarded(peer, Forwarded(1, malformed))
    notices.on_forwarded(peer, Forwarded(1, (protocol.OK, (lab.engine.ballot.round + later_round, 2), (0, 0, slot))))
    assert (lab.engine.machine.applied_slot == slot) == is_believed
