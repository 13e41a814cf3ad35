"""Which peers node 1 can reach, judged by their answers to its numbered rounds of heartbeats.

It `hears` a peer that has answered a recent round, and `reaches` a quorum if enough voters have. `quorum_peers` is the
number of peers that make a quorum together with node 1.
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


def links_to(peers: tuple[int, ...]) -> Connectivity:
    return Connectivity(peers=peers, timing=TIMING, first_round=FIRST_ROUND)


def send_heartbeats(links: Connectivity, now: float, quorum_peers: int = 1, ballot: Ballot = OUR_BALLOT) -> int:
    """Begin a round, and return its number."""
    return links.begin_round(ballot, commit_slot=0, quorum_peers=quorum_peers, now=now, out=Effects())


def ack(round_number: int) -> HeartbeatAck:
    return HeartbeatAck(ballot=NO_BALLOT, round=round_number, promised=NO_BALLOT)


def exchange_heartbeat(links: Connectivity, peer: int, now: float, quorum_peers: int = 1) -> None:
    """Begin a round that only `peer` answers, without any delay."""
    round_number = send_heartbeats(links, now, quorum_peers)
    links.on_ack(sender=peer, msg=ack(round_number), now=now)


def test_a_round_is_a_heartbeat_to_every_peer_under_a_new_number() -> None:
    """P23: no number is used twice. `connected` is False, because no quorum has answered yet."""
    links, out = links_to(peers=(2, 3)), Effects()
    assert links.begin_round(OUR_BALLOT, commit_slot=7, quorum_peers=1, now=T0, out=out) == FIRST_ROUND + 1
    beat = Heartbeat(ballot=OUR_BALLOT, commit_slot=7, round=FIRST_ROUND + 1, connected=False)
    assert out == Effects(send_now=[Envelope(to=2, message=beat), Envelope(to=3, message=beat)])
    assert links.begin_round(OUR_BALLOT, commit_slot=7, quorum_peers=1, now=T0, out=Effects()) == FIRST_ROUND + 2


def test_a_heartbeat_is_due_after_its_interval_or_at_once_after_hurry() -> None:
    """A node calls `hurry` when it has news for its peers, for example that it has stepped down."""
    links = links_to(peers=(2, 3))
    assert links.is_due(T0)
    send_heartbeats(links, now=T0)
    assert not links.is_due(T0 + TIMING.heartbeat_s - 0.001)
    assert links.is_due(T0 + TIMING.heartbeat_s)
    send_heartbeats(links, now=T0)
    links.hurry()
    assert links.is_due(T0)


def test_a_round_trip_counts_from_the_time_it_began() -> None:
    """A peer counts as reachable for one election timeout after the heartbeat that it answered was sent."""
    links = links_to(peers=(2, 3))
    round_number = send_heartbeats(links, now=T0)
    links.on_ack(sender=2, msg=ack(round_number), now=T0)
    assert links.hears(peer=2, now=T0 + TIMING.election_timeout_s)
    assert not links.hears(peer=2, now=T0 + TIMING.election_timeout_s + 0.001)
    assert not links.hears(peer=3, now=T0)


def test_reaching_a_quorum_takes_that_many_distinct_peers() -> None:
    links = links_to(peers=(2, 3))
    round_number = send_heartbeats(links, now=T0)

    # Two answers of node 2 count as one peer.
    links.on_ack(sender=2, msg=ack(round_number), now=T0)
    links.on_ack(sender=2, msg=ack(round_number), now=T0)
    assert links.reaches(quorum_peers=1, now=T0)
    assert not links.reaches(quorum_peers=2, now=T0)

    # Node 3 is the second.
    links.on_ack(sender=3, msg=ack(round_number), now=T0)
    assert links.reaches(quorum_peers=2, now=T0)
    assert links.reaches(quorum_peers=0, now=T0 + 99), "a node that is a quorum by itself needs no answers"


def test_the_connected_flag_says_whether_a_quorum_is_reached() -> None:
    links = links_to(peers=(2, 3))

    # Node 2 answers the first round, which makes a quorum.
    exchange_heartbeat(links, peer=2, now=T0)

    # The next heartbeat says so.
    out = Effects()
    links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=1, now=T0, out=out)
    [first, _] = out.send_now
    assert first.message == Heartbeat(ballot=OUR_BALLOT, commit_slot=0, round=FIRST_ROUND + 2, connected=True)


def test_an_ack_with_an_unknown_round_number_is_ignored() -> None:
    """P31: each process starts at a random round number, so answers from before a restart match no round.

    The only round so far has the number FIRST_ROUND + 1.
    """
    links = links_to(peers=(2, 3))
    send_heartbeats(links, now=T0)
    for round_number in (0, 1, FIRST_ROUND, FIRST_ROUND + 2, 1 << 62):
        links.on_ack(sender=2, msg=ack(round_number), now=T0)
    assert not links.hears(peer=2, now=T0)


def test_a_late_ack_never_takes_back_a_newer_one() -> None:
    """Otherwise answers that arrive in the wrong order would make a live peer time out early."""
    links = links_to(peers=(2, 3))
    old_round = send_heartbeats(links, now=T0)
    new_round = send_heartbeats(links, now=T0 + 0.3)

    # Each answer is given the time of its round, because a slow answer would lengthen the timeout.
    links.on_ack(sender=2, msg=ack(new_round), now=T0 + 0.3)
    links.on_ack(sender=2, msg=ack(old_round), now=T0)
    old_round_expires = T0 + TIMING.election_timeout_s
    assert links.hears(peer=2, now=old_round_expires + 0.2)


def test_a_distant_peer_is_heard_however_many_rounds_begin_meanwhile() -> None:
    """Reads begin thousands of rounds a second, so rounds must be forgotten by age and not by count."""
    links = links_to(peers=(2, 3))
    first = send_heartbeats(links, now=T0)

    # Another 3,000 rounds begin within 0.3 s.
    for number in range(3_000):
        send_heartbeats(links, now=T0 + number / 10_000)

    # The answer to the first round still counts. It is dated T0, because a slow answer would lengthen the timeout.
    links.on_ack(sender=2, msg=ack(first), now=T0)
    assert links.hears(peer=2, now=T0 + 0.3)


def test_rounds_are_forgotten_after_the_longest_patience() -> None:
    """Otherwise the start times of rounds would fill the memory. No link's timeout exceeds `patience_s_max`."""
    links = links_to(peers=(2, 3))
    first = send_heartbeats(links, now=T0)
    later = send_heartbeats(links, now=T0 + TIMING.patience_s_max + 0.001)
    assert links.began_s(first) is None
    assert links.began_s(later) is not None


def test_the_quorum_time_is_that_of_the_oldest_ack_needed() -> None:
    """`reached_s` is the time of the last contact with a quorum. Too late a time would make stale data seem fresh."""
    links = links_to(peers=(2, 3, 4, 5))
    assert links.reached_s(quorum_peers=2, now=T0) is None

    # Three peers answer different rounds. Nodes 3 and 4 are the latest two, and the older of their rounds counts.
    sent_at = {2: T0, 3: T0 + 0.1, 4: T0 + 0.2}
    for peer, sent_s in sent_at.items():
        round_number = send_heartbeats(links, now=sent_s, quorum_peers=2)
        links.on_ack(peer, ack(round_number), now=sent_s + 0.01)
    much_later = T0 + 9
    assert links.reached_s(quorum_peers=2, now=much_later) == sent_at[3]
    assert links.reached_s(quorum_peers=0, now=much_later) == much_later, "a node is always in contact with itself"


def test_the_quorum_time_is_unknown_once_too_many_peers_are_down() -> None:
    """`reached_s` returns the time of the last contact with a whole quorum."""
    links = links_to(peers=(2, 3))
    exchange_heartbeat(links, peer=2, now=T0)
    assert links.reached_s(quorum_peers=1, now=T0) == T0
    links.on_down(peer=2)
    assert links.reached_s(quorum_peers=1, now=T0) is None


def test_a_peer_whose_process_is_gone_is_not_heard_any_more() -> None:
    links = links_to(peers=(2, 3))
    exchange_heartbeat(links, peer=2, now=T0)
    links.on_down(peer=2)
    links.on_down(peer=3)  # The death of a peer that has never answered is harmless.
    assert not links.hears(peer=2, now=T0)


def peers_asked_for_a_read(links: Connectivity, quorum_peers: int) -> list[int]:
    """Begin a round of heartbeats for reads, and return its receivers."""
    out = Effects()
    links.begin_round(OUR_BALLOT, commit_slot=0, quorum_peers=quorum_peers, now=T0, out=out, for_reads=True)
    return [envelope.to for envelope in out.send_now]


def test_a_read_round_asks_only_the_fastest_peers_that_make_a_quorum() -> None:
    """A leader confirms reads with extra heartbeats, up to thousands a second. Asking all peers would waste work."""
    links = links_to(peers=(2, 3, 4, 5))
    assert peers_asked_for_a_read(links, quorum_peers=2) == [2, 3, 4, 5], "nobody has answered yet"

    # The peers answer a regular round in the order 4, 3, 5.
    round_number = send_heartbeats(links, now=T0 + 1, quorum_peers=2)
    links.on_ack(sender=4, msg=ack(round_number), now=T0)
    assert peers_asked_for_a_read(links, quorum_peers=1) == [4]
    links.on_ack(sender=3, msg=ack(round_number), now=T0)
    links.on_ack(sender=5, msg=ack(round_number), now=T0)
    assert peers_asked_for_a_read(links, quorum_peers=2) == [4, 3]
    assert links.is_due(T0 + 1 + TIMING.heartbeat_s), "regular heartbeats stay on schedule"


def test_while_too_few_have_answered_all_are_asked_for_reads() -> None:
    """Heartbeats that confirm a read usually go only to the fastest peers. Node 4 alone could not confirm it."""
    links = links_to(peers=(2, 3, 4, 5))
    exchange_heartbeat(links, peer=4, now=T0, quorum_peers=2)
    assert peers_asked_for_a_read(links, quorum_peers=2) == [2, 3, 4, 5]


def test_the_fastest_peer_is_forgotten_for_reads_when_the_members_change() -> None:
    """Heartbeats that confirm a read go only to the fastest voters. Node 2 is useless once it has lost its vote (P17).

    All `peers` get regular heartbeats, but only `members` vote.
    """
    links = links_to(peers=(2, 3))
    exchange_heartbeat(links, peer=2, now=T0)
    links.on_members(peers=(2, 3, 4), members=(1, 3, 4))
    assert peers_asked_for_a_read(links, quorum_peers=1) == [2, 3, 4]


def test_one_of_two_required_acks_is_not_a_quorum() -> None:
    """P20: among five nodes, a quorum needs the answers of two peers."""
    links = links_to(peers=(2, 3, 4, 5))
    round_number = send_heartbeats(links, now=T0, quorum_peers=2)
    links.on_ack(sender=4, msg=ack(round_number), now=T0)
    assert not links.reaches(quorum_peers=2, now=T0)
    assert links.reached_s(quorum_peers=2, now=T0) is None
    links.on_ack(sender=5, msg=ack(round_number), now=T0)
    assert links.reaches(quorum_peers=2, now=T0)


def test_reads_are_not_confirmed_with_dead_peers_or_non_members() -> None:
    """Heartbeats that confirm a read go only to the fastest peers. Asking one that cannot vote would delay the read."""
    links = links_to(peers=(2, 3))
    links.on_members(peers=(2, 3, 4), members=(1, 2, 3))

    # Node 4 answers first, but has no vote, so reads ask node 2.
    round_number = send_heartbeats(links, now=T0)
    for peer in (4, 2, 3):
        links.on_ack(peer, ack(round_number), T0)
    assert peers_asked_for_a_read(links, quorum_peers=1) == [2]

    # Node 2 dies, and node 3 takes its place.
    links.on_down(peer=2)
    assert peers_asked_for_a_read(links, quorum_peers=1) == [3]
    assert links.is_due(T0), "a new round starts at once, for the reads that waited for node 2"


def test_an_ack_from_a_non_member_proves_a_link_but_not_a_quorum() -> None:
    """P17: learners and former members answer heartbeats too."""
    links = links_to(peers=(2, 3))
    links.on_members(peers=(2, 3, 4), members=(1, 2, 5))

    # Nodes 3 and 4 answer, but have no vote.
    for peer in (3, 4):
        exchange_heartbeat(links, peer, now=T0)
    assert links.hears(peer=4, now=T0)
    assert not links.reaches(quorum_peers=1, now=T0)
    assert links.reached_s(quorum_peers=1, now=T0) is None

    # Node 2 is a member.
    exchange_heartbeat(links, peer=2, now=T0)
    assert links.reaches(quorum_peers=1, now=T0)
    assert links.reached_s(quorum_peers=1, now=T0) == T0


def test_a_slow_link_keeps_timeouts_long_until_a_fast_quorum_answers() -> None:
    """Silence does not show that a slow link has recovered. A short timeout would give up its peer too early (P67).

    The links are assessed whenever heartbeats are sent. `has_quick_links` means that the normal timeout applies.
    """
    links = links_to(peers=(2, 3))

    # Node 3 takes a whole second to answer.
    round_number = send_heartbeats(links, now=T0)
    links.on_ack(sender=3, msg=ack(round_number), now=T0 + 1)

    # Then both peers are silent.
    after_longest_timeout = T0 + TIMING.patience_s_max
    round_number = send_heartbeats(links, now=after_longest_timeout)
    assert links.heard_members(after_longest_timeout) == []
    assert links.round_trip_s == 0.0, "no peer is left to measure"
    assert not links.has_quick_links

    # Node 2 answers at once, and makes a quorum with node 1.
    links.on_ack(sender=2, msg=ack(round_number), now=after_longest_timeout)
    send_heartbeats(links, now=after_longest_timeout)
    assert links.heard_members(after_longest_timeout) == [2]
    assert links.has_quick_links


@pytest.mark.parametrize("is_leader", [True, False], ids=["leader", "follower"])
def test_only_a_follower_sends_fewer_heartbeats_on_slow_links(is_leader: bool) -> None:
    """TCP gets few packets through a lossy link, so a follower saves some. A leader that did so would seem dead."""
    normal_interval_s, long_interval_s = TIMING.heartbeat_s, TIMING.idle_follower_s
    ballot = OUR_BALLOT if is_leader else NO_BALLOT
    links = links_to(peers=(2, 3))

    # An answer takes 0.25 s, so the link counts as slow from the next round on.
    round_number = send_heartbeats(links, now=T0, ballot=ballot)
    now = T0 + 0.25
    links.on_ack(sender=2, msg=ack(round_number), now=now)
    send_heartbeats(links, now, ballot=ballot)

    assert links.is_due(now + normal_interval_s) == is_leader
    assert links.is_due(now + long_interval_s)


def test_a_follower_with_quick_links_is_a_rival_for_two_timeouts() -> None:
    """A leader with slow links resigns for a "rival", a follower with quick links to a quorum (P67).

    The rival's claim has to expire, or the leader could resign for a node that has long been dead.
    """
    links = links_to(peers=(2, 3))
    follower_claims_quick_links = Heartbeat(ballot=NO_BALLOT, commit_slot=0, round=1, connected=True)
    links.on_heartbeat(sender=2, msg=follower_claims_quick_links, now=T0)
    assert links.rival(now=T0 + 1.9 * TIMING.election_timeout_s) == 2
    assert links.rival(now=T0 + 2.1 * TIMING.election_timeout_s) is None
