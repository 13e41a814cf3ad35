"""Promises, votes and used ballots must survive a crash (P64, P65, P3, P5).

Each new leader proposes a no-op, so values begin in slot 2. `cluster.chosen` holds what a quorum has voted for, and a
node's commit slot says how far that node knows it.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import NOOP, Ballot
from paxoskv.paxos.messages import Accept, Accepted, Prepare, Promise
from paxoskv.paxos.replica import Role
from tests.paxos.steps import assert_all_nodes_caught_up
from tests.paxos.world import Cluster

pytestmark = pytest.mark.core


def restart_node_2_between_its_promise_and_an_old_accept(cluster: Cluster) -> None:
    """Node 2 promises node 3, crashes, and gets a late Accept of the former leader."""
    cluster.elect(1)

    # Node 3 is elected by node 2, while an Accept of node 1 is still on the wire.
    cluster.propose(1, b"late")
    cluster.start_phase1(3)
    cluster.deliver(Prepare, to=2)
    cluster.deliver(Promise)
    assert cluster.leaders() == [1, 3], "node 1 does not know that it is replaced"

    # That Accept reaches node 2 after a restart.
    cluster.restart(2)
    cluster.deliver(Accept, to=2, frm=1)
    cluster.deliver_all()


def test_a_promise_survives_a_restart() -> None:
    """P64: node 2 promises node 3, restarts, and then gets an old Accept of node 1 for slot 2.

    If it had forgotten its promise, both the old value and the no-op of node 3 would be chosen there.
    """
    cluster = Cluster()
    restart_node_2_between_its_promise_and_an_old_accept(cluster)
    assert cluster.leaders() == [3]
    assert cluster.chosen[2] == NOOP


def test_the_oracle_catches_an_acceptor_that_forgets_its_promise() -> None:
    """P3: the oracle, which checks the rules of Paxos at each step of these tests, must be able to fail.

    Node 2 forgets its promise to a new leader, and votes for an old Accept. That chooses a value in slot 2, where the
    new leader has proposed another one.
    """
    cluster = Cluster(forgetful=True)  # A restart erases the node's disk.
    with pytest.raises(AssertionError, match="P2b: slot 2 is chosen"):
        restart_node_2_between_its_promise_and_an_old_accept(cluster)


def restart_the_last_live_voter_and_elect_node_3(cluster: Cluster) -> None:
    """A value is chosen by nodes 1 and 2; node 2 crashes, and elects node 3, which never heard of it."""
    cluster.elect(1)
    cluster.cut(1, 3)
    cluster.write(1, b"chosen")
    cluster.crash(1)
    cluster.restart(2)
    cluster.elect(3)


def test_a_vote_survives_a_restart() -> None:
    """P64: node 2 is the only surviving voter of slot 2. If it forgot, the new leader 3 would put a no-op there.

    Nodes 1 and 2 choose the value without node 3. Then node 1 dies, and node 2 restarts and elects node 3.
    """
    cluster = Cluster()
    restart_the_last_live_voter_and_elect_node_3(cluster)
    assert cluster.chosen[2] == b"chosen"
    assert cluster.commit_slots()[3] > 2  # Node 3 has committed that slot, and its own no-op after it.


def test_the_oracle_catches_an_acceptor_that_forgets_its_vote() -> None:
    """P3: the oracle, which checks the rules of Paxos at each step of these tests, must be able to fail.

    The last live voter of a chosen value forgets it, so the next leader proposes a no-op in its slot.
    """
    cluster = Cluster(forgetful=True)  # A restart erases the node's disk.
    another_value_proposed_or_chosen = r"P2b|I1"
    with pytest.raises(AssertionError, match=another_value_proposed_or_chosen):
        restart_the_last_live_voter_and_elect_node_3(cluster)


def test_an_acceptor_sends_accepted_only_after_its_vote_is_synced() -> None:
    """P64: a crash could erase a vote that is only in memory."""
    cluster = Cluster()
    cluster.elect(1)

    # The quorum needs node 2, whose disk does not sync.
    cluster.crash(3)
    cluster.pause_syncs(2)
    slot = cluster.propose(1, b"x")
    cluster.deliver_all()
    assert slot not in cluster.chosen

    # The sync releases its answer.
    cluster.resume_syncs(2)
    cluster.deliver_all()
    assert cluster.chosen[slot] == b"x"


def test_the_leaders_own_vote_counts_only_when_durable() -> None:
    """P64: a crash could erase the leader's vote just like that of a follower."""
    cluster = Cluster()
    cluster.elect(1)

    # Node 2 votes, but the quorum also needs the leader, whose disk does not sync.
    cluster.crash(3)
    cluster.pause_syncs(1)
    slot = cluster.propose(1, b"x")
    cluster.deliver_all()
    assert cluster.commit_slots()[1] == slot - 1

    # The sync completes the quorum.
    cluster.resume_syncs(1)
    assert cluster.commit_slots()[1] == slot


def test_a_leader_may_commit_without_its_own_disk_and_recovers_what_it_lost() -> None:
    cluster = Cluster()
    cluster.elect(1)

    # The two followers are a quorum, so "x" is chosen before the leader has synced it.
    cluster.pause_syncs(1)
    slot = cluster.propose(1, b"x")
    cluster.deliver_all()
    assert cluster.commit_slots()[1] == slot

    # The leader crashes, and loses its record of the slot.
    cluster.restart(1)
    assert cluster.commit_slots()[1] < slot

    # Its next phase 1 finds the value again, and its new no-op is chosen in the slot after it.
    cluster.elect(1)
    assert cluster.commit_slots()[1] > slot
    assert cluster.chosen[slot] == b"x"


def test_no_prepare_leaves_before_its_ballot_is_durable() -> None:
    """P65: a ballot lost in a crash may be used again, because nobody has ever heard of it."""
    cluster = Cluster()
    cluster.run_for(seconds=0.02)  # The nodes exchange heartbeats, but none campaigns yet.

    # Node 3 picks a ballot and promises it to itself. It cannot sync that promise, so it sends no Prepare.
    cluster.pause_syncs(3)
    cluster.start_phase1(3)
    assert not cluster.on_wire(Prepare)
    assert cluster.replica(3).promised.round == 1

    # A crash erases the ballot, and node 3 safely uses it again.
    cluster.restart(3)
    assert cluster.replica(3).promised.round == 0
    cluster.elect(3)
    assert cluster.replica(3).ballot == Ballot(round=1, node=3)


def test_a_ballot_whose_prepare_left_is_never_used_again() -> None:
    """P65: otherwise Promises from before a restart could elect the node after it."""
    cluster = Cluster()

    # Node 3 campaigns, and the Promises are delayed.
    cluster.start_phase1(3)
    first_ballot = cluster.replica(3).promised  # A candidate promises its own ballot.
    cluster.deliver(Prepare)
    late = cluster.intercept(Promise)

    # After a restart, it picks a higher ballot.
    cluster.restart(3)
    cluster.start_phase1(3)
    assert cluster.replica(3).promised > first_ballot

    # The old Promises do not elect it.
    cluster.inject(late)
    cluster.deliver(Promise)
    assert cluster.replica(3).role is Role.CANDIDATE


def test_a_ballot_that_no_peer_has_seen_yet_is_not_reused_after_a_restart() -> None:
    """P65: only the candidate's own journal can tell it that the ballot is used."""
    cluster = Cluster()

    # Node 3 campaigns, and its Prepares are delayed.
    cluster.start_phase1(3)
    first_ballot = cluster.replica(3).promised  # A candidate promises its own ballot.
    late = cluster.intercept(Prepare, frm=3)

    # After a restart, it picks a higher ballot.
    cluster.restart(3)
    cluster.start_phase1(3)
    assert cluster.replica(3).promised > first_ballot

    # Only the old Prepares arrive.
    cluster.drop(Prepare)
    cluster.inject(late)
    cluster.deliver_all()
    assert cluster.replica(3).role is not Role.LEADER, "promises for the old ballot do not count"


def test_every_campaign_uses_a_higher_ballot() -> None:
    """P65: this holds even if no peer has received the previous Prepare."""
    cluster = Cluster()
    ballots = []
    for _ in range(3):
        cluster.start_phase1(3)
        cluster.drop(Prepare)
        ballots.append(cluster.replica(3).promised)  # A candidate promises its own ballot.
    assert ballots == sorted(set(ballots)), "the ballots rise, and none is repeated"


@pytest.mark.parametrize("victim", [1, 2, 3], ids=["the leader", "the next leader", "a follower"])
@pytest.mark.parametrize("synced_votes", range(4))
def test_no_chosen_value_is_lost_in_a_crash_between_any_two_syncs(victim: int, synced_votes: int) -> None:
    """P64: a crash erases a node's unsynced votes. No chosen value may depend on them, however many they are."""
    cluster = Cluster()
    cluster.elect(1)

    # Three values are chosen, but the victim syncs only the first `synced_votes` of its three votes.
    cluster.pause_syncs(victim)
    for value in (b"a", b"b", b"c"):
        cluster.propose(1, value)
        cluster.deliver_all()
    cluster.sync(victim, synced_votes)
    cluster.deliver_all()
    chosen_before_crash = dict(cluster.chosen)

    # The victim crashes. The next leader keeps all chosen values, and all nodes catch up.
    cluster.restart(victim)
    cluster.elect(2)
    cluster.write(2, b"d")
    for slot, value in chosen_before_crash.items():
        assert cluster.chosen[slot] == value
    assert list(cluster.chosen.values())[-1] == b"d"
    assert_all_nodes_caught_up(cluster)


def test_values_survive_a_crash_of_all_nodes() -> None:
    cluster = Cluster()
    cluster.elect(1)

    # Two values are chosen, and the Accepts of a third are still on the wire.
    cluster.write(1, b"a", b"b")
    cluster.propose(1, b"open")

    # All nodes crash, and start again. Those Accepts then arrive, so the third value is chosen too.
    for node in cluster.nodes:
        cluster.crash(node)
    for node in cluster.nodes:
        cluster.start(node)
    cluster.expect_leader(among=[1, 2, 3])
    assert [cluster.chosen[slot] for slot in (2, 3, 4)] == [b"a", b"b", b"open"]


def restart_with_damaged_vote(cluster: Cluster, node: int, slot: int) -> None:
    """The record of a vote turns out to be damaged at the node's next start."""
    cluster.crash(node)
    cluster.nodes[node].journal.damaged.add(slot)
    cluster.start(node)


def test_a_damaged_vote_is_not_an_absent_one() -> None:
    """P5: if a damaged record counted as "no vote", a new leader could overwrite a chosen value."""
    cluster = Cluster()
    cluster.elect(1)

    # Nodes 1 and 2 choose "x" without node 3.
    slot = cluster.propose(1, b"x")
    cluster.deliver(Accept, to=2)
    cluster.drop(Accept, to=3)
    cluster.deliver(Accepted)
    assert cluster.chosen[slot] == b"x"

    # Node 1 dies, and the vote of node 2 is damaged.
    cluster.crash(1)
    restart_with_damaged_vote(cluster, node=2, slot=slot)
    cluster.run_for(seconds=2.0)
    assert cluster.leaders() == [], "nodes 2 and 3 together cannot know the slot"

    # Node 1 returns with an intact vote, and node 2 is repaired.
    cluster.start(1)
    cluster.expect_leader(among=[1, 2, 3])
    cluster.run_for(seconds=0.3)
    assert cluster.chosen[slot] == b"x"
    assert cluster.replica(2).log.faulty == [], "no damaged vote is left"


def test_the_promise_implied_by_a_vote_survives_damage_to_that_vote() -> None:
    """P5, P1a: a node that votes in a ballot has thereby promised it, even if it never saw the Prepare.

    If that promise were lost with a damaged vote, the node would accept a proposal of an older ballot.
    """
    cluster = Cluster()
    cluster.elect(1)

    # An Accept of node 1 is delayed.
    slot = cluster.propose(1, b"late")
    old_accept = cluster.intercept(Accept, to=2)
    cluster.drop_all()

    # Node 1 restarts and elects node 3. Node 2 misses the Prepare, but votes for the new proposal in the same slot.
    cluster.restart(1)
    cluster.start_phase1(3)
    cluster.drop(Prepare, to=2)
    cluster.deliver_all()
    new_ballot = cluster.replica(3).ballot
    assert cluster.nodes[2].journal.votes[slot].ballot == new_ballot

    # That vote is damaged. Node 2 still refuses the old Accept.
    restart_with_damaged_vote(cluster, node=2, slot=slot)
    cluster.inject(old_accept)
    cluster.deliver(Accept, to=2, frm=1)
    assert cluster.replica(2).promised == new_ballot
    assert slot not in cluster.replica(2).log.votes
