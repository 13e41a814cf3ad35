"""Which peers node 1 can reach, judged by the answers to its numbered rounds of heartbeats.

`quorum_peers` is the number of peers that make a quorum together with node 1.

The peers are nodes 2 and 3 by default. `begin_round` sends heartbeats, and returns the number that an `ack` echoes.
`hears` says whether one peer has answered lately, and `reaches` whether a quorum has. Lately means within the election
timeout of 0.4 s, but `hears` has more "patience" with a slow link. `on_down` reports that a peer has died.
`answer_new_round` begins a round at T0, which one peer answers at once.

A leader also sends rounds to confirm reads. Those go only to the fastest quorum, or to all peers if none is known.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import NO_BALLOT, Ballot
from paxoskv.paxos.connectivity import Connectivity
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import Envelope, Heartbeat, HeartbeatAck
from paxoskv.paxos.timing import Timing

pytestmark = pytest.mark.core

TIMING = Timing()
OUR_BALLOT = Ballot(round=3, node=1)
T0 = 50.0
FIRST_ROUND = 1000


def new_connectivity() -> Connectivity:
    return Connectivity(peers=(2, 3), timing=TIMING, first_round=FIRST_ROUND)


def ack(number: int) -> HeartbeatAck:
    return HeartbeatAck(ballot=NO_BALLOT, round=number, promised=NO_BALLOT)


def answer_new_round(links: Connectivity, peer: int, quorum_peers: int = 1) -> None:
    number = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=quorum_peers, now=T0, out=Effects())
    links.on_ack(sender=peer, msg=ack(number), now=T0)


def test_a_round_is_a_heartbeat_to_every_peer_under_a_new_number() -> None:
    """P23: no number is used twice. `connected` is False, because no quorum has answered yet."""
    links, out = new_connectivity(), Effects()
    assert links.begin_round(OUR_BALLOT, commit_slot=7, quorum_peers=1, now=T0, out=out) == FIRST_ROUND + 1
    beat = Heartbeat(ballot=OUR_BALLOT, commit_slot=7, round=FIRST_ROUND + 1, connected=False)
    assert out == Effects(send_now=[Envelope(to=2, message=beat), Envelope(to=3, message=beat)])
    assert links.begin_round(OUR_BALLOT, commit_slot=7, quorum_peers=1, now=T0, out=Effects()) == FIRST_ROUND + 2


def test_a_heartbeat_is_due_after_its_interval_or_at_once_after_hurry() -> None:
    """A node calls `hurry` when it has news for its peers, for example that it has stepped down."""
    links = new_connectivity()
    assert links.is_due(T0)
    links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0, out=Effects())
    assert not links.is_due(T0 + TIMING.heartbeat_s - 0.001)
    assert links.is_due(T0 + TIMING.heartbeat_s)
    links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0, out=Effects())
    links.hurry()
    assert links.is_due(T0)


def test_a_round_trip_counts_from_the_time_it_began() -> None:
    """A peer counts as reachable for one election timeout after the heartbeat that it answered was sent."""
    links = new_connectivity()
    number = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0, out=Effects())
    links.on_ack(sender=2, msg=ack(number), now=T0)
    assert links.hears(2, T0 + TIMING.election_timeout_s)
    assert not links.hears(2, T0 + TIMING.election_timeout_s + 0.001)
    assert not links.hears(3, T0)


def test_reaching_a_quorum_takes_that_many_distinct_peers() -> None:
    links = new_connectivity()
    number = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0, out=Effects())

    # Two answers of node 2 count as one peer.
    links.on_ack(sender=2, msg=ack(number), now=T0)
    links.on_ack(sender=2, msg=ack(number), now=T0)
    assert links.reaches(quorum_peers=1, now=T0)
    assert not links.reaches(quorum_peers=2, now=T0)

    # Node 3 is the second.
    links.on_ack(sender=3, msg=ack(number), now=T0)
    assert links.reaches(quorum_peers=2, now=T0)
    assert links.reaches(quorum_peers=0, now=T0 + 99), "a node that is a quorum by itself needs no answers"


def test_the_connected_flag_says_whether_a_quorum_is_reached() -> None:
    links = new_connectivity()

    # Node 2 answers the first round, which makes a quorum.
    answer_new_round(links, peer=2)

    # The next heartbeat says so.
    out = Effects()
    links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0, out=out)
    [first, _] = out.send_now
    assert first.message == Heartbeat(ballot=OUR_BALLOT, commit_slot=0, round=FIRST_ROUND + 2, connected=True)


def test_an_ack_with_an_unknown_round_number_is_ignored() -> None:
    """P31: each process starts at a random round number, so answers from before a restart match no round.

    The only round so far has the number FIRST_ROUND + 1.
    """
    links = new_connectivity()
    links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0, out=Effects())
    for number in (0, 1, FIRST_ROUND, FIRST_ROUND + 2, 1 << 62):
        links.on_ack(sender=2, msg=ack(number), now=T0)
    assert not links.hears(2, T0)


def test_a_late_ack_never_takes_back_a_newer_one() -> None:
    links = new_connectivity()
    old = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0, out=Effects())
    new = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0 + 0.3, out=Effects())

    # The answers come in reverse order. Each is dated like its round, so that the link gets no extra patience.
    links.on_ack(sender=2, msg=ack(new), now=T0 + 0.3)
    links.on_ack(sender=2, msg=ack(old), now=T0)
    assert links.hears(2, T0 + 0.6), "the timeout of 0.4 s counts from the newer round"


def test_a_distant_peer_is_heard_however_many_rounds_begin_meanwhile() -> None:
    """Reads begin thousands of rounds a second, so rounds must be forgotten by age and not by count."""
    links = new_connectivity()
    first = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0, out=Effects())

    # Another 3,000 rounds begin within 0.3 s.
    for number in range(3_000):
        links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0 + number / 10_000, out=Effects())

    # The answer to the first round still counts. It is dated T0, so that the link gets no extra patience.
    links.on_ack(sender=2, msg=ack(first), now=T0)
    assert links.hears(2, T0 + 0.3)


def test_rounds_are_forgotten_after_the_longest_patience() -> None:
    """An older answer proves nothing even on the slowest link. `began_s` returns when a remembered round began."""
    links = new_connectivity()
    first = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0, out=Effects())
    later = links.begin_round(
        OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0 + TIMING.patience_s_max + 0.001, out=Effects()
    )
    assert links.began_s(first) is None
    assert links.began_s(later) is not None


def test_the_quorum_time_is_that_of_the_oldest_ack_needed() -> None:
    """`reached_s` returns the time of the last contact with a whole quorum."""
    links = Connectivity(peers=(2, 3, 4, 5), timing=TIMING, first_round=FIRST_ROUND)
    assert links.reached_s(quorum_peers=2, now=T0) is None

    # Three peers answer rounds that began 0.1 s apart. Two are needed, so the second newest counts.
    for peer, later_s in ((2, 0.0), (3, 0.1), (4, 0.2)):
        number = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=2, now=T0 + later_s, out=Effects())
        links.on_ack(peer, ack(number), now=T0 + later_s + 0.01)
    assert links.reached_s(quorum_peers=2, now=T0 + 9) == T0 + 0.1
    assert links.reached_s(quorum_peers=0, now=T0 + 9) == T0 + 9, "a quorum of one is always there"


def test_the_quorum_time_is_unknown_once_too_many_peers_are_down() -> None:
    """`reached_s` returns the time of the last contact with a whole quorum."""
    links = new_connectivity()
    answer_new_round(links, peer=2)
    assert links.reached_s(quorum_peers=1, now=T0) == T0
    links.on_down(2)
    assert links.reached_s(quorum_peers=1, now=T0) is None


def test_a_peer_whose_process_is_gone_is_not_heard_any_more() -> None:
    links = new_connectivity()
    answer_new_round(links, peer=2)
    links.on_down(2)
    links.on_down(3)  # The death of a peer that has never answered is harmless.
    assert not links.hears(2, T0)


def peers_asked_for_a_read(links: Connectivity, quorum_peers: int = 1) -> list[int]:
    """Begin a round of heartbeats for reads, and return its receivers."""
    out = Effects()
    links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=quorum_peers, now=T0, out=out, for_reads=True)
    return [envelope.to for envelope in out.send_now]


def test_a_read_round_asks_only_the_fastest_peers_that_make_a_quorum() -> None:
    links = Connectivity(peers=(2, 3, 4, 5), timing=TIMING, first_round=FIRST_ROUND)
    assert peers_asked_for_a_read(links, quorum_peers=2) == [2, 3, 4, 5], "nobody has answered yet"

    # The peers answer a regular round in the order 4, 3, 5.
    number = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=2, now=T0 + 1, out=Effects())
    links.on_ack(sender=4, msg=ack(number), now=T0)
    assert peers_asked_for_a_read(links, quorum_peers=1) == [4]
    links.on_ack(sender=3, msg=ack(number), now=T0)
    links.on_ack(sender=5, msg=ack(number), now=T0)
    assert peers_asked_for_a_read(links, quorum_peers=2) == [4, 3]
    assert links.is_due(T0 + 1 + TIMING.heartbeat_s), "regular heartbeats stay on schedule"


def test_while_too_few_have_answered_all_are_asked_for_reads() -> None:
    """A quorum needs two peers here, and only node 4 is known to be fast."""
    links = Connectivity(peers=(2, 3, 4, 5), timing=TIMING, first_round=FIRST_ROUND)
    answer_new_round(links, peer=4, quorum_peers=2)
    assert peers_asked_for_a_read(links, quorum_peers=2) == [2, 3, 4, 5]


def test_the_fastest_peer_is_forgotten_for_reads_when_the_members_change() -> None:
    """P17: the fastest peer may have lost its vote, as node 2 does here.

    `peers` get heartbeats, and `members` vote. With no fastest peer known, the next read asks all peers.
    """
    links = new_connectivity()
    answer_new_round(links, peer=2)
    links.on_members(peers=(2, 3, 4), members=(1, 3, 4))
    assert peers_asked_for_a_read(links) == [2, 3, 4]


def test_one_of_two_required_acks_is_not_a_quorum() -> None:
    """P20: among five nodes, a quorum needs the answers of two peers."""
    links = Connectivity(peers=(2, 3, 4, 5), timing=TIMING, first_round=FIRST_ROUND)
    number = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=2, now=T0, out=Effects())
    links.on_ack(sender=4, msg=ack(number), now=T0)
    assert not links.reaches(quorum_peers=2, now=T0)
    assert links.reached_s(quorum_peers=2, now=T0) is None
    links.on_ack(sender=5, msg=ack(number), now=T0)
    assert links.reaches(quorum_peers=2, now=T0)


def test_reads_are_not_confirmed_with_dead_peers_or_non_members() -> None:
    """`peers` get heartbeats, but only `members` vote. `is_due` says whether the next regular round should begin."""
    links = new_connectivity()
    links.on_members(peers=(2, 3, 4), members=(1, 2, 3))

    # Node 4 answers first, but has no vote, so reads ask node 2.
    number = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0, out=Effects())
    for peer in (4, 2, 3):
        links.on_ack(peer, ack(number), T0)
    assert peers_asked_for_a_read(links) == [2]

    # Node 2 dies, and node 3 takes its place.
    links.on_down(2)
    assert peers_asked_for_a_read(links) == [3]
    assert links.is_due(T0), "a new round starts at once, for the reads that waited for node 2"


def test_an_ack_from_a_non_member_proves_a_link_but_not_a_quorum() -> None:
    """P17: learners and former members answer heartbeats too."""
    links = new_connectivity()
    links.on_members(peers=(2, 3, 4), members=(1, 2, 5))

    # Nodes 3 and 4 answer, but have no vote.
    for peer in (3, 4):
        answer_new_round(links, peer)
    assert links.hears(4, T0)
    assert not links.reaches(quorum_peers=1, now=T0)
    assert links.reached_s(quorum_peers=1, now=T0) is None

    # Node 2 is a member.
    answer_new_round(links, peer=2)
    assert links.reaches(quorum_peers=1, now=T0)
    assert links.reached_s(quorum_peers=1, now=T0) == T0


def test_a_slow_link_keeps_timeouts_long_until_a_fast_quorum_answers() -> None:
    """P67: `has_quick_links` says whether the normal election timeout applies.

    `round_trip_s` is the round trip to the nearest quorum, or 0 while no peer is heard.
    """
    links = new_connectivity()

    # Node 3 answers after a whole second, which makes the timeout long.
    number = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0, out=Effects())
    links.on_ack(sender=3, msg=ack(number), now=T0 + 1)

    # All peers are silent until even the slowest link counts as broken. The timeout stays long.
    later_s = T0 + TIMING.patience_s_max
    number = links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=later_s, out=Effects())
    assert (links.heard_members(later_s), links.has_quick_links, links.round_trip_s) == ([], False, 0.0)

    # Node 2 answers at once, and makes a quorum with node 1. The next round has the normal timeout again.
    links.on_ack(sender=2, msg=ack(number), now=later_s)
    links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=later_s, out=Effects())
    assert (links.heard_members(later_s), links.has_quick_links) == ([2], True)


def test_only_a_follower_sends_fewer_heartbeats_on_slow_links() -> None:
    """TCP gets few packets through a lossy link, so a follower changes to the longer `idle_follower_s`."""
    # A leader's heartbeats carry its ballot, and those of a follower carry NO_BALLOT.
    for ballot in (OUR_BALLOT, NO_BALLOT):
        links = new_connectivity()

        # A round trip of 0.25 s makes the link slow. After the next round, only the leader keeps the normal interval.
        number = links.begin_round(ballot, commit_slot=0, quorum_peers=1, now=T0, out=Effects())
        links.on_ack(sender=2, msg=ack(number), now=T0 + 0.25)
        links.begin_round(ballot, commit_slot=0, quorum_peers=1, now=T0 + 0.25, out=Effects())
        assert links.is_due(T0 + 0.25 + TIMING.heartbeat_s) == (ballot == OUR_BALLOT)
        assert links.is_due(T0 + 0.25 + TIMING.idle_follower_s)


def test_a_follower_with_quick_links_is_a_rival_for_two_timeouts() -> None:
    """P67: a rival is a follower that could take over. A leader must not resign for one that has long been silent.

    A follower offers that with a heartbeat that has no ballot and says `connected`.
    """
    links = new_connectivity()
    links.on_heartbeat(2, Heartbeat(ballot=NO_BALLOT, commit_slot=0, round=1, connected=True), T0)
    assert links.rival(now=T0 + 1.9 * TIMING.election_timeout_s) == 2
    assert links.rival(now=T0 + 2.1 * TIMING.election_timeout_s) is None
