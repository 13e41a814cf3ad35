"""When node 1 may campaign: it must hear no leader, wait for a random time, and win a pre-vote (P19 to P21).

As in Raft, a pre-vote asks the peers for their consent before any ballot is raised.

Node 1 is one of three by default, and starts at T0. `hear_leader(node, ballot, now)` records a leader's message, and
returns True if that is a new leader to follow. `lost_leader` gives up a leader that has been silent for too long, and
`on_gone` one that has died or resigned. Each pre-vote has a random `attempt` number, which is never 0. LONG_S exceeds
every timeout.

The ballots LOW < HIGH belong to nodes 2 and 3. `is_granted` says whether a quorum consents, counting node 1. `yield_to`
records that node 1 has promised the ballot of another candidate.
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
LONG_S = 10.0


def new_election(nodes: int = 3, seed: int = 1) -> Election:
    return Election(node=1, quorums=Quorums.of(range(1, nodes + 1)), timing=TIMING, rng=Random(seed), now=T0)


def test_a_new_node_waits_before_its_first_pre_vote() -> None:
    """A node that has just started listens first, for a random time. That is one to two heartbeat intervals."""
    election = new_election()
    assert not election.may_start_pre_vote(T0)
    assert election.may_start_pre_vote(T0 + 2 * TIMING.heartbeat_s)


def test_a_new_leader_is_reported_once() -> None:
    """`hear_leader` returns whether the leader is new to this node."""
    election = new_election()
    assert election.hear_leader(2, LOW, T0)
    assert not election.hear_leader(2, LOW, T0)
    assert election.hear_leader(3, HIGH, T0)
    assert (election.leader, election.leader_ballot) == (3, HIGH)


def test_a_lost_leader_is_reported_again_when_it_is_heard_again() -> None:
    """`hear_leader` returns whether the leader is new. After a timeout it is, even under the same ballot."""
    election = new_election()
    election.hear_leader(2, LOW, T0)
    assert election.lost_leader(T0 + LONG_S)
    assert election.hear_leader(2, LOW, T0 + LONG_S)
    assert election.leader == 2


def test_a_leader_with_a_lower_ballot_than_the_current_one_is_ignored() -> None:
    election = new_election()
    election.hear_leader(3, HIGH, T0)
    assert not election.hear_leader(2, LOW, T0 + 0.3)
    assert election.leader == 3
    assert not election.hears_leader(T0 + 0.41), "its message has not restarted the timeout of 0.4 s"


def test_no_pre_vote_starts_while_a_leader_is_heard() -> None:
    election = new_election()
    election.hear_leader(2, LOW, T0)
    assert election.hears_leader(T0 + TIMING.election_timeout_s - 0.001)
    assert not election.may_start_pre_vote(T0 + TIMING.election_timeout_s - 0.001)


def test_a_silent_leader_is_given_up_once_after_a_random_timeout() -> None:
    waits = set()
    for seed in range(30):
        election = new_election(seed=seed)
        election.hear_leader(2, LOW, T0)

        # Measure how long the node waits for the silent leader.
        patience_ms = 0
        while not election.lost_leader(T0 + patience_ms / 1000):
            assert not election.may_start_pre_vote(T0 + patience_ms / 1000)
            patience_ms += 1
        assert election.leader is None
        assert not election.lost_leader(T0 + LONG_S), "the loss is reported only once"
        waits.add(patience_ms)

    # The waits are spread over the timeout of 400 ms plus up to 200 ms of jitter.
    assert min(waits) >= 400
    assert max(waits) <= 601
    assert len(waits) > 10


def test_a_leader_known_to_be_gone_need_not_be_waited_for() -> None:
    """The node skips the election timeout, and waits at most one heartbeat interval."""
    election = new_election()
    election.hear_leader(2, LOW, T0)

    # `on_gone` returns whether the dead node was the leader.
    assert not election.on_gone(3, T0)
    assert election.on_gone(2, T0)
    assert election.leader is None
    assert not election.hears_leader(T0)
    assert election.may_start_pre_vote(T0 + TIMING.heartbeat_s)


def test_a_pre_vote_is_granted_by_a_quorum_of_distinct_nodes() -> None:
    election = new_election(nodes=5)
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
    election = new_election()
    first = election.start_pre_vote(T0)
    second = election.start_pre_vote(T0 + 1)
    election.on_pre_vote_reply(sender=2, attempt=first)
    election.on_pre_vote_reply(sender=3, attempt=0)
    assert not election.is_granted()
    election.on_pre_vote_reply(sender=2, attempt=second)
    assert election.is_granted()


def test_replies_do_not_count_while_no_pre_vote_is_running() -> None:
    """The attempt number 0 stands for "no pre-vote", so replies that carry it must not win one."""
    election = new_election()
    election.on_pre_vote_reply(sender=2, attempt=0)
    election.on_pre_vote_reply(sender=3, attempt=0)
    assert not election.is_granted()


def test_pre_vote_numbers_differ_after_a_restart() -> None:
    """Each process has its own random seed, so a reply to an earlier process matches nothing."""
    assert new_election(seed=1).start_pre_vote(T0) != new_election(seed=2).start_pre_vote(T0)


def test_hearing_a_new_leader_cancels_the_pre_vote() -> None:
    """Without the leader, the consent of node 2 would complete a quorum."""
    election = new_election()
    attempt = election.start_pre_vote(T0)
    election.hear_leader(2, LOW, T0)
    election.on_pre_vote_reply(sender=2, attempt=attempt)
    assert not election.is_granted()


def test_an_unanswered_pre_vote_is_repeated() -> None:
    """`repeat_s` is the time after which a message counts as lost."""
    election = new_election()
    election.start_pre_vote(T0)
    assert not election.may_start_pre_vote(T0 + TIMING.repeat_s - 0.001)
    assert election.may_start_pre_vote(T0 + TIMING.repeat_s + 0.001)


def test_the_wait_after_a_loss_is_random_grows_and_is_bounded() -> None:
    """P19: the upper bound of the wait doubles with each lost election, up to 0.8 s.

    `back_off` records a loss. The wait lasts until the first millisecond in which a pre-vote may start.
    """
    bounds = [0.05, 0.1, 0.2, 0.4, 0.8, 0.8, 0.8]
    longest = [0.0] * len(bounds)

    # Measure the wait after each of seven losses in a row, for many seeds.
    for seed in range(40):
        election, now = new_election(seed=seed), T0
        for loss, bound in enumerate(bounds):
            now += LONG_S
            election.back_off(now)
            wait_s = next(ms / 1000 for ms in range(2000) if election.may_start_pre_vote(now + ms / 1000))
            assert wait_s <= bound + 0.001
            longest[loss] = max(longest[loss], wait_s)

    # The waits do reach the upper half of each range.
    assert all(seen > bound / 2 for seen, bound in zip(longest, bounds, strict=True))


def test_hearing_a_new_leader_resets_the_backoff() -> None:
    """`back_off` records a lost election. The first wait is at most one heartbeat interval."""
    election = new_election()

    # Nine lost elections raise the backoff to its maximum.
    for _ in range(9):
        election.back_off(T0)

    # After a leader has come and gone, the next loss has the shortest wait again.
    election.hear_leader(2, LOW, T0)
    election.on_gone(2, T0 + LONG_S)
    election.back_off(T0 + LONG_S)
    assert election.may_start_pre_vote(T0 + LONG_S + TIMING.heartbeat_s)


def test_a_node_that_promised_another_candidate_waits_one_election_timeout() -> None:
    """P19: that candidate gets time to win before it is outbid."""
    election = new_election()
    attempt = election.start_pre_vote(T0)

    # The promise to node 3 cancels our own pre-vote, and delays the next one.
    election.yield_to(candidate=3, now=T0)
    election.on_pre_vote_reply(sender=2, attempt=attempt)
    assert not election.is_granted()
    assert not election.may_start_pre_vote(T0 + TIMING.election_timeout_s - 0.001)
    assert election.may_start_pre_vote(T0 + TIMING.election_timeout_s)


@pytest.mark.parametrize(("candidate", "waits"), [(3, True), (2, False)])
def test_the_end_of_a_leader_ends_only_the_wait_for_that_node(candidate: int, waits: bool) -> None:
    """P19: a leader that dies just after its election must not delay the next one."""
    election = new_election()

    # Node 2 leads, and `candidate` has our promise, so we hold back our own campaign.
    election.hear_leader(2, LOW, T0)
    election.yield_to(candidate=candidate, now=T0)

    # Node 2 dies. We keep waiting only if the promise went to another node.
    election.on_gone(2, T0)
    is_waiting = not election.may_start_pre_vote(T0 + TIMING.heartbeat_s)
    assert is_waiting == waits


def test_a_candidate_that_makes_progress_is_awaited_until_it_is_silent_or_gone() -> None:
    """P46: while `awaits_other(sender)` is true, the pre-votes of `sender` are refused."""
    election = new_election()
    assert not election.awaits_other(sender=3, now=T0)

    # Node 2 reports progress in its phase 1. That blocks node 3 for one election timeout.
    election.wait_for(candidate=2, now=T0)
    assert (election.awaits_other(sender=2, now=T0), election.awaits_other(sender=3, now=T0)) == (False, True)
    assert election.awaits_other(sender=3, now=T0 + TIMING.election_timeout_s - 0.001)
    assert not election.awaits_other(sender=3, now=T0 + TIMING.election_timeout_s + 0.001)

    # Only the death of node 2 ends the wait early.
    election.on_down(3)
    assert election.awaits_other(sender=3, now=T0)
    election.on_down(2)
    assert not election.awaits_other(sender=3, now=T0)


def test_a_node_defers_to_a_better_informed_peer_only_once() -> None:
    """P20b: if a lagging node always deferred, there would be no leader when only it reaches a quorum.

    A lagging node calls `defer` to let its peers campaign first. It returns whether the node waits.
    """
    election = new_election()
    now = T0 + LONG_S

    # The first call delays the pre-vote by `election_jitter_s`. The second call is refused.
    assert election.defer(now)
    assert not election.may_start_pre_vote(now)
    assert election.may_start_pre_vote(now + TIMING.election_jitter_s)
    assert not election.defer(now + LONG_S)

    # After a leader was heard, the node may defer once more.
    election.hear_leader(2, LOW, now)
    assert election.defer(now)


def test_a_single_node_wins_its_pre_vote_at_once() -> None:
    election = new_election(nodes=1)
    election.start_pre_vote(T0)
    assert election.is_granted()


def test_a_change_of_members_cancels_the_pre_vote() -> None:
    """P17: replies of old and new members must not add up to a quorum.

    Nodes 1 and 4 are a quorum of the new members, but the pre-vote began under the old ones.
    """
    election = new_election()
    attempt = election.start_pre_vote(T0)
    election.on_members(Quorums.of([1, 4, 5]))
    election.on_pre_vote_reply(sender=4, attempt=attempt)
    assert not election.is_granted()


def test_once_the_leader_of_a_higher_ballot_is_gone_one_of_a_lower_is_heard() -> None:
    """P17: a lower ballot is ignored only while the leader of the higher one is there.

    After a change of members, the former members may elect a leader whose ballot exceeds that of the real one.
    """
    election = new_election()
    election.hear_leader(3, HIGH, T0)
    assert not election.hear_leader(2, LOW, T0)
    election.on_gone(3, T0)
    assert election.hear_leader(2, LOW, T0)
    assert election.leader == 2


def test_a_rival_is_awaited_only_while_it_is_heard_and_never_beyond_the_patience() -> None:
    """P19: a rival has announced a campaign, but is still syncing its ballot. If its disk hangs, no Prepare comes."""
    election = new_election()

    # One announcement makes us wait for one election timeout.
    election.on_rival(LOW, T0)
    assert election.awaits_rival(patience_s=LONG_S, now=T0 + 0.9 * TIMING.election_timeout_s)
    assert not election.awaits_rival(patience_s=LONG_S, now=T0 + 1.1 * TIMING.election_timeout_s)

    # A fresh announcement of the same ballot does not help, because `patience_s` counts from the first.
    election.on_rival(LOW, T0 + LONG_S + 1)
    assert not election.awaits_rival(patience_s=LONG_S, now=T0 + LONG_S + 1)
