"""What node 1 of five concludes from its disk, its links and the reports of the others (P68)."""

import pytest

from paxoskv.paxos.ability import READY, Abilities
from paxoskv.paxos.ballot import NO_BALLOT
from paxoskv.paxos.connectivity import Connectivity
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import Ability, DiskState, Heartbeat, HeartbeatAck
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


def view(nodes, phase2=None, trip_s=0.0):
    """nodes: the disks from node 1 on. A "silent" or "rival" node sends no report, and a "cut" one no answer."""
    own, *others = nodes.split()
    links = Connectivity((2, 3, 4, 5), Timing(), 0)
    abilities = Abilities(1, Quorums.of(range(1, 6), phase2), links)
    number = links.begin_round(NO_BALLOT, 0, 2, NOW - trip_s, Effects())
    for peer, word in enumerate(others, 2):
        links.on_heartbeat(peer, Heartbeat(NO_BALLOT, 0, 1, connected=word == "rival"), NOW)
        if word != "cut":
            links.on_ack(peer, HeartbeatAck(NO_BALLOT, number, NO_BALLOT), NOW)
        if word not in ("silent", "rival"):
            abilities.on_report(peer, Ability(DISKS.get(word, READY), able=()), NOW)
    abilities.update(DISKS[own], NOW)
    return abilities


@pytest.mark.parametrize(
    ("nodes", "phase2", "verdict"),
    [
        ("good good good hung full", None, "able"),
        ("good good rival full", None, "able"),
        ("good good full full", 2, "able"),
        ("good good silent full", None, "unknown"),
        ("good good slow full", None, "unknown"),
        ("slow good good good full", None, "unknown"),
        ("good good", None, "unknown"),
        ("good good cut full", None, "unable"),
        ("good good hung", None, "unable"),
        ("good good good hung", 2, "unable"),
        ("full good good good good", None, "unable"),
        ("hung good good good good", None, "unable"),
    ],
)
def test_being_able_and_being_unable_both_need_proof(nodes, phase2, verdict):
    abilities = view(nodes, phase2)
    assert abilities.is_able(NOW, is_campaigning=False) == (verdict == "able")
    assert abilities.is_unable(NOW) == (verdict == "unable")


def test_a_leader_needs_no_more_promises():
    assert not view("good good good hung", phase2=2).is_unable(NOW, is_leading=True)


def test_a_campaign_counts_slow_disks_but_no_hung_ones():
    assert view("slow slow slow").is_able(NOW, is_campaigning=True)
    assert not view("slow slow hung").is_able(NOW, is_campaigning=True)


def test_a_successor_is_another_voter_that_has_not_declined_itself():
    abilities = view("good silent good silent")
    abilities.on_report(2, Ability(READY, able=(1, 3, 6)), NOW)
    assert abilities.successor() is None
    abilities.on_report(2, Ability(READY, able=(2, 4)), NOW)
    assert (abilities.successor(), abilities.able_peers()) == (2, [2])


@pytest.mark.parametrize(("trip_s", "full"), [(0.0, ()), (0.3, (2,))])
def test_a_report_lasts_as_long_as_the_patience_with_its_link(trip_s, full):
    abilities = view("good full", trip_s=trip_s)
    abilities.update(READY, NOW + 1)
    assert abilities.full() == full
