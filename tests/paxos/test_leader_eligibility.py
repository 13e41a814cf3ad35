"""How node 1 of five decides whether it is able to lead, from its disk, its links and its peers' reports (P68).

`view_of_node_1` takes one word for each node from 1 on, and the other nodes are unreachable. A word is the state of
that node's disk. A "silent" node answers heartbeats but sends no report. So does a "rival", but its heartbeats imply a
good disk. A "cut" node reports a good disk but answers no heartbeat. No peer calls itself able at first.

A "full" disk stores promises but no votes, a "slow" one is late with a sync, and a "hung" one has stopped. Quorums are
three nodes by default. With `phase2=2`, two votes choose a value, and an election needs four promises.
"""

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
DISKS = {
    "good": READY,
    "full": DiskState(is_full=True),
    "slow": DiskState(is_slow=True),
    "hung": DiskState(is_slow=True, is_hung=True),
}


def view_of_node_1(nodes, phase2=None, trip_s=0.0):
    """Return what node 1 knows. `nodes` has one word for each node from 1 on, and the rest are unreachable.

    A word is the state of that node's disk, or one of these:
    "silent": it answers heartbeats, but sends no report.
    "rival": the same, but its own heartbeats offer to lead, which implies a good disk.
    "cut": it reports a good disk, but answers no heartbeat.
    """
    own, *others = nodes.split()
    links = Connectivity(peers=(2, 3, 4, 5), timing=Timing(), first_round=0)
    abilities = LeaderEligibility(node=1, quorums=Quorums.of(range(1, 6), phase2), connectivity=links)
    number = links.begin_round(NO_BALLOT, commit_slot=0, quorum_peers=2, now=NOW - trip_s, out=Effects())
    for peer, word in enumerate(others, 2):
        links.on_heartbeat(peer, Heartbeat(ballot=NO_BALLOT, commit_slot=0, round=1, connected=word == "rival"), NOW)
        if word != "cut":
            links.on_ack(peer, HeartbeatAck(ballot=NO_BALLOT, round=number, promised=NO_BALLOT), NOW)
        if word not in ("silent", "rival"):
            abilities.on_report(peer, Eligibility(disk=DISKS.get(word, READY), able=()), NOW)
    abilities.update(DISKS[own], NOW)
    return abilities


@pytest.mark.parametrize(
    ("nodes", "phase2", "verdict"),
    [
        ("good good good hung full", None, "able"),
        ("good good rival full", None, "able"),  # The rival has the third good disk.
        ("good good full full", 2, "able"),  # Four nodes can promise, and two can vote.
        ("good good silent full", None, "unknown"),  # The disk of node 3 may be good or bad.
        ("good good slow full", None, "unknown"),
        ("slow good good good full", None, "unknown"),
        ("good good", None, "unknown"),  # No quorum answers, but no disk is known to be bad.
        ("good good cut full", None, "unable"),  # Only two reachable nodes can vote.
        ("good good hung", None, "unable"),
        ("good good good hung", 2, "unable"),  # Only three nodes can promise.
        ("full good good good good", None, "unable"),
        ("hung good good good good", None, "unable"),
    ],
)
def test_being_able_and_being_unable_both_need_proof(nodes, phase2, verdict):
    """Node 1 is able if its own disk and those of a quorum are known to work, and unable if bad disks rule that out.

    A slow disk or a missing report proves neither.
    """
    abilities = view_of_node_1(nodes, phase2)
    assert abilities.is_able(NOW, is_campaigning=False) == (verdict == "able")
    assert abilities.is_unable(NOW) == (verdict == "unable")


def test_a_sitting_leader_needs_good_disks_only_for_a_phase_2_quorum():
    """Three good disks are too few for an election, which needs four, but enough to choose values."""
    assert not view_of_node_1("good good good hung", phase2=2).is_unable(NOW, is_leading=True)


def test_a_campaign_counts_slow_disks_but_no_hung_ones():
    """The campaign's own promises keep slow disks busy, which is no reason to give it up."""
    assert view_of_node_1("slow slow slow").is_able(NOW, is_campaigning=True)
    assert not view_of_node_1("slow slow hung").is_able(NOW, is_campaigning=True)


def test_a_successor_is_another_voter_that_has_not_declined_itself():
    """A report lists the nodes that its sender knows to be able. `successor` picks one to take over from node 1."""
    abilities = view_of_node_1("good silent good silent")

    # Node 2 names no usable node. Node 1 cannot succeed itself, and node 6 is no member. Node 3 has declined: it has
    # sent a report of its own, in which it does not call itself able.
    abilities.on_report(2, Eligibility(disk=READY, able=(1, 3, 6)), NOW)
    assert abilities.successor() is None

    # Now node 2 names itself and node 4, and the lower number wins. `able_peers` lists only the peers that have made
    # the claim themselves.
    abilities.on_report(2, Eligibility(disk=READY, able=(2, 4)), NOW)
    assert (abilities.successor(), abilities.able_peers()) == (2, [2])


@pytest.mark.parametrize(("trip_s", "full"), [(0.0, ()), (0.3, (2,))])
def test_a_disk_report_expires_later_on_a_slow_link(trip_s, full):
    """A report lasts for five round trips of its link (`trip_s`), and for at least 0.4 s.

    Node 2 has reported a full disk. One second later, `update` drops the expired reports, and `full()` lists the nodes
    that still count as full. READY is the good disk of node 1.
    """
    abilities = view_of_node_1("good full", trip_s=trip_s)
    abilities.update(READY, NOW + 1)
    assert abilities.full() == full
