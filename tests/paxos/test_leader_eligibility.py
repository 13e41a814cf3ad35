"""How node 1 of five decides whether it is able to lead, from its disk, its links and its peers' reports (P68).

A full disk stores promises but no votes. A slow disk is late with a sync, and a hung one has stopped.
"""

from typing import NamedTuple

import pytest

from paxoskv.paxos.ballot import NO_BALLOT
from paxoskv.paxos.connectivity import Connectivity
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.leader_eligibility import READY, LeaderEligibility
from paxoskv.paxos.messages import DiskState, Eligibility, Heartbeat, HeartbeatAck
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.timing import Timing

pytestmark = pytest.mark.core

NOW = 1000.0


class Node(NamedTuple):
    reported_disk: DiskState | None
    answers_heartbeats: bool = True
    offers_to_lead: bool = False


GOOD = Node(READY)
FULL = Node(DiskState(is_full=True))
SLOW = Node(DiskState(is_slow=True))
HUNG = Node(DiskState(is_slow=True, is_hung=True))
NO_REPORT = Node(reported_disk=None)
OFFERS_TO_LEAD = Node(reported_disk=None, offers_to_lead=True)
GOOD_BUT_UNREACHABLE = Node(READY, answers_heartbeats=False)


def view_of_node_1(own, peers, phase2=3, round_trip_s=0.0):
    """`peers` describes the nodes from 2 on, and the rest are unreachable. No report names a node as able to lead."""
    links = Connectivity(peers=(2, 3, 4, 5), timing=Timing(), first_round=0)
    view = LeaderEligibility(node=1, quorums=Quorums.of(range(1, 6), phase2), connectivity=links)
    number = links.begin_round(NO_BALLOT, commit_slot=0, quorum_peers=2, now=NOW - round_trip_s, out=Effects())
    for node, peer in enumerate(peers, 2):
        links.on_heartbeat(node, Heartbeat(NO_BALLOT, commit_slot=0, round=1, connected=peer.offers_to_lead), NOW)
        if peer.answers_heartbeats:
            links.on_ack(node, HeartbeatAck(ballot=NO_BALLOT, round=number, promised=NO_BALLOT), NOW)
        if peer.reported_disk is not None:
            view.on_report(node, Eligibility(disk=peer.reported_disk, able=()), NOW)
    view.update(own.reported_disk, NOW)
    return view


@pytest.mark.parametrize(
    ("peers", "phase2"),
    [
        pytest.param([GOOD, GOOD, HUNG, FULL], 3, id="three good disks with our own"),
        pytest.param([GOOD, OFFERS_TO_LEAD, FULL], 3, id="an offer to lead implies a good disk"),
        pytest.param([GOOD, FULL, FULL], 2, id="four can promise and two can vote"),
    ],
)
def test_a_node_is_able_to_lead_if_it_reaches_enough_working_disks_for_both_phases(peers, phase2):
    """Bad disks that its quorums do not need must not keep a node from taking over."""
    view = view_of_node_1(own=GOOD, peers=peers, phase2=phase2)
    assert view.is_able(NOW, is_campaigning=False)
    assert not view.is_unable(NOW)


@pytest.mark.parametrize(
    ("own", "peers", "phase2"),
    [
        pytest.param(GOOD, [GOOD, GOOD_BUT_UNREACHABLE, FULL], 3, id="only two reachable nodes can vote"),
        pytest.param(GOOD, [GOOD, HUNG], 3, id="the third disk hangs"),
        pytest.param(GOOD, [GOOD, GOOD, HUNG], 2, id="three can promise but four are needed"),
        pytest.param(FULL, [GOOD, GOOD, GOOD, GOOD], 3, id="our own disk is full"),
        pytest.param(HUNG, [GOOD, GOOD, GOOD, GOOD], 3, id="our own disk hangs"),
    ],
)
def test_a_node_is_unable_to_lead_if_its_own_disk_is_bad_or_bad_disks_leave_no_quorum(own, peers, phase2):
    """Such a node has to know that, or it would stand in the way of one that can get values chosen.

    Peers that are not listed are unreachable. A value needs `phase2` votes, and an election `6 - phase2` promises.
    """
    view = view_of_node_1(own, peers, phase2)
    assert view.is_unable(NOW)
    assert not view.is_able(NOW, is_campaigning=False)


@pytest.mark.parametrize(
    ("own", "peers"),
    [
        pytest.param(GOOD, [GOOD, NO_REPORT, FULL], id="the third disk may be good or bad"),
        pytest.param(GOOD, [GOOD, SLOW, FULL], id="the third disk is slow"),
        pytest.param(SLOW, [GOOD, GOOD, GOOD, FULL], id="our own disk is slow"),
        pytest.param(GOOD, [GOOD], id="no quorum answers but no disk is known to be bad"),
    ],
)
def test_being_able_and_being_unable_both_need_proof(own, peers):
    """An unable leader resigns for an able node, so a guess either way could cause an election that nobody can win."""
    view = view_of_node_1(own, peers, phase2=3)
    assert not view.is_able(NOW, is_campaigning=False)
    assert not view.is_unable(NOW)


def test_a_sitting_leader_needs_good_disks_only_for_a_phase_2_quorum():
    """Three good disks are too few for an election, which needs four, but enough to choose values."""
    assert not view_of_node_1(own=GOOD, peers=[GOOD, GOOD, HUNG], phase2=2).is_unable(NOW, is_leading=True)


def test_a_campaign_counts_slow_disks_but_no_hung_ones():
    """The campaign's own promises keep slow disks busy, which is no reason to give it up."""
    assert view_of_node_1(own=SLOW, peers=[SLOW, SLOW]).is_able(NOW, is_campaigning=True)
    assert not view_of_node_1(own=SLOW, peers=[SLOW, HUNG]).is_able(NOW, is_campaigning=True)


def test_a_successor_is_another_voter_that_has_not_declined_itself():
    """A leader must not resign for a node that cannot take over.

    Each report lists the nodes that its sender believes able to lead. A node's own report outweighs such hearsay.
    """
    ourselves, reporter, has_declined, has_not_reported, non_member = 1, 2, 3, 4, 6
    view = view_of_node_1(own=GOOD, peers=[NO_REPORT, NO_REPORT, NO_REPORT])
    view.on_report(has_declined, Eligibility(disk=READY, able=()), NOW)

    view.on_report(reporter, Eligibility(disk=READY, able=(ourselves, has_declined, non_member)), NOW)
    assert view.successor() is None

    view.on_report(reporter, Eligibility(disk=READY, able=(reporter, has_not_reported)), NOW)
    assert view.successor() == reporter, "both could take over, and the lower node number wins"
    assert view.able_peers() == [reporter], "we pass on only what a node has said of itself"


@pytest.mark.parametrize(
    ("round_trip_s", "nodes_still_full"),
    [pytest.param(0.0, (), id="quick link: lasts 0.4 s"), pytest.param(0.3, (2,), id="slow link: lasts 1.5 s")],
)
def test_a_disk_report_expires_later_on_a_slow_link(round_trip_s, nodes_still_full):
    """Otherwise the full disk of node 2 would seem good whenever its next report is delayed.

    A report lasts for five round trips, and for at least the election timeout of 0.4 s.
    """
    view = view_of_node_1(own=GOOD, peers=[FULL], round_trip_s=round_trip_s)
    view.update(disk=READY, due_s=NOW + 1)  # This drops the reports that have expired after one second.
    assert view.full() == nodes_still_full
