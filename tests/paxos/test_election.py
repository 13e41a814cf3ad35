"""When node 1 may campaign: it must hear no leader, wait for a random time, and win a pre-vote (P19 to P21).

As in Raft, a pre-vote asks the peers for their consent before any ballot is raised. The node's own consent counts too.
"""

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
LOW, HIGH = Ballot(round=1, node=2), Ballot(round=2, node=3)
PAST_ALL_TIMEOUTS_S = 10.0


def new_election(nodes: int, now: float, seed: int = 1) -> Election:
    return Election(node=1, quorums=Quorums.of(range(1, nodes + 1)), timing=TIMING, rng=Random(seed), now=now)


def test_a_new_node_waits_before_its_first_pre_vote() -> None:
    """A node that has just started listens first, for a random time. That is one to two heartbeat intervals."""
    election = new_election(nodes=3, now=T0)
    assert not election.may_start_pre_vote(T0)
    assert election.may_start_pre_vote(T0 + 2 * TIMING.heartbeat_s)


def test_a_new_leader_is_reported_once() -> None:
    """`hear_leader` returns whether the leader is new to this node."""
    election = new_election(nodes=3, now=T0)
    assert election.hear_leader(leader=2, ballot=LOW, now=T0)
    assert not election.hear_leader(leader=2, ballot=LOW, now=T0)
    assert election.hear_leader(leader=3, ballot=HIGH, now=T0)
    assert election.leader == 3
    assert election.leader_ballot == HIGH


def test_a_lost_leader_is_reported_again_when_it_is_heard_again() -> None:
    """`hear_leader` returns whether the leader is new. After a timeout it is, even under the same ballot."""
    election = new_election(nodes=3, now=T0)
    election.hear_leader(leader=2, ballot=LOW, now=T0)
    assert election.lost_leader(T0 + PAST_ALL_TIMEOUTS_S)
    assert election.hear_leader(leader=2, ballot=LOW, now=T0 + PAST_ALL_TIMEOUTS_S)
    assert election.leader == 2


def test_a_leader_with_a_lower_ballot_than_the_current_one_is_ignored() -> None:
    """Node 2 has been replaced without knowing it. Its messages must not hide the silence of the real leader."""
    election = new_election(nodes=3, now=T0)
    election.hear_leader(leader=3, ballot=HIGH, now=T0)
    assert not election.hear_leader(leader=2, ballot=LOW, now=T0 + 0.3)
    assert election.leader == 3
    assert not election.hears_leader(T0 + 0.41), "its message has not restarted the timeout of 0.4 s"


def test_no_pre_vote_starts_while_a_leader_is_heard() -> None:
    election = new_election(nodes=3, now=T0)
    election.hear_leader(leader=2, ballot=LOW, now=T0)
    assert election.hears_leader(T0 + TIMING.election_timeout_s - 0.001)
    assert not election.may_start_pre_vote(T0 + TIMING.election_timeout_s - 0.001)


def test_a_silent_leader_is_given_up_once_after_a_random_timeout() -> None:
    """With equal timeouts, all followers would campaign at the same moment and outbid each other."""
    waits = set()
    for seed in range(30):
        election = new_election(nodes=3, now=T0, seed=seed)
        election.hear_leader(leader=2, ballot=LOW, now=T0)

        # Measure how long the node waits for the silent leader.
        waited_ms = 0
        while not election.lost_leader(T0 + waited_ms / 1000):
            assert not election.may_start_pre_vote(T0 + waited_ms / 1000)
            waited_ms += 1
        assert election.leader is None
        assert not election.lost_leader(T0 + PAST_ALL_TIMEOUTS_S), "the loss is reported only once"
        waits.add(waited_ms)

    # The waits are spread over the timeout of 400 ms plus up to 200 ms of jitter.
    assert min(waits) >= 400
    assert max(waits) <= 601
    assert len(waits) > 10


def test_a_leader_known_to_be_gone_need_not_be_waited_for() -> None:
    """The node skips the election timeout, and waits at most one heartbeat interval."""
    election = new_election(nodes=3, now=T0)
    election.hear_leader(leader=2, ballot=LOW, now=T0)

    # `on_gone` returns whether the dead node was the leader.
    assert not election.on_gone(peer=3, now=T0)
    assert election.on_gone(peer=2, now=T0)
    assert election.leader is None
    assert not election.hears_leader(T0)
    assert election.may_start_pre_vote(T0 + TIMING.heartbeat_s)


def test_a_pre_vote_is_granted_by_a_quorum_of_distinct_nodes() -> None:
    election = new_election(nodes=5, now=T0)
    attempt = election.start_pre_vote(T0)

    # Our own consent and two replies of node 2 make only two of five.
    election.on_pre_vote_reply(sender=2, attempt=attempt)
    election.on_pre_vote_reply(sender=2, attempt=attempt)
    assert not election.is_granted()

    # Node 3 is the third.
    election.on_pre_vote_reply(sender=3, attempt=attempt)
    assert election.is_granted()


def test_a_reply_to_another_pre_vote_does_not_count() -> None:
    """P31: such a reply is late, or from before a restart."""
    election = new_election(nodes=3, now=T0)
    first = election.start_pre_vote(T0)
    second = election.start_pre_vote(T0 + 1)
    election.on_pre_vote_reply(sender=2, attempt=first)
    election.on_pre_vote_reply(sender=3, attempt=0)  # No pre-vote has this number.
    assert not election.is_granted()
    election.on_pre_vote_reply(sender=2, attempt=second)
    assert election.is_granted()


def test_replies_do_not_count_while_no_pre_vote_is_running() -> None:
    """The attempt number 0 stands for "no pre-vote", so replies that carry it must not win one."""
    election = new_election(nodes=3, now=T0)
    election.on_pre_vote_reply(sender=2, attempt=0)
    election.on_pre_vote_reply(sender=3, attempt=0)
    assert not election.is_granted()


def test_pre_vote_numbers_differ_after_a_restart() -> None:
    """Each process has its own random seed, so a reply to an earlier process matches nothing."""
    attempt_before_restart = new_election(nodes=3, now=T0, seed=1).start_pre_vote(T0)
    attempt_after_restart = new_election(nodes=3, now=T0, seed=2).start_pre_vote(T0)
    assert attempt_before_restart != attempt_after_restart


def test_hearing_a_new_leader_cancels_the_pre_vote() -> None:
    """Without the leader, the consent of node 2 would complete a quorum."""
    election = new_election(nodes=3, now=T0)
    attempt = election.start_pre_vote(T0)
    election.hear_leader(leader=2, ballot=LOW, now=T0)
    election.on_pre_vote_reply(sender=2, attempt=attempt)
    assert not election.is_granted()


def test_an_unanswered_pre_vote_is_repeated() -> None:
    """`repeat_s` is the time after which a message counts as lost."""
    election = new_election(nodes=3, now=T0)
    election.start_pre_vote(T0)
    assert not election.may_start_pre_vote(T0 + TIMING.repeat_s - 0.001)
    assert election.may_start_pre_vote(T0 + TIMING.repeat_s + 0.001)


def wait_before_pre_vote_s(election: Election, now: float) -> float:
    """Return the wait, rounded up to a millisecond."""
    return next(ms / 1000 for ms in range(2000) if election.may_start_pre_vote(now + ms / 1000))


def test_the_wait_after_a_loss_is_random_grows_and_is_bounded() -> None:
    """Candidates that retried in step could outbid each other for ever. Unlimited waits prolong outages (P19)."""
    elections = [new_election(nodes=3, now=T0, seed=seed) for seed in range(40)]
    now = T0

    # Each node loses seven elections in a row. The limit of its random wait doubles, up to 0.8 s.
    for limit_s in (0.05, 0.1, 0.2, 0.4, 0.8, 0.8, 0.8):
        now += PAST_ALL_TIMEOUTS_S
        for election in elections:
            election.back_off(now)
        longest_wait_s = max(wait_before_pre_vote_s(election, now) for election in elections)
        assert limit_s / 2 < longest_wait_s <= limit_s + 0.001


def test_hearing_a_new_leader_resets_the_backoff() -> None:
    """`back_off` records a lost election. The first wait is at most one heartbeat interval."""
    election = new_election(nodes=3, now=T0)

    # Nine lost elections raise the backoff to its maximum.
    for _ in range(9):
        election.back_off(T0)

    # After a leader has come and gone, the next loss has the shortest wait again.
    election.hear_leader(leader=2, ballot=LOW, now=T0)
    election.on_gone(peer=2, now=T0 + PAST_ALL_TIMEOUTS_S)
    election.back_off(T0 + PAST_ALL_TIMEOUTS_S)
    assert election.may_start_pre_vote(T0 + PAST_ALL_TIMEOUTS_S + TIMING.heartbeat_s)


def test_a_node_that_promised_another_candidate_waits_one_election_timeout() -> None:
    """P19: that candidate gets time to win before it is outbid."""
    election = new_election(nodes=3, now=T0)
    attempt = election.start_pre_vote(T0)

    # The promise to node 3 cancels our own pre-vote, and delays the next one.
    election.yield_to(candidate=3, now=T0)
    election.on_pre_vote_reply(sender=2, attempt=attempt)
    assert not election.is_granted()
    assert not election.may_start_pre_vote(T0 + TIMING.election_timeout_s - 0.001)
    assert election.may_start_pre_vote(T0 + TIMING.election_timeout_s)


def test_the_death_of_a_leader_ends_the_wait_for_its_own_campaign() -> None:
    """After a promise, a node gives the candidate time to win. That time is wasted if it has won and died (P19)."""
    election = new_election(nodes=3, now=T0)
    election.hear_leader(leader=2, ballot=LOW, now=T0)
    election.yield_to(candidate=2, now=T0)  # Node 2 has our promise.
    election.on_gone(peer=2, now=T0)
    assert election.may_start_pre_vote(T0 + TIMING.heartbeat_s)


def test_the_death_of_a_leader_does_not_end_the_wait_for_another_candidate() -> None:
    """A node usually campaigns within a heartbeat of its leader's death. Here that would outbid node 3 (P19)."""
    election = new_election(nodes=3, now=T0)
    election.hear_leader(leader=2, ballot=LOW, now=T0)
    election.yield_to(candidate=3, now=T0)  # Node 3 has our promise.
    election.on_gone(peer=2, now=T0)
    assert not election.may_start_pre_vote(T0 + TIMING.heartbeat_s)


def test_a_candidate_that_makes_progress_is_awaited_until_it_is_silent_or_gone() -> None:
    """A long phase 1 might never finish if other nodes could win pre-votes and outbid it meanwhile (P46)."""
    candidate, challenger = 2, 3
    election = new_election(nodes=3, now=T0)
    refuses_pre_vote_of = election.awaits_other
    assert not refuses_pre_vote_of(challenger, now=T0)

    # The candidate reports progress in its phase 1. That blocks the challenger for one election timeout.
    election.wait_for(candidate, now=T0)
    assert not refuses_pre_vote_of(candidate, now=T0)
    assert refuses_pre_vote_of(challenger, now=T0)
    assert refuses_pre_vote_of(challenger, now=T0 + TIMING.election_timeout_s - 0.001)
    assert not refuses_pre_vote_of(challenger, now=T0 + TIMING.election_timeout_s + 0.001)

    # Only the death of the candidate ends that early.
    election.on_down(challenger)
    assert refuses_pre_vote_of(challenger, now=T0)
    election.on_down(candidate)
    assert not refuses_pre_vote_of(challenger, now=T0)


def test_a_node_defers_to_a_better_informed_peer_only_once() -> None:
    """P20b: if a lagging node always deferred, there would be no leader when only it reaches a quorum.

    A lagging node calls `defer` to let its peers campaign first. It returns whether the node waits.
    """
    election = new_election(nodes=3, now=T0)
    now = T0 + PAST_ALL_TIMEOUTS_S

    # The first call delays the pre-vote by `election_jitter_s`. The second call is refused.
    assert election.defer(now)
    assert not election.may_start_pre_vote(now)
    assert election.may_start_pre_vote(now + TIMING.election_jitter_s)
    assert not election.defer(now + PAST_ALL_TIMEOUTS_S)

    # After a leader was heard, the node may defer once more.
    election.hear_leader(leader=2, ballot=LOW, now=now)
    assert election.defer(now)


def test_a_single_node_wins_its_pre_vote_at_once() -> None:
    election = new_election(nodes=1, now=T0)
    election.start_pre_vote(T0)
    assert election.is_granted()


def test_a_change_of_members_cancels_the_pre_vote() -> None:
    """P17: replies of old and new members must not add up to a quorum.

    Nodes 1 and 4 are a quorum of the new members, but the pre-vote began under the old ones.
    """
    election = new_election(nodes=3, now=T0)
    attempt = election.start_pre_vote(T0)
    election.on_members(Quorums.of([1, 4, 5]))
    election.on_pre_vote_reply(sender=4, attempt=attempt)
    assert not election.is_granted()


def test_once_the_leader_of_a_higher_ballot_is_gone_one_of_a_lower_is_heard() -> None:
    """After a change of members, the former members may elect a leader with a higher ballot than the real one (P17).

    A node that remembered that ballot for ever would never follow the real leader, here node 2.
    """
    election = new_election(nodes=3, now=T0)
    election.hear_leader(leader=3, ballot=HIGH, now=T0)
    assert not election.hear_leader(leader=2, ballot=LOW, now=T0)
    election.on_gone(peer=3, now=T0)
    assert election.hear_leader(leader=2, ballot=LOW, now=T0)
    assert election.leader == 2


def test_a_rival_is_awaited_only_while_it_is_heard_and_never_beyond_the_patience() -> None:
    """A "rival" has begun a campaign, but sends its Prepare only after it has synced its own promise.

    Without a wait for it, nodes with slow disks would outbid each other. Without a limit, one hung disk would block all
    elections (P19).
    """
    longest_wait_s = 10.0
    election = new_election(nodes=3, now=T0)

    # A rival that is heard once is awaited for one election timeout.
    election.on_rival(ballot=LOW, now=T0)
    assert election.awaits_rival(longest_wait_s, now=T0 + 0.9 * TIMING.election_timeout_s)
    assert not election.awaits_rival(longest_wait_s, now=T0 + 1.1 * TIMING.election_timeout_s)

    # The limit counts from the first news of its ballot, even if the rival has just been heard again.
    past_the_limit = T0 + longest_wait_s + 1
    election.on_rival(ballot=LOW, now=past_the_limit)
    assert not election.awaits_rival(longest_wait_s, now=past_the_limit)
