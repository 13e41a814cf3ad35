"""Who may try: silence, consent, patience, and random waits (P19 to P21)."""

from __future__ import annotations

from random import Random

import pytest

from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.election import Election
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.timing import Timing

pytestmark = pytest.mark.core

TIMING = Timing()
T0 = 100.0
B1, B2 = Ballot(1, 2), Ballot(2, 3)
LONG_S = 10.0


def election(nodes: int = 3, seed: int = 1) -> Election:
    return Election(1, Quorums.of(range(1, nodes + 1)), TIMING, Random(seed), T0)


def test_a_new_node_waits_before_it_asks_for_consent() -> None:
    """A node that has just started listens first, for a random time."""
    one = election()
    assert not one.may_start_pre_vote(T0)
    assert one.may_start_pre_vote(T0 + 2 * TIMING.heartbeat_s)


def test_a_new_leader_is_reported_once() -> None:
    one = election()
    assert one.hear_leader(2, B1, T0)
    assert not one.hear_leader(2, B1, T0)
    assert one.hear_leader(3, B2, T0)
    assert (one.leader, one.leader_ballot) == (3, B2)


def test_a_lost_leader_is_reported_again_when_it_is_heard_again() -> None:
    """It still leads, under the ballot of before: nobody has been elected meanwhile."""
    one = election()
    one.hear_leader(2, B1, T0)
    assert one.lost_leader(T0 + LONG_S)
    assert one.hear_leader(2, B1, T0 + LONG_S)
    assert one.leader == 2


def test_an_outdated_leader_is_not_heard() -> None:
    one = election()
    one.hear_leader(3, B2, T0)
    assert not one.hear_leader(2, B1, T0 + 0.3)
    assert one.leader == 3
    assert not one.hears_leader(T0 + 0.41)


def test_while_a_leader_is_heard_nobody_asks() -> None:
    one = election()
    one.hear_leader(2, B1, T0)
    assert one.hears_leader(T0 + TIMING.election_timeout_s - 0.001)
    assert not one.may_start_pre_vote(T0 + TIMING.election_timeout_s - 0.001)


def test_a_silent_leader_is_forgotten_once_after_a_random_patience() -> None:
    waits = set()
    for seed in range(30):
        one = election(seed=seed)
        one.hear_leader(2, B1, T0)
        patience_ms = 0
        while not one.lost_leader(T0 + patience_ms / 1000):
            assert not one.may_start_pre_vote(T0 + patience_ms / 1000), "not even once consent would be given"
            patience_ms += 1
        assert one.leader is None
        assert not one.lost_leader(T0 + LONG_S)
        waits.add(patience_ms)
    assert min(waits) >= 400
    assert max(waits) <= 601
    assert len(waits) > 10


def test_a_leader_known_to_be_gone_need_not_be_waited_for() -> None:
    one = election()
    one.hear_leader(2, B1, T0)
    assert not one.on_gone(3, T0)
    assert one.on_gone(2, T0)
    assert one.leader is None
    assert not one.hears_leader(T0)
    assert one.may_start_pre_vote(T0 + TIMING.heartbeat_s)


def test_a_quorum_of_replies_of_the_current_attempt_is_consent() -> None:
    one = election(nodes=5)
    attempt = one.start_pre_vote(T0)
    one.on_pre_vote_reply(2, attempt)
    one.on_pre_vote_reply(2, attempt)
    assert not one.is_granted()
    one.on_pre_vote_reply(3, attempt)
    assert one.is_granted()


def test_a_grant_of_another_attempt_counts_for_nothing() -> None:
    """P31: late, or meant for an earlier life of this node."""
    one = election()
    first = one.start_pre_vote(T0)
    second = one.start_pre_vote(T0 + 1)
    one.on_pre_vote_reply(2, first)
    one.on_pre_vote_reply(3, 0)
    assert not one.is_granted()
    one.on_pre_vote_reply(2, second)
    assert one.is_granted()


def test_without_an_attempt_no_grant_counts() -> None:
    one = election()
    one.on_pre_vote_reply(2, 0)
    one.on_pre_vote_reply(3, 0)
    assert not one.is_granted()


def test_attempts_of_two_lives_differ() -> None:
    assert election(seed=1).start_pre_vote(T0) != election(seed=2).start_pre_vote(T0)


def test_a_new_leader_ends_our_attempt() -> None:
    one = election()
    attempt = one.start_pre_vote(T0)
    one.hear_leader(2, B1, T0)
    one.on_pre_vote_reply(2, attempt)
    assert not one.is_granted()


def test_an_unanswered_question_is_repeated() -> None:
    one = election()
    one.start_pre_vote(T0)
    assert not one.may_start_pre_vote(T0 + TIMING.repeat_s - 0.001)
    assert one.may_start_pre_vote(T0 + TIMING.repeat_s + 0.001)


def test_the_wait_after_a_loss_is_random_grows_and_is_bounded() -> None:
    """P19."""
    bounds = [0.05, 0.1, 0.2, 0.4, 0.8, 0.8, 0.8]
    longest = [0.0] * len(bounds)
    for seed in range(40):
        one, now = election(seed=seed), T0
        for loss, bound in enumerate(bounds):
            now += LONG_S
            one.back_off(now)
            wait_s = next(ms / 1000 for ms in range(2000) if one.may_start_pre_vote(now + ms / 1000))
            assert wait_s <= bound + 0.001
            longest[loss] = max(longest[loss], wait_s)
    assert all(seen > bound / 2 for seen, bound in zip(longest, bounds, strict=True))


def test_hearing_a_new_leader_ends_the_memory_of_losses() -> None:
    one = election()
    for _ in range(9):
        one.back_off(T0)
    one.hear_leader(2, B1, T0)
    one.on_gone(2, T0 + LONG_S)
    one.back_off(T0 + LONG_S)
    assert one.may_start_pre_vote(T0 + LONG_S + TIMING.heartbeat_s)


def test_a_node_that_promised_another_candidate_waits_one_election_timeout() -> None:
    """P19."""
    one = election()
    attempt = one.start_pre_vote(T0)
    one.yield_to(3, T0)
    one.on_pre_vote_reply(2, attempt)
    assert not one.is_granted()
    assert not one.may_start_pre_vote(T0 + TIMING.election_timeout_s - 0.001)
    assert one.may_start_pre_vote(T0 + TIMING.election_timeout_s)


@pytest.mark.parametrize(("candidate", "waits"), [(3, True), (2, False)])
def test_the_end_of_a_leader_ends_only_the_wait_for_that_node(candidate: int, waits: bool) -> None:
    """P19: a leader that dies just after its election must not delay the next one."""
    one = election()
    one.hear_leader(2, B1, T0)
    one.yield_to(candidate, T0)
    one.on_gone(2, T0)
    assert one.may_start_pre_vote(T0 + TIMING.heartbeat_s) is not waits


def test_a_candidate_that_makes_progress_is_awaited_until_it_is_silent_or_gone() -> None:
    """P46: it alone may ask again meanwhile."""
    one = election()
    assert not one.awaits_other(3, T0)
    one.wait_for(2, T0)
    assert (one.awaits_other(2, T0), one.awaits_other(3, T0)) == (False, True)
    assert one.awaits_other(3, T0 + TIMING.election_timeout_s - 0.001)
    assert not one.awaits_other(3, T0 + TIMING.election_timeout_s + 0.001)
    one.on_down(3)
    assert one.awaits_other(3, T0)
    one.on_down(2)
    assert not one.awaits_other(3, T0)


def test_a_node_defers_to_a_better_informed_peer_only_once() -> None:
    """P20 (b): a rule would leave the cluster without a leader when only the laggard reaches a quorum."""
    one = election()
    now = T0 + LONG_S
    assert one.defer(now)
    assert not one.may_start_pre_vote(now)
    assert one.may_start_pre_vote(now + TIMING.election_jitter_s)
    assert not one.defer(now + LONG_S)
    one.hear_leader(2, B1, now)
    assert one.defer(now)


def test_a_node_alone_consents_to_itself() -> None:
    one = election(nodes=1)
    one.start_pre_vote(T0)
    assert one.is_granted()


def test_consent_of_former_members_means_nothing() -> None:
    """P17."""
    one = election()
    attempt = one.start_pre_vote(T0)
    one.on_members(Quorums.of([1, 4, 5]))
    one.on_pre_vote_reply(4, attempt)
    assert not one.is_granted()


def test_once_the_leader_of_a_higher_ballot_is_gone_one_of_a_lower_is_heard() -> None:
    """P17: former members may have elected it. No need to sit out its silence."""
    one = election()
    one.hear_leader(3, B2, T0)
    assert not one.hear_leader(2, B1, T0)
    one.on_gone(3, T0)
    assert one.hear_leader(2, B1, T0)
    assert one.leader == 2


def test_a_rival_is_awaited_only_while_it_is_heard_and_never_beyond_the_patience() -> None:
    """P19: a rival whose disk hangs announces its campaign again and again, and its Prepare never comes."""
    one = election()
    one.on_rival(B1, T0)
    assert one.awaits_rival(LONG_S, T0 + 0.9 * TIMING.election_timeout_s)
    assert not one.awaits_rival(LONG_S, T0 + 1.1 * TIMING.election_timeout_s)
    one.on_rival(B1, T0 + LONG_S + 1)
    assert not one.awaits_rival(LONG_S, T0 + LONG_S + 1)
