"""Who hears whom: round trips, dated from their beginning."""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import NO_BALLOT, Ballot
from paxoskv.paxos.connectivity import Connectivity
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import Envelope, Heartbeat, HeartbeatAck
from paxoskv.paxos.timing import Timing

pytestmark = pytest.mark.core

TIMING = Timing()
MINE = Ballot(3, 1)
T0 = 50.0
FIRST = 1000


def connectivity() -> Connectivity:
    return Connectivity((2, 3), TIMING, FIRST)


def ack(number: int) -> HeartbeatAck:
    return HeartbeatAck(NO_BALLOT, number, NO_BALLOT)


def test_a_round_is_a_heartbeat_to_every_peer_under_a_new_number() -> None:
    """P23: no number is used twice."""
    one, out = connectivity(), Effects()
    assert one.begin_round(MINE, 7, 1, T0, out) == FIRST + 1
    beat = Heartbeat(MINE, 7, FIRST + 1, connected=False)
    assert out == Effects(send_now=[Envelope(2, beat), Envelope(3, beat)])
    assert one.begin_round(MINE, 7, 1, T0, Effects()) == FIRST + 2


def test_heartbeats_are_due_at_their_interval_or_in_a_hurry() -> None:
    one = connectivity()
    assert one.is_due(T0)
    one.begin_round(MINE, 0, 1, T0, Effects())
    assert not one.is_due(T0 + TIMING.heartbeat_s - 0.001)
    assert one.is_due(T0 + TIMING.heartbeat_s)
    one.begin_round(MINE, 0, 1, T0, Effects())
    one.hurry()
    assert one.is_due(T0)


def test_a_round_trip_counts_from_the_time_it_began() -> None:
    """A slow answer proves the link as of the question."""
    one = connectivity()
    number = one.begin_round(MINE, 0, 1, T0, Effects())
    one.on_ack(2, ack(number), T0)
    assert one.hears(2, T0 + TIMING.election_timeout_s)
    assert not one.hears(2, T0 + TIMING.election_timeout_s + 0.001)
    assert not one.hears(3, T0)


def test_reaching_a_quorum_takes_that_many_distinct_peers() -> None:
    one = connectivity()
    number = one.begin_round(MINE, 0, 1, T0, Effects())
    one.on_ack(2, ack(number), T0)
    one.on_ack(2, ack(number), T0)
    assert one.reaches(1, T0)
    assert not one.reaches(2, T0)
    one.on_ack(3, ack(number), T0)
    assert one.reaches(2, T0)
    assert one.reaches(0, T0 + 99)


def test_the_connected_flag_says_whether_a_quorum_is_reached() -> None:
    one = connectivity()
    one.on_ack(2, ack(one.begin_round(MINE, 0, 1, T0, Effects())), T0)
    out = Effects()
    one.begin_round(MINE, 0, 1, T0, out)
    [first, _] = out.send_now
    assert first.message == Heartbeat(MINE, 0, FIRST + 2, connected=True)


def test_an_ack_of_no_round_of_this_life_proves_nothing() -> None:
    """P31: the numbers of two lives differ, for the first one is random."""
    one = connectivity()
    one.begin_round(MINE, 0, 1, T0, Effects())
    for number in (0, 1, FIRST, FIRST + 2, 1 << 62):
        one.on_ack(2, ack(number), T0)
    assert not one.hears(2, T0)


def test_a_late_ack_never_takes_back_a_newer_one() -> None:
    one = connectivity()
    old = one.begin_round(MINE, 0, 1, T0, Effects())
    new = one.begin_round(MINE, 0, 1, T0 + 0.3, Effects())
    one.on_ack(2, ack(new), T0)
    one.on_ack(2, ack(old), T0)
    assert one.hears(2, T0 + 0.6)


def test_a_distant_peer_is_heard_however_many_rounds_begin_meanwhile() -> None:
    """Reads begin thousands of rounds a second: by their number, acks of a far node would match none any more."""
    one = connectivity()
    first = one.begin_round(MINE, 0, 1, T0, Effects())
    for number in range(3_000):
        one.begin_round(MINE, 0, 1, T0 + number / 10_000, Effects())
    one.on_ack(2, ack(first), T0)
    assert one.hears(2, T0 + 0.3)


def test_rounds_are_forgotten_after_the_longest_patience() -> None:
    one = connectivity()
    first = one.begin_round(MINE, 0, 1, T0, Effects())
    later = one.begin_round(MINE, 0, 1, T0 + TIMING.patience_s_max + 0.001, Effects())
    assert one.began_s(first) is None
    assert one.began_s(later) is not None


def test_the_quorum_time_is_that_of_the_oldest_ack_needed() -> None:
    one = Connectivity((2, 3, 4, 5), TIMING, FIRST)
    assert one.reached_s(2, T0) is None
    for peer, later_s in ((2, 0.0), (3, 0.1), (4, 0.2)):
        one.on_ack(peer, ack(one.begin_round(MINE, 0, 2, T0 + later_s, Effects())), T0)
    assert one.reached_s(2, T0 + 9) == T0 + 0.1
    assert one.reached_s(0, T0 + 9) == T0 + 9, "a quorum of one is always there"


def test_the_quorum_time_is_unknown_once_too_many_peers_are_down() -> None:
    one = connectivity()
    one.on_ack(2, ack(one.begin_round(MINE, 0, 1, T0, Effects())), T0)
    assert one.reached_s(1, T0) == T0
    one.on_down(2)
    assert one.reached_s(1, T0) is None


def test_a_peer_whose_process_is_gone_is_not_heard_any_more() -> None:
    one = connectivity()
    one.on_ack(2, ack(one.begin_round(MINE, 0, 1, T0, Effects())), T0)
    one.on_down(2)
    one.on_down(3)
    assert not one.hears(2, T0)


def asked(one: Connectivity, peers: int = 1) -> list[int]:
    """Whom a round for reads asks."""
    out = Effects()
    one.begin_round(MINE, 0, peers, T0, out, for_reads=True)
    return [envelope.to for envelope in out.send_now]


def test_a_read_round_asks_only_the_fastest_peers_that_make_a_quorum() -> None:
    one = Connectivity((2, 3, 4, 5), TIMING, FIRST)
    assert asked(one, 2) == [2, 3, 4, 5], "nobody has answered yet"
    number = one.begin_round(MINE, 0, 2, T0 + 1, Effects())
    one.on_ack(4, ack(number), T0)
    assert asked(one, 1) == [4]
    one.on_ack(3, ack(number), T0)
    one.on_ack(5, ack(number), T0)
    assert asked(one, 2) == [4, 3]
    assert one.is_due(T0 + 1 + TIMING.heartbeat_s), "the others are asked as regularly as ever"


def test_while_too_few_have_answered_all_are_asked_for_reads() -> None:
    """Of five nodes two others have to answer: who has asked one alone would wait for the next heartbeat."""
    one = Connectivity((2, 3, 4, 5), TIMING, FIRST)
    one.on_ack(4, ack(one.begin_round(MINE, 0, 2, T0, Effects())), T0)
    assert asked(one, 2) == [2, 3, 4, 5]


def test_the_fastest_peer_is_forgotten_for_reads_when_the_members_change() -> None:
    """P17: its answer counts no more, and nobody else would be asked before the next heartbeat."""
    one = connectivity()
    one.on_ack(2, ack(one.begin_round(MINE, 0, 1, T0, Effects())), T0)
    one.on_members((2, 3, 4), (1, 3, 4))
    assert asked(one) == [2, 3, 4]


def test_one_of_two_required_acks_is_not_a_quorum() -> None:
    """P20."""
    one = Connectivity((2, 3, 4, 5), TIMING, FIRST)
    number = one.begin_round(MINE, 0, 2, T0, Effects())
    one.on_ack(4, ack(number), T0)
    assert not one.reaches(2, T0)
    assert one.reached_s(2, T0) is None
    one.on_ack(5, ack(number), T0)
    assert one.reaches(2, T0)


def test_reads_are_not_confirmed_with_dead_peers_or_non_members() -> None:
    one = connectivity()
    one.on_members((2, 3, 4), (1, 2, 3))
    number = one.begin_round(MINE, 0, 1, T0, Effects())
    for peer in (4, 2, 3):
        one.on_ack(peer, ack(number), T0)
    assert asked(one) == [2]
    one.on_down(2)
    assert asked(one) == [3]
    assert one.is_due(T0), "what node 2 owes, others are asked for at once"


def test_an_ack_from_a_non_member_proves_a_link_but_not_a_quorum() -> None:
    """P17: learners, and who is not a member any more."""
    one = connectivity()
    one.on_members((2, 3, 4), (1, 2, 5))
    for peer in (3, 4):
        one.on_ack(peer, ack(one.begin_round(MINE, 0, 1, T0, Effects())), T0)
    assert one.hears(4, T0)
    assert not one.reaches(1, T0)
    assert one.reached_s(1, T0) is None
    one.on_ack(2, ack(one.begin_round(MINE, 0, 1, T0, Effects())), T0)
    assert one.reaches(1, T0)
    assert one.reached_s(1, T0) == T0


def test_the_patience_is_that_of_the_quorum_that_answers_and_outlasts_its_silence() -> None:
    """P67: a slow peer that has vanished delays no failover, and a stall of all links does not end the patience."""
    one = connectivity()
    one.on_ack(3, ack(one.begin_round(MINE, 0, 1, T0, Effects())), T0 + 1)
    later_s = T0 + TIMING.patience_s_max
    number = one.begin_round(MINE, 0, 1, later_s, Effects())
    assert (one.heard_members(later_s), one.has_quick_links, one.round_trip_s) == ([], False, 0.0)
    one.on_ack(2, ack(number), later_s)
    one.begin_round(MINE, 0, 1, later_s, Effects())
    assert (one.heard_members(later_s), one.has_quick_links) == ([2], True)


def test_only_a_follower_sends_fewer_heartbeats_on_slow_links() -> None:
    for ballot in (MINE, NO_BALLOT):
        one = connectivity()
        one.on_ack(2, ack(one.begin_round(ballot, 0, 1, T0, Effects())), T0 + 0.25)
        one.begin_round(ballot, 0, 1, T0 + 0.25, Effects())
        assert one.is_due(T0 + 0.25 + TIMING.heartbeat_s) == (ballot == MINE)
        assert one.is_due(T0 + 0.25 + TIMING.idle_follower_s)


def test_a_follower_with_quick_links_is_a_rival_for_two_timeouts() -> None:
    """P67: a leader must not resign for a follower that has long been silent."""
    one = connectivity()
    one.on_heartbeat(2, Heartbeat(NO_BALLOT, 0, 1, connected=True), T0)
    assert [one.rival(T0 + timeouts * TIMING.election_timeout_s) for timeouts in (1.9, 2.1)] == [2, None]
