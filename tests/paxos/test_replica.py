"""What one replica does for a single message or timer tick. It is node 1, by default of three nodes.

A replica does no I/O. Each step returns `Effects`: the records to store (`persist`), and the messages that leave at
once (`send_now`) or after the sync (`send_synced`). An empty `Effects()` means that the step has no effect.

All nodes send heartbeats, but only a leader puts a ballot into them. A node that hears no leader for the election
timeout of 0.4 s asks its peers for consent with a PreVote. It begins phase 1 only if a quorum replies.
"""

from __future__ import annotations

from collections.abc import Iterable
from random import Random

import pytest

from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, Vote
from paxoskv.paxos.effects import Effects, Note, SavePromise, SaveVote
from paxoskv.paxos.lease import NO_LEASES, LeaseTerms
from paxoskv.paxos.log import SLOT_AHEAD_MAX, Log
from paxoskv.paxos.message_validation import ROUND_JUMP_MAX, Implausible
from paxoskv.paxos.messages import (
    Accept,
    AcceptAgain,
    Accepted,
    CandidateProgress,
    CatchUp,
    DiskState,
    Eligibility,
    Envelope,
    Heartbeat,
    HeartbeatAck,
    Learn,
    Message,
    Prepare,
    PreVote,
    PreVoteReply,
    Promise,
    ReadIndex,
    ReadIndexReply,
    Rejected,
    ValueNeeded,
)
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.replica import Replica, Role, Settings
from paxoskv.paxos.timing import Timing
from tests.paxos.members import change
from tests.paxos.slow_links import SlowCluster
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster

pytestmark = pytest.mark.core

NOW = 100.0
"""The time at which a replica starts."""

ELECTION_TIME = NOW + 0.2
"""When `make_candidate` and `make_leader` hold their election. A new replica waits up to 0.1 s before it may try."""

WINDOW = 4
"""The most slots that a leader may have open. A node that lacks more chosen slots than this counts as lagging."""

LOW, MID, HIGH = Ballot(round=1, node=2), Ballot(round=2, node=2), Ballot(round=3, node=3)


def new_replica(
    log: Log | None = None, promised: Ballot = NO_BALLOT, *, nodes: int = 3, phase2: int | None = None, seed: int = 1
) -> Replica:
    settings = Settings(node=1, quorums=Quorums.of(range(1, nodes + 1), phase2), timing=Timing(), window=WINDOW)
    return Replica(settings, log or Log(), promised, Random(seed), NOW)


def sent(out: Effects, kind: type[Message]) -> list[Envelope]:
    return [envelope for envelope in out.send_now + out.send_synced if isinstance(envelope.message, kind)]


def leader_heartbeat(ballot: Ballot, commit_slot: int = 0, number: int = 1) -> Heartbeat:
    """Return a heartbeat of a leader that reaches a quorum, and knows that the slots up to `commit_slot` are chosen."""
    return Heartbeat(ballot=ballot, commit_slot=commit_slot, round=number, connected=True)


def follower_heartbeat(commit_slot: int = 0, number: int = 1) -> Heartbeat:
    return Heartbeat(ballot=NO_BALLOT, commit_slot=commit_slot, round=number, connected=True)


def promise(ballot: Ballot, commit_slot: int = 0, *, part: int = 0, parts: int = 1, votes=(), faulty=()) -> Promise:
    return Promise(
        ballot=ballot,
        part=part,
        parts=parts,
        commit_slot=commit_slot,
        compacted_slot=0,
        votes=votes,
        faulty=faulty,
        answer=1,
        known_slot=commit_slot,
    )


def log_with_damage(*, chosen_up_to: int, damaged_slot: int) -> Log:
    """Return the log of a node that has found a damaged record at its start. Its commit slot stops before that."""
    return Log(commit_slot=damaged_slot - 1, faulty=[damaged_slot], known_slot=chosen_up_to)


def ticks(start: float, stop: float) -> list[float]:
    """Return the times of a timer that runs every 10 ms, from `start` until just before `stop`."""
    return [start + count * TICK_S for count in range(round((stop - start) / TICK_S))]


def role_of(replica: Replica) -> Role:
    return replica.role


def exchange_heartbeats(replica: Replica, now: float, peers: Iterable[int]) -> None:
    """Complete a heartbeat round trip with each of `peers`."""
    beats = sent(replica.on_timer(now), Heartbeat)
    for envelope in beats:
        assert isinstance(envelope.message, Heartbeat)
        if envelope.to in peers:
            replica.on_message(
                envelope.to,
                HeartbeatAck(ballot=envelope.message.ballot, round=envelope.message.round, promised=NO_BALLOT),
                now,
            )


def start_pre_vote(replica: Replica, now: float) -> int:
    """Run the timer, which must start a pre-vote. Return the number of that attempt."""
    envelope = sent(replica.on_timer(now), PreVote)[0]
    assert isinstance(envelope.message, PreVote)
    return envelope.message.attempt


def make_candidate(replica: Replica) -> tuple[Ballot, Effects]:
    """Let the replica win a pre-vote. Return its ballot and the effects of that step."""
    exchange_heartbeats(replica, NOW, peers=[2])
    out = replica.on_message(
        sender=2, message=PreVoteReply(attempt=start_pre_vote(replica, ELECTION_TIME)), now=ELECTION_TIME
    )
    assert role_of(replica) is Role.CANDIDATE
    return replica.promised, out


def deliver_own_promise(candidate: Replica, campaign: Effects) -> None:
    """Finish the sync of a candidate's ballot, and deliver the Promise that it sends to itself."""
    [own] = sent(campaign, Promise)
    candidate.on_written(campaign.ticket, ELECTION_TIME)
    candidate.on_message(sender=1, message=own.message, now=ELECTION_TIME)


def make_leader(replica: Replica) -> tuple[Ballot, Effects]:
    """Let node 2 elect the replica. Return its ballot and the effects, which propose a no-op in slot 1."""
    ballot, campaign = make_candidate(replica)
    deliver_own_promise(replica, campaign)
    out = replica.on_message(sender=2, message=promise(ballot), now=ELECTION_TIME)
    assert role_of(replica) is Role.LEADER
    return ballot, out


def deliver_quorum_of_votes(replica: Replica, ballot: Ballot, slot: int) -> Effects:
    replica.on_message(sender=1, message=Accepted(ballot=ballot, slot=slot), now=ELECTION_TIME)
    return replica.on_message(sender=2, message=Accepted(ballot=ballot, slot=slot), now=ELECTION_TIME)


# Campaigning


def test_a_node_that_reaches_nobody_starts_no_pre_vote() -> None:
    """A node whose heartbeats get no answer could not win an election, so it does not try (P21)."""
    replica = new_replica()
    for now in ticks(NOW, NOW + 3):
        assert sent(replica.on_timer(now), PreVote) == []


def test_a_node_that_reaches_a_quorum_and_hears_no_leader_sends_a_pre_vote_to_all() -> None:
    replica = new_replica()
    exchange_heartbeats(replica, NOW, peers=[3])
    out = replica.on_timer(ELECTION_TIME)
    assert [envelope.to for envelope in sent(out, PreVote)] == [2, 3]
    assert replica.promised == NO_BALLOT, "a pre-vote raises no ballot"


def test_duplicate_and_stale_pre_vote_replies_make_no_candidate() -> None:
    """P19, P31: among five nodes, two distinct peers must answer the current attempt."""
    replica = new_replica(nodes=5)
    exchange_heartbeats(replica, NOW, peers=[2, 3])
    attempt = start_pre_vote(replica, ELECTION_TIME)

    # Node 2 answers twice, and nodes 3 and 4 answer other attempts.
    for sender, answered_attempt in ((2, attempt), (2, attempt), (3, attempt + 2), (4, 0)):
        replica.on_message(sender, PreVoteReply(attempt=answered_attempt), ELECTION_TIME)
        assert role_of(replica) is Role.FOLLOWER

    # A valid reply of node 3 completes the quorum.
    replica.on_message(sender=3, message=PreVoteReply(attempt=attempt), now=ELECTION_TIME)
    assert role_of(replica) is Role.CANDIDATE


def test_a_candidate_starts_no_further_pre_vote() -> None:
    """Until its campaign times out, a second one would only outbid the first."""
    replica = new_replica()
    make_candidate(replica)
    for now in ticks(ELECTION_TIME + TICK_S, ELECTION_TIME + TIMEOUT_S):
        assert sent(replica.on_timer(now), PreVote) == []


def test_a_lagging_node_delays_its_pre_vote_once_and_then_starts_it() -> None:
    """A lagging node would have much to fetch before it could lead, so it lets its peers campaign first (P20b).

    It must not wait for ever, because it may be the only node that reaches a quorum.
    """
    replica, delay_s = new_replica(Log(commit_slot=0)), Timing().election_jitter_s
    exchange_heartbeats(replica, NOW, peers=[2])

    # A node counts as lagging if a peer is more than WINDOW chosen slots ahead.
    replica.on_message(sender=2, message=follower_heartbeat(commit_slot=WINDOW + 1), now=ELECTION_TIME)
    assert not sent(replica.on_timer(ELECTION_TIME), PreVote)
    assert not sent(replica.on_timer(ELECTION_TIME + delay_s - TICK_S), PreVote)
    assert sent(replica.on_timer(ELECTION_TIME + delay_s), PreVote)


def test_a_node_that_is_only_slightly_behind_starts_its_pre_vote_without_delay() -> None:
    """A leader has up to WINDOW slots open at once, so even a healthy follower may be that far behind (P20b)."""
    replica = new_replica(Log(commit_slot=0))
    exchange_heartbeats(replica, NOW, peers=[2])
    replica.on_message(sender=2, message=follower_heartbeat(commit_slot=WINDOW), now=ELECTION_TIME)
    assert sent(replica.on_timer(ELECTION_TIME), PreVote)

    # It then gives its peers half an election timeout to reply.
    assert not sent(replica.on_timer(ELECTION_TIME + TIMEOUT_S / 2 - TICK_S), PreVote)


def test_a_node_campaigns_only_if_it_could_also_finish_phase_2() -> None:
    """With phase-1 quorums of 2 and phase-2 quorums of 4, one peer is enough to win and too few to lead."""
    replica = new_replica(nodes=5, phase2=4)
    exchange_heartbeats(replica, NOW, peers=[2])
    assert sent(replica.on_timer(ELECTION_TIME), PreVote) == []

    # Three peers are enough for both phases, so this node sends a PreVote to all four.
    other = new_replica(nodes=5, phase2=4)
    exchange_heartbeats(other, NOW, peers=[2, 3, 4])
    assert len(sent(other.on_timer(ELECTION_TIME), PreVote)) == 4


@pytest.mark.parametrize("first_role", [Role.FOLLOWER, Role.LEADER])
def test_incoming_heartbeats_do_not_prove_that_a_peer_is_reachable(first_role: Role) -> None:
    """A node that can receive but not send would be a useless leader, so it must not campaign or keep leading (P21)."""
    replica = new_replica()
    if first_role is Role.LEADER:
        make_leader(replica)

    # For a second, the heartbeats of node 2 arrive, but nobody answers those of the replica.
    for number, now in enumerate(ticks(ELECTION_TIME + TICK_S, ELECTION_TIME + 1), start=1):
        replica.on_message(sender=2, message=follower_heartbeat(number=number), now=now)
        assert sent(replica.on_timer(now), PreVote) == []
    assert role_of(replica) is Role.FOLLOWER


def test_a_pre_vote_is_granted_when_no_leader_is_heard() -> None:
    assert new_replica().on_message(sender=2, message=PreVote(attempt=77), now=NOW) == Effects(
        send_now=[Envelope(to=2, message=PreVoteReply(attempt=77))]
    )


def test_a_pre_vote_is_refused_while_a_connected_leader_is_heard() -> None:
    """P20, P21: a leader's heartbeat protects it for one election timeout, which is 0.4 s."""
    replica = new_replica()
    replica.on_message(sender=2, message=leader_heartbeat(LOW), now=NOW)
    assert replica.on_message(sender=3, message=PreVote(attempt=77), now=NOW + 0.39) == Effects()
    assert replica.on_message(sender=3, message=PreVote(attempt=77), now=NOW + 0.41) == Effects(
        send_now=[Envelope(to=3, message=PreVoteReply(attempt=77))]
    )


def test_a_leader_without_a_quorum_is_no_reason_to_refuse_a_pre_vote() -> None:
    """P20a: `connected=False` says that the leader reaches no quorum."""
    replica = new_replica()
    replica.on_message(sender=2, message=Heartbeat(ballot=LOW, commit_slot=0, round=1, connected=False), now=NOW)
    assert replica.leader is None
    assert sent(replica.on_message(sender=3, message=PreVote(attempt=77), now=NOW), PreVoteReply)


def test_a_leader_refuses_a_pre_vote() -> None:
    """It sends no reply, and only leaves a note for operators. A comparison of `Effects` ignores notes."""
    replica = new_replica()
    make_leader(replica)
    out = replica.on_message(sender=3, message=PreVote(attempt=77), now=ELECTION_TIME)
    assert out == Effects()
    assert out.notes == (Note("consent refused: a leader is heard", "node 3 asks, and node 1 leads"),)


def test_winning_a_pre_vote_makes_a_candidate_with_a_durable_new_ballot() -> None:
    """P65: the Prepares leave only after the ballot is synced."""
    replica = new_replica(promised=Ballot(round=6, node=3))
    ballot, out = make_candidate(replica)
    assert ballot == Ballot(round=7, node=1)
    assert out.persist == [SavePromise(ballot)]
    assert out.send_now == []
    assert [envelope.to for envelope in out.send_synced if isinstance(envelope.message, Prepare)] == [2, 3]
    assert out.role_changed


def test_phase_1_begins_after_the_last_readable_chosen_slot() -> None:
    """A candidate needs the value of a damaged slot again, so its Prepare must cover that slot too (P12, P5)."""
    replica = new_replica(log_with_damage(chosen_up_to=9, damaged_slot=4))
    _, out = make_candidate(replica)
    prepares = [envelope.message for envelope in out.send_synced if isinstance(envelope.message, Prepare)]
    assert {prepare.from_slot for prepare in prepares} == {4}


def test_a_new_ballot_is_above_every_ballot_heard_of() -> None:
    """P65, P19: an ack and a rejection reveal a peer's promises of rounds 8 and 9, so the campaign uses round 10."""
    replica = new_replica()
    replica.on_message(
        sender=2, message=HeartbeatAck(ballot=NO_BALLOT, round=1, promised=Ballot(round=8, node=3)), now=NOW
    )
    replica.on_message(
        sender=2, message=Rejected(ballot=Ballot(round=1, node=1), promised=Ballot(round=9, node=3)), now=NOW
    )
    ballot, _ = make_candidate(replica)
    assert ballot == Ballot(round=10, node=1)


def test_a_node_with_a_stalled_disk_does_not_campaign() -> None:
    """A candidate must sync its ballot before it sends a Prepare, so the campaign would get nowhere (P18)."""
    replica = new_replica()

    # The node voted more than an election timeout ago. The test never reports that write as synced.
    long_ago = NOW - 2.5 * TIMEOUT_S
    replica.on_message(sender=2, message=Accept(ballot=LOW, slot=1, value=b"x", commit_slot=0), now=long_ago)

    # The leader has been silent since, and the node reaches a quorum. With a good disk, it would now send PreVotes.
    exchange_heartbeats(replica, NOW, peers=[2])
    assert sent(replica.on_timer(NOW + 0.3), PreVote) == []


def test_a_candidate_without_answers_gives_up() -> None:
    replica = new_replica()
    make_candidate(replica)
    deadline = ELECTION_TIME + TIMEOUT_S

    replica.on_timer(deadline - TICK_S)
    assert role_of(replica) is Role.CANDIDATE

    out = replica.on_timer(deadline + TICK_S)
    assert role_of(replica) is Role.FOLLOWER
    assert out.role_changed


def test_a_leader_has_no_lease_when_leases_are_turned_off() -> None:
    """A lease lets a leader answer reads without asking a quorum (P24).

    The leader of a single-node cluster needs no peer to grant one, so only the setting keeps it from having a lease.
    """
    cluster = Cluster(nodes=1, lease=NO_LEASES)
    cluster.elect(1)
    leader = cluster.replica(1)
    assert leader.log.commit_slot == 1, "the leader's opening no-op is chosen, which a lease also requires"
    assert not leader.has_lease(cluster.now)


@pytest.mark.parametrize(
    "message",
    [
        Prepare(ballot=HIGH, from_slot=1),
        Accept(ballot=HIGH, slot=1, value=b"x", commit_slot=0),
        leader_heartbeat(HIGH),
    ],
    ids=["prepare", "accept", "heartbeat"],
)
@pytest.mark.parametrize("role", [Role.CANDIDATE, Role.LEADER])
def test_a_higher_ballot_deposes(role: Role, message: Message) -> None:
    replica = new_replica()
    if role is Role.CANDIDATE:
        make_candidate(replica)
    else:
        make_leader(replica)

    # Our ballot is of round 1, and HIGH is of round 3.
    out = replica.on_message(sender=3, message=message, now=ELECTION_TIME)
    assert role_of(replica) is Role.FOLLOWER
    assert out.role_changed
    assert not replica.can_propose()


def test_a_rejection_of_our_ballot_deposes_a_rejection_of_another_does_not() -> None:
    """The first rejection is for a lower ballot than the leader's, as a late answer to an old campaign would be."""
    replica = new_replica()
    ballot, _ = make_leader(replica)
    replica.on_message(sender=3, message=Rejected(ballot=Ballot(round=0, node=1), promised=HIGH), now=ELECTION_TIME)
    assert role_of(replica) is Role.LEADER
    replica.on_message(sender=3, message=Rejected(ballot=ballot, promised=HIGH), now=ELECTION_TIME)
    assert role_of(replica) is Role.FOLLOWER


def test_a_heartbeat_ack_with_a_higher_promise_deposes_the_leader() -> None:
    """Its sender rejects this leader's ballot, and can take part again only after a new election."""
    replica = new_replica()
    ballot, _ = make_leader(replica)
    replica.on_message(sender=3, message=HeartbeatAck(ballot=ballot, round=1, promised=HIGH), now=ELECTION_TIME)
    assert role_of(replica) is Role.FOLLOWER


def test_a_node_that_promised_another_candidate_delays_its_own_pre_vote() -> None:
    """P19: that candidate gets time to win before it is outbid."""
    replica = new_replica()
    exchange_heartbeats(replica, NOW, peers=[2])
    replica.on_message(sender=2, message=Prepare(ballot=LOW, from_slot=1), now=NOW + 0.1)

    # Without that Prepare, this tick would start a pre-vote.
    assert sent(replica.on_timer(ELECTION_TIME), PreVote) == []


# Leading


def test_a_new_leader_announces_itself_at_once() -> None:
    """Its peers learn of it from heartbeats, and the rest of its own node from `role_changed`."""
    replica = new_replica()
    ballot, out = make_leader(replica)
    assert [envelope.to for envelope in sent(out, Heartbeat)] == [2, 3]
    assert out.role_changed
    assert replica.leader == 1
    assert replica.ballot == ballot


def test_a_new_leader_opens_its_leadership_with_a_noop() -> None:
    """Reads wait until the leader has committed a new slot. Without the no-op, they would wait for a client's write."""
    ballot, out = make_leader(new_replica())
    noop = Accept(ballot=ballot, slot=1, value=NOOP, commit_slot=0)
    assert sent(out, Accept) == [Envelope(to=2, message=noop), Envelope(to=3, message=noop)]

    # The leader votes too: it stores its vote, and sends itself an Accepted after the sync.
    assert out.persist == [SaveVote(slot=1, vote=Vote(ballot, NOOP), commit_slot=0)]
    assert out.send_synced == [Envelope(to=1, message=Accepted(ballot=ballot, slot=1))]


def test_accepts_leave_before_the_leaders_own_disk_write() -> None:
    """All nodes can then sync at the same time. The leader's own vote still counts only after its sync."""
    replica = new_replica()
    ballot, _ = make_leader(replica)
    slot, out = replica.propose(b"x", ELECTION_TIME)
    assert slot == 2, "slot 1 holds the new leader's no-op"
    assert out.send_now == [Envelope(peer, Accept(ballot=ballot, slot=2, value=b"x", commit_slot=0)) for peer in (2, 3)]
    assert out.persist == [SaveVote(slot=2, vote=Vote(ballot, b"x"), commit_slot=0)]
    assert out.send_synced == [Envelope(to=1, message=Accepted(ballot=ballot, slot=2))]


def test_a_slot_is_reported_as_chosen_once_and_a_further_vote_changes_nothing() -> None:
    """The votes of nodes 1 and 2 choose the opening no-op. That of node 3 comes afterwards."""
    replica = new_replica()
    ballot, _ = make_leader(replica)
    assert deliver_quorum_of_votes(replica, ballot, slot=1).chosen == [(1, NOOP)]
    assert replica.on_message(sender=3, message=Accepted(ballot=ballot, slot=1), now=ELECTION_TIME) == Effects()


def test_proposing_without_leading_is_a_bug() -> None:
    with pytest.raises(AssertionError, match="without leading"):
        new_replica().propose(b"x", NOW)


def test_proposing_beyond_the_window_is_a_bug() -> None:
    replica = new_replica()
    make_leader(replica)

    # The opening no-op and three values fill the window of four slots.
    for _ in range(3):
        assert replica.can_propose()
        replica.propose(b"x", ELECTION_TIME)
    assert not replica.can_propose()
    with pytest.raises(AssertionError, match="full window"):
        replica.propose(b"x", ELECTION_TIME)


def test_a_candidate_learns_what_others_know_before_it_leads() -> None:
    """A Promise omits the votes in slots that its sender knows to be chosen (P15).

    A candidate that took those slots for empty would overwrite them, so it fetches their values first.
    """
    replica = new_replica()
    ballot, campaign = make_candidate(replica)
    deliver_own_promise(replica, campaign)

    # The Promise of node 2 completes the quorum, but says that slots 1 and 2 are chosen. A CatchUp asks for them.
    out = replica.on_message(sender=2, message=promise(ballot, commit_slot=2), now=ELECTION_TIME)
    assert role_of(replica) is Role.CANDIDATE
    assert out.send_now == [Envelope(to=2, message=CatchUp(from_slot=1, to_slot=2))]

    both_values = Learn(commit_slot=2, compacted_slot=0, votes=((1, Vote(LOW, b"a")), (2, Vote(LOW, b"b"))))
    out = replica.on_message(sender=2, message=both_values, now=ELECTION_TIME + 0.1)
    assert out.chosen == [(1, b"a"), (2, b"b")]
    assert role_of(replica) is Role.LEADER
    assert replica.next_slot == 4, "the new leader has proposed its no-op in slot 3"


def test_learning_gives_a_candidate_more_time() -> None:
    """A candidate must fetch all chosen values before it leads, which may take longer than one timeout (P20b)."""
    replica = new_replica()
    make_candidate(replica)
    first_deadline = ELECTION_TIME + TIMEOUT_S

    value_of_slot_1 = Learn(commit_slot=9, compacted_slot=0, votes=((1, Vote(LOW, b"a")),))
    replica.on_message(sender=2, message=value_of_slot_1, now=first_deadline - 0.1)
    replica.on_timer(first_deadline + 0.2)
    assert role_of(replica) is Role.CANDIDATE


def test_installing_a_snapshot_gives_a_candidate_more_time() -> None:
    """A candidate that is far behind needs a peer's snapshot. It should not give up just after that progress (P15)."""
    replica = new_replica()
    ballot, _ = make_candidate(replica)
    first_deadline = ELECTION_TIME + TIMEOUT_S

    # A snapshot of slots 1 to 9 is installed, from a peer that has promised our ballot.
    replica.on_state(slot=9, promised=ballot, now=first_deadline - 0.1)
    replica.on_timer(first_deadline + 0.2)
    assert role_of(replica) is Role.CANDIDATE


def test_a_useless_learn_message_gives_a_candidate_no_more_time() -> None:
    """Only progress extends a campaign. Otherwise late and repeated messages could keep a stuck one alive (P19)."""
    replica = new_replica(Log(commit_slot=0))
    make_candidate(replica)
    deadline = ELECTION_TIME + TIMEOUT_S

    # Chosen values are learned in order, so the candidate needs slot 1 next.
    value_of_slot_7 = Learn(commit_slot=9, compacted_slot=0, votes=((7, Vote(LOW, b"g")),))
    replica.on_message(sender=2, message=value_of_slot_7, now=deadline - 0.1)
    replica.on_timer(deadline + TICK_S)
    assert role_of(replica) is Role.FOLLOWER


def test_a_leader_without_a_quorum_steps_down() -> None:
    """It can get nothing chosen, so its clients should look for another leader."""
    replica = new_replica()
    make_leader(replica)
    last_contact = NOW  # Node 2 answered a heartbeat then, before the election. No later one is answered.
    soon_after_timeout = last_contact + TIMEOUT_S + 0.09

    for now in ticks(ELECTION_TIME, soon_after_timeout):
        replica.on_timer(now)
    assert role_of(replica) is Role.FOLLOWER
    assert not replica.on_timer(soon_after_timeout).role_changed, "the next tick reports no further change"


def test_a_leader_whose_disk_stands_still_steps_down() -> None:
    """A leader with a hung disk still sends heartbeats, so its peers would never replace it by themselves (P18)."""
    replica = new_replica()
    ballot, _ = make_leader(replica)

    # Both peers vote for the leader's opening no-op. The test never reports the leader's own vote as synced.
    for peer in (2, 3):
        replica.on_message(peer, Accepted(ballot=ballot, slot=1), ELECTION_TIME)
    disk_counts_as_hung_at = ELECTION_TIME + TIMEOUT_S + Timing().hung_s

    # All links keep working. The leader resigns only for a successor, so node 2 reports that it could take over.
    node_2_can_lead = Eligibility(disk=DiskState(is_hung=False), able=(2,))
    for now in ticks(ELECTION_TIME, disk_counts_as_hung_at + 0.2):
        exchange_heartbeats(replica, now, peers=[2, 3])
        replica.on_message(sender=2, message=node_2_can_lead, now=now)
    assert role_of(replica) is Role.FOLLOWER


def test_a_report_that_the_disk_has_space_does_not_disturb_the_leader() -> None:
    """P9: such a report can come at any time, even if the disk was never full."""
    replica = new_replica()
    make_leader(replica)
    replica.on_disk_full(is_full=False, now=ELECTION_TIME)
    assert role_of(replica) is Role.LEADER


def test_stepping_down_is_told_to_the_others_with_the_next_tick() -> None:
    replica = new_replica()
    make_leader(replica)
    replica.step_down(ELECTION_TIME + TICK_S)

    # A heartbeat without a ballot says that its sender does not lead.
    beats = sent(replica.on_timer(ELECTION_TIME + 2 * TICK_S), Heartbeat)
    ballots = [(beat.to, beat.message.ballot) for beat in beats if isinstance(beat.message, Heartbeat)]
    assert ballots == [(2, NO_BALLOT), (3, NO_BALLOT)]


@pytest.mark.parametrize(
    "late_reply",
    [
        Learn(commit_slot=1, compacted_slot=0, votes=((1, Vote(LOW, b"a")),)),
        ReadIndexReply(request=1, ballot=Ballot(round=0, node=2), read_slot=9, commit_slot=9),
    ],
    ids=["to a request for chosen values", "to a read request"],
)
def test_a_leader_ignores_the_commit_slots_of_other_nodes(late_reply: Message) -> None:
    """A leader commits a slot only by counting votes, or it could mistake another leader's choice for its own proposal.

    Each reply answers a request from its time as a follower, and says by `commit_slot` that slot 1 is chosen.
    """
    replica = new_replica()
    make_leader(replica)  # Its no-op in slot 1 has no votes yet.
    assert replica.on_message(sender=2, message=late_reply, now=ELECTION_TIME) == Effects()


def test_an_unanswered_accept_is_repeated_to_a_peer_within_reach() -> None:
    """A lost Accept could leave its slot open for ever. Repeating it to an unreachable peer would be wasted."""
    replica = new_replica()
    ballot, _ = make_leader(replica)  # It sends the Accept of its no-op to nodes 2 and 3, and neither votes.
    votes_due_at = ELECTION_TIME + Timing().repeat_s

    # Only node 2 answers heartbeats.
    exchange_heartbeats(replica, votes_due_at - 0.1, peers=[2])
    accepts = sent(replica.on_timer(votes_due_at + TICK_S), Accept)
    assert accepts == [Envelope(to=2, message=Accept(ballot=ballot, slot=1, value=NOOP, commit_slot=0))]


# Following


def test_a_heartbeat_is_answered_with_our_promise_and_followed() -> None:
    """The answer echoes the heartbeat's ballot and number. Its promise tells the leader whether it has been outbid."""
    replica = new_replica(promised=LOW)
    out = replica.on_message(sender=2, message=leader_heartbeat(LOW, number=5), now=NOW)
    assert out == Effects(
        send_now=[Envelope(to=2, message=HeartbeatAck(ballot=LOW, round=5, promised=LOW))],
        role_changed=True,  # This flag also reports a new leader.
    )
    assert replica.leader == 2
    assert replica.ballot == LOW


def test_a_heartbeat_below_our_promise_is_answered_but_not_followed() -> None:
    """The answer tells the old leader that it has been outbid. What it knows to be chosen is still worth fetching."""
    replica = new_replica(Log(commit_slot=0), promised=HIGH)
    out = replica.on_message(sender=2, message=leader_heartbeat(LOW, commit_slot=4, number=5), now=NOW)

    answer = Envelope(to=2, message=HeartbeatAck(ballot=LOW, round=5, promised=HIGH))
    request_for_chosen_values = Envelope(to=2, message=CatchUp(from_slot=1, to_slot=4))
    assert out == Effects(send_now=[answer, request_for_chosen_values])
    assert replica.leader is None


@pytest.mark.parametrize(("sender", "owner"), [(3, 2), (2, 3)])
def test_a_heartbeat_with_a_ballot_that_its_sender_does_not_own_is_not_followed(sender: int, owner: int) -> None:
    replica = new_replica()
    replica.on_message(sender, leader_heartbeat(Ballot(round=1, node=owner)), NOW)
    assert replica.leader is None


def test_heartbeats_leave_at_their_interval_however_often_the_timer_runs() -> None:
    replica, interval_ms = new_replica(), round(Timing().heartbeat_s * 1000)

    # The timer runs every millisecond for two intervals.
    beats = [len(sent(replica.on_timer(NOW + ms / 1000), Heartbeat)) for ms in range(2 * interval_ms)]
    assert sum(beats) == 2 * 2, "two rounds, to two peers"


def test_a_candidate_whose_process_is_gone_is_awaited_no_more() -> None:
    """A node ignores the PreVotes of rivals while the candidate that it promised is still at work (P46).

    If that went on after the candidate's death, it would delay the next election.
    """
    replica = new_replica()

    # Node 2 has our promise, and its CandidateProgress says that its campaign makes progress. So node 3 is refused.
    replica.on_message(sender=2, message=Prepare(ballot=LOW, from_slot=1), now=NOW)
    replica.on_message(sender=2, message=CandidateProgress(ballot=LOW), now=NOW)
    assert replica.on_message(sender=3, message=PreVote(attempt=77), now=NOW) == Effects()

    # Node 2 dies, and the same PreVote is granted.
    replica.on_peer_down(2, NOW)
    assert sent(replica.on_message(sender=3, message=PreVote(attempt=77), now=NOW), PreVoteReply)


def test_a_peer_whose_process_is_gone_is_not_heard() -> None:
    """`hears` is true of a peer that has answered recently. The news of its death ends that without a timeout."""
    replica = new_replica()
    exchange_heartbeats(replica, NOW, peers=[2, 3])
    replica.on_peer_down(3, NOW)
    assert replica.hears(2, NOW)
    assert not replica.hears(3, NOW)


def test_a_heartbeat_announces_only_readable_chosen_slots() -> None:
    """Peers may ask a node for any value up to the commit slot in its heartbeats, so that excludes damage (P5)."""
    replica = new_replica(log_with_damage(chosen_up_to=9, damaged_slot=4))
    heartbeats = sent(replica.on_timer(NOW), Heartbeat)
    assert {envelope.message.commit_slot for envelope in heartbeats} == {3}


def test_a_leader_that_leads_no_more_is_forgotten_at_once() -> None:
    replica = new_replica()
    replica.on_message(sender=2, message=leader_heartbeat(LOW), now=NOW)

    # A heartbeat without a ballot says that its sender has stepped down.
    out = replica.on_message(
        sender=2, message=Heartbeat(ballot=NO_BALLOT, commit_slot=0, round=2, connected=False), now=NOW + 0.01
    )
    assert replica.leader is None
    assert replica.ballot == NO_BALLOT
    assert out.role_changed, "this flag also reports the loss of the leader"


def test_a_follower_gives_up_a_silent_leader_and_fails_its_pending_reads() -> None:
    """A follower needs the leader's reply to serve a read. Failing the read lets the client try elsewhere (P31)."""
    replica = new_replica()
    replica.on_message(sender=2, message=leader_heartbeat(LOW), now=NOW)
    read_at = NOW + 0.3
    replica.read(token=11, now=read_at)

    # Nothing more arrives. The follower waits for the election timeout, plus a random part of the jitter.
    gives_up_by = NOW + TIMEOUT_S + Timing().election_jitter_s
    steps = [replica.on_timer(now) for now in ticks(read_at + TICK_S, gives_up_by + TICK_S)]
    assert replica.leader is None
    assert [token for step in steps for token in step.reads_failed] == [11]
    assert sum(step.role_changed for step in steps) == 1, "the loss of the leader is reported once"


@pytest.mark.parametrize(
    "late_accept",
    [
        Accept(ballot=LOW, slot=2, value=b"x", commit_slot=1),
        AcceptAgain(ballot=LOW, slot=2, of=NO_BALLOT, commit_slot=1),
    ],
    ids=["with its value", "with only a reference to its value"],
)
def test_an_accept_of_a_deposed_leader_is_rejected_and_its_commit_slot_ignored(late_accept: Message) -> None:
    """A valid Accept would also make the node follow its sender, and commit the vote in slot 1 (`commit_slot=1`).

    One below the node's promise has no effect but its rejection (P20, P14).
    """
    replica = new_replica(Log(commit_slot=0, open_votes={1: Vote(LOW, b"a")}), promised=HIGH)
    out = replica.on_message(sender=2, message=late_accept, now=NOW)
    assert out == Effects(send_now=[Envelope(to=2, message=Rejected(ballot=LOW, promised=HIGH))])
    assert replica.leader is None


def test_accept_again_gets_a_vote_and_names_the_leader_like_an_accept() -> None:
    """An AcceptAgain saves sending a large value twice. It proposes the value that the ballot `of` proposed (P46)."""
    replica = new_replica(Log(commit_slot=0, open_votes={2: Vote(LOW, b"b")}), promised=LOW)
    out = replica.on_message(sender=2, message=AcceptAgain(ballot=MID, slot=2, of=LOW, commit_slot=0), now=NOW)
    assert out.persist[-1] == SaveVote(slot=2, vote=Vote(MID, b"b"), commit_slot=0)
    assert replica.leader == 2


def test_accept_again_commits_slots_like_an_accept() -> None:
    """An AcceptAgain is an Accept that refers to the value of the earlier ballot `of` instead of carrying it (P46).

    It also tells the follower, by `commit_slot`, how far the log is chosen.
    """
    replica = new_replica(Log(commit_slot=0, open_votes={1: Vote(LOW, b"a"), 2: Vote(LOW, b"b")}), promised=LOW)

    # The node votes for both values again, under the new leader's ballot MID.
    for slot in (2, 1):
        replica.on_message(sender=2, message=AcceptAgain(ballot=MID, slot=slot, of=LOW, commit_slot=0), now=NOW)

    # One message is repeated, and now says that both slots are chosen.
    out = replica.on_message(sender=2, message=AcceptAgain(ballot=MID, slot=2, of=LOW, commit_slot=2), now=NOW)
    assert out.chosen == [(1, b"a"), (2, b"b")]


def test_a_leader_whose_process_is_gone_is_forgotten_at_once() -> None:
    """Waiting for a dead leader's timeout would delay the election. `role_changed` reports the loss of the leader."""
    replica = new_replica()
    replica.on_message(sender=2, message=leader_heartbeat(LOW), now=NOW)
    assert not replica.on_peer_down(3, NOW).role_changed
    assert replica.on_peer_down(2, NOW).role_changed
    assert replica.leader is None


def test_an_accept_gets_a_vote_names_the_leader_and_commits_earlier_slots() -> None:
    """The Accept for slot 2 also says that slot 1 is chosen, which saves a separate commit message."""
    replica = new_replica(Log(commit_slot=0, open_votes={1: Vote(LOW, b"a")}), promised=LOW)
    out = replica.on_message(sender=2, message=Accept(ballot=LOW, slot=2, value=b"b", commit_slot=1), now=NOW)
    assert out == Effects(
        persist=[SaveVote(slot=2, vote=Vote(LOW, b"b"), commit_slot=0)],  # The node votes before it commits slot 1.
        ticket=1,  # This is its first disk write.
        send_synced=[Envelope(to=2, message=Accepted(ballot=LOW, slot=2))],
        chosen=[(1, b"a")],
        role_changed=True,  # It knew no leader, and now follows node 2.
    )


def test_without_a_leader_anybody_who_knows_more_is_asked() -> None:
    """Node 3 does not lead, but its heartbeat shows four chosen slots that this node lacks."""
    replica = new_replica()
    out = replica.on_message(sender=3, message=follower_heartbeat(commit_slot=4), now=NOW)
    assert sent(out, CatchUp) == [Envelope(to=3, message=CatchUp(from_slot=1, to_slot=4))]


def test_promise_ids_differ_after_a_restart() -> None:
    """A large Promise is sent in parts, which the candidate matches by the ID in their field `answer`.

    If a restarted node used the same IDs again, parts of two different Promises could be combined (P12, P31).
    """

    def id_of_first_promise(replica: Replica) -> int:
        [envelope] = replica.on_message(sender=2, message=Prepare(ballot=LOW, from_slot=1), now=NOW).send_synced
        assert isinstance(envelope.message, Promise)
        return envelope.message.answer

    before_restart, after_restart = new_replica(seed=1), new_replica(seed=2)  # Each process has its own random seed.
    assert id_of_first_promise(before_restart) != id_of_first_promise(after_restart)


# Reads


def test_a_follower_passes_a_read_on_and_answers_when_it_has_the_slot() -> None:
    replica = new_replica(Log(commit_slot=0, open_votes={1: Vote(LOW, b"a")}), promised=LOW)
    replica.on_message(sender=2, message=leader_heartbeat(LOW), now=NOW)

    # The follower asks the leader which slot the read has to see.
    [envelope] = replica.read(token=11, now=NOW).send_now
    assert isinstance(envelope.message, ReadIndex)

    # The reply names slot 1 and also commits it, so the read is ready.
    out = replica.on_message(
        sender=2,
        message=ReadIndexReply(request=envelope.message.request, ballot=LOW, read_slot=1, commit_slot=1),
        now=NOW + 0.01,
    )
    assert out == Effects(chosen=[(1, b"a")], reads_ready=[11])


def test_a_read_without_a_leader_fails_at_once() -> None:
    assert new_replica().read(token=11, now=NOW) == Effects(reads_failed=[11])


def test_a_read_that_waits_behind_a_lost_request_gets_a_request_of_its_own() -> None:
    """A follower asks the leader to confirm its reads, with one ReadIndex request at a time on a fast link.

    If a request is lost, the reads that queue behind it must neither fail with it nor wait for ever.
    """
    replica, first_read, queued_read = new_replica(), 11, 12
    replica.on_message(sender=2, message=leader_heartbeat(LOW), now=NOW)
    replica.read(first_read, now=NOW)
    replica.read(queued_read, now=NOW + 0.1)

    # The leader is still alive when the first request times out.
    deadline = NOW + TIMEOUT_S
    replica.on_message(sender=2, message=leader_heartbeat(LOW, number=2), now=deadline)
    out = replica.on_timer(deadline + TICK_S)
    assert out.reads_failed == [first_read]

    # The same tick has sent a new request. Its reply names no slot to wait for.
    [envelope] = sent(out, ReadIndex)
    reply = ReadIndexReply(request=envelope.message.request, ballot=LOW, read_slot=0, commit_slot=0)
    assert replica.on_message(sender=2, message=reply, now=deadline + 2 * TICK_S).reads_ready == [queued_read]


def test_a_change_of_leader_fails_a_followers_reads() -> None:
    replica = new_replica()
    replica.on_message(sender=2, message=leader_heartbeat(LOW), now=NOW)
    replica.read(token=11, now=NOW)

    # The read still waits for the reply of node 2 when node 3 appears as the new leader.
    out = replica.on_message(sender=3, message=leader_heartbeat(HIGH), now=NOW)
    assert out.reads_failed == [11]


def test_stepping_down_fails_the_leaders_reads() -> None:
    """P23: a read can be confirmed only by the leadership in which it began."""
    replica = new_replica()
    make_leader(replica)
    replica.read(token=11, now=ELECTION_TIME)
    assert replica.step_down(ELECTION_TIME).reads_failed == [11]


def test_a_leader_confirms_a_read_with_a_round_of_its_own() -> None:
    """An answer to a heartbeat from before the read does not prove that this node still led when the read arrived."""
    replica = new_replica()
    ballot, _ = make_leader(replica)
    deliver_quorum_of_votes(replica, ballot, slot=1)  # A leader serves reads only after its no-op is chosen.

    # The read starts a new round of heartbeats.
    beats = sent(replica.read(token=11, now=ELECTION_TIME), Heartbeat)
    assert len(beats) == 2
    message = beats[0].message
    assert isinstance(message, Heartbeat)

    # An answer to the previous round does not confirm it. An answer to this round does.
    old_ack = HeartbeatAck(ballot=ballot, round=message.round - 1, promised=ballot)
    new_ack = HeartbeatAck(ballot=ballot, round=message.round, promised=ballot)
    assert replica.on_message(sender=3, message=old_ack, now=ELECTION_TIME).reads_ready == []
    assert replica.on_message(sender=3, message=new_ack, now=ELECTION_TIME).reads_ready == [11]


# What no correct peer sends (H14)


BALLOT_OF_NODE_3, HUGE_BALLOT = Ballot(round=5, node=3), Ballot(round=1 << 62, node=2)
IMPOSSIBLE_FROM_NODE_2 = {
    "prepare with another node's ballot": Prepare(ballot=BALLOT_OF_NODE_3, from_slot=1),
    "accept with another node's ballot": Accept(ballot=BALLOT_OF_NODE_3, slot=1, value=b"x", commit_slot=0),
    "accept again with another node's ballot": AcceptAgain(BALLOT_OF_NODE_3, slot=1, of=NO_BALLOT, commit_slot=0),
    "progress report with another node's ballot": CandidateProgress(ballot=BALLOT_OF_NODE_3),
    "prepare one round above the limit": Prepare(ballot=Ballot(ROUND_JUMP_MAX + 1, node=2), from_slot=1),
    "accept with a huge ballot": Accept(ballot=HUGE_BALLOT, slot=1, value=b"x", commit_slot=0),
    "heartbeat with a huge ballot": leader_heartbeat(HUGE_BALLOT),
    "ack with a huge promise": HeartbeatAck(ballot=NO_BALLOT, round=1, promised=HUGE_BALLOT),
    "rejection with a huge promise": Rejected(ballot=LOW, promised=HUGE_BALLOT),
    "promise with a vote too far ahead": promise(LOW, votes=((2 + SLOT_AHEAD_MAX, Vote(LOW, b"x")),)),
    "promise with a damaged slot too far ahead": promise(LOW, faulty=(1 << 62,)),
    "second part of a promise that has one part": promise(LOW, part=1, parts=1),
    "first part of a promise that has no parts": promise(LOW, part=0, parts=0),
}


@pytest.mark.parametrize("message", IMPOSSIBLE_FROM_NODE_2.values(), ids=list(IMPOSSIBLE_FROM_NODE_2))
def test_an_implausible_message_is_refused_and_changes_nothing(message: Message) -> None:
    """Otherwise one damaged message could use up all ballots, or make a leader fill an endless gap with no-ops."""
    replica = new_replica()
    with pytest.raises(Implausible):
        replica.on_message(sender=2, message=message, now=NOW)
    assert replica.promised == NO_BALLOT
    assert replica.log.votes == {}

    next_ballot, _ = make_candidate(replica)
    assert next_ballot == Ballot(round=1, node=1), "the node does not try to outbid the refused message"


def test_the_largest_allowed_jump_of_a_ballots_round_is_promised() -> None:
    """A round may exceed the highest known one, here 0, by ROUND_JUMP_MAX. More counts as a damaged message."""
    replica = new_replica()
    replica.on_message(sender=2, message=Prepare(ballot=Ballot(ROUND_JUMP_MAX, node=2), from_slot=1), now=NOW)
    assert replica.promised == Ballot(ROUND_JUMP_MAX, node=2)


@pytest.mark.parametrize("message", [ValueNeeded(ballot=Ballot(round=1, node=1), slot=1), ReadIndex(request=1)])
def test_a_former_leader_ignores_requests_for_a_leader(message):
    """`ValueNeeded` asks the leader for the value of a slot, and `ReadIndex` asks it to confirm a read."""
    restarted = new_replica(promised=Ballot(round=1, node=1))  # It has led under this ballot, and now follows.
    assert restarted.on_message(sender=2, message=message, now=NOW) == Effects()


def test_a_node_outside_the_voters_says_why_it_would_not_lead():
    settings = Settings(node=4, quorums=Quorums.of([1, 2, 3]), timing=Timing())
    replica = Replica(settings, Log(), NO_BALLOT, Random(1), NOW)
    assert replica.why_not_leading(NOW) == "it has no vote"


def test_a_node_with_a_damaged_record_says_why_it_would_not_lead():
    replica = new_replica(log_with_damage(chosen_up_to=1, damaged_slot=1))
    assert replica.why_not_leading(NOW) == "it repairs its journal"


def test_a_lagging_node_says_why_it_would_not_lead():
    """A node that lacks more than WINDOW chosen slots declines a transfer of leadership, and gives this reason."""
    replica, lag = new_replica(Log(commit_slot=0)), WINDOW + 1
    replica.on_message(sender=2, message=leader_heartbeat(LOW, commit_slot=lag), now=NOW)
    assert replica.why_not_leading(NOW) == f"it is {lag} slots behind"


# Timing


def idle_cluster_led_by_node_1(lease: LeaseTerms = NO_LEASES) -> Cluster:
    """Return an idle cluster that node 1 leads. All its nodes have just exchanged heartbeats."""
    cluster = Cluster(lease=lease)
    cluster.elect(1)
    cluster.now += 2 * Timing().heartbeat_s
    cluster.run_timers()
    cluster.deliver_all()
    return cluster


def seconds_until_next_tick(cluster: Cluster, node: int) -> float:
    """Return how long `node` can do without a timer tick."""
    return cluster.replica(node).idle_until_s(cluster.now) - cluster.now


@pytest.mark.parametrize(
    ("silence_s", "is_outage"),
    [(0.9 * TIMEOUT_S, False), (1.1 * TIMEOUT_S, True)],
    ids=["shorter than the election timeout", "longer than the election timeout"],
)
def test_a_leader_records_an_outage_that_ends_before_its_next_timer_tick(silence_s: float, is_outage: bool) -> None:
    """Clients cannot renew their leases while the leader has no quorum, so that time must not count against them (P18).

    If only the timer looked for such outages, a paused leader could miss one, and expire leases early.
    """
    cluster = idle_cluster_led_by_node_1()
    leader = cluster.replica(1)
    cluster.now += silence_s  # No timer runs, and no message is sent.

    # A read makes the leader exchange heartbeats with a quorum again, still without a timer tick.
    cluster.read(node=1)
    cluster.deliver_all()
    assert leader.is_in_touch(cluster.now)

    last_outage_ended_at = leader.alone_s
    has_recorded_outage = last_outage_ended_at == cluster.now
    assert has_recorded_outage == is_outage


def test_a_proposal_is_repeated_only_when_its_votes_are_overdue() -> None:
    cluster = idle_cluster_led_by_node_1()
    cluster.propose(1, b"v")

    # No vote arrives. The Accepts to both peers are repeated just after `repeat_s`, and not again right away.
    leader, repeat_s = cluster.replica(1), Timing().repeat_s
    assert sent(leader.on_timer(cluster.now + 0.9 * repeat_s), Accept) == []
    assert len(sent(leader.on_timer(cluster.now + 1.1 * repeat_s), Accept)) == 2
    assert sent(leader.on_timer(cluster.now + 1.2 * repeat_s), Accept) == []


def test_a_follower_read_succeeds_on_very_slow_links() -> None:
    """Node 1 leads. Timeouts grow with the measured round trip, so a read may take longer than the usual 0.4 s."""
    cluster = SlowCluster()
    trip_s, margin_s = 3 * TIMEOUT_S, 10 * TICK_S

    # The round trip rises in two steps to three election timeouts.
    cluster.slow_down(trip_s=TIMEOUT_S)
    cluster.slow_down(trip_s=trip_s)
    cluster.run_for(seconds=8)  # The nodes forget their earlier, shorter measurements.

    # The read needs two round trips: from the follower to the leader, and from the leader to a quorum.
    token = cluster.read(node=2)
    cluster.run_for(seconds=2 * trip_s + margin_s)
    assert cluster.read_results[token] == "ready"


@pytest.mark.parametrize(("round_trip_s", "must_wait"), [(0.02, True), (0.16, False)], ids=["fast links", "slow links"])
def test_a_leader_proposes_beside_a_slow_slot_only_if_its_links_are_slow(round_trip_s: float, must_wait: bool) -> None:
    """When a slot takes long to be chosen, the leader has to decide whether to propose the next one already.

    On slow links, that hides the network's delay. On fast links, the disks are the likely cause, and a further proposal
    would only queue for them.
    """
    cluster = SlowCluster()  # Node 1 leads.
    cluster.slow_down(round_trip_s)
    cluster.propose(1, b"v")

    # A second later, no vote of a peer has arrived.
    wait_before_next_proposal_s = cluster.replica(1).pause_s(now=cluster.now + 1)
    assert (wait_before_next_proposal_s > 0) == must_wait


@pytest.mark.parametrize(
    ("lease", "leader_interval_s"),
    [(NO_LEASES, Timing().idle_leader_s), (LeaseTerms(length_s=0.2, drift_max=0.01), Timing().heartbeat_s)],
    ids=["without a read lease", "with a read lease"],
)
def test_an_idle_node_sleeps_until_its_next_heartbeat(lease: LeaseTerms, leader_interval_s: float) -> None:
    """Idle nodes save processor time with longer intervals between their heartbeats (P58).

    A leader with a read lease keeps the normal interval, because its heartbeats renew the lease.
    """
    cluster = idle_cluster_led_by_node_1(lease)
    assert seconds_until_next_tick(cluster, node=1) == pytest.approx(leader_interval_s)
    assert seconds_until_next_tick(cluster, node=2) == pytest.approx(Timing().idle_follower_s)


@pytest.mark.parametrize("node", [1, 2], ids=["leader", "follower"])
def test_a_node_does_not_sleep_while_a_read_is_open(node: int) -> None:
    """An idle node skips timer ticks. This one needs them, in case the messages for the read are lost (P58)."""
    cluster = idle_cluster_led_by_node_1()
    cluster.read(node)  # Its messages are not delivered.
    assert seconds_until_next_tick(cluster, node) == 0


@pytest.mark.parametrize("node", [1, 2], ids=["leader", "follower"])
def test_a_node_does_not_sleep_while_a_sync_is_open(node: int) -> None:
    """An idle node skips timer ticks. This one needs them to notice that its disk hangs (P58)."""
    cluster = idle_cluster_led_by_node_1()
    cluster.pause_syncs(node)
    cluster.write(1, b"v")  # The other two nodes choose the value, so only the sync of this node's vote is left.
    assert seconds_until_next_tick(cluster, node) == 0


def test_a_leader_does_not_sleep_during_a_write_or_a_transfer() -> None:
    """P58: its timer repeats the messages that were lost."""
    cluster = idle_cluster_led_by_node_1()
    cluster.propose(1, b"v")
    assert seconds_until_next_tick(cluster, node=1) == 0

    # The write completes, and the leader begins to transfer its leadership to node 2.
    cluster.deliver_all()
    cluster.replica(1).hand_over(successor=2, now=cluster.now)
    assert seconds_until_next_tick(cluster, node=1) == 0


def test_a_leader_does_not_sleep_while_members_change() -> None:
    """A change of members takes effect only a fixed number of slots after its own.

    Without writes, the leader's timer fills those slots with no-ops, so skipping ticks would delay the change (P58).
    """
    cluster = idle_cluster_led_by_node_1()
    cluster.propose(1, change(members=(1, 2)))
    cluster.deliver_all()
    assert cluster.replica(1).members == (1, 2, 3), "the removal of node 3 is chosen, but not in effect yet"
    assert seconds_until_next_tick(cluster, node=1) == 0


def test_a_node_knows_how_many_chosen_slots_a_peer_lacks() -> None:
    """Changes of members use this number to judge whether a peer is up to date."""
    replica = new_replica(Log(commit_slot=5))
    assert replica.behind(peer=2) is None, "the peer has not reported yet"

    replica.on_message(sender=2, message=follower_heartbeat(commit_slot=2), now=NOW)
    assert replica.behind(peer=2) == 3

    replica.on_message(sender=2, message=follower_heartbeat(commit_slot=5), now=NOW)
    assert replica.behind(peer=2) == 0

    replica.on_message(sender=2, message=follower_heartbeat(commit_slot=9), now=NOW)
    assert replica.behind(peer=2) == 0, "a peer that is ahead lacks nothing"
