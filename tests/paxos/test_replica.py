"""What one replica, node 1, does for a single message or timer tick.

Each step returns `Effects`: `persist` holds the records to store, `send_now` the messages that leave at once, and
`send_synced` those that wait for the sync. The election timeout is 0.4 s. A heartbeat carries the sender's ballot if it
leads, and NO_BALLOT otherwise. It says `connected` if the sender reaches a quorum.

`new_replica(log, promised)` starts at NOW, as one of three nodes by default. It may begin a pre-vote after at most
0.1 s, if a quorum has answered its heartbeats (`exchange_heartbeats`). `make_candidate` and `make_leader` give it that
role at NOW + 0.2, and return (ballot, effects). A new leader has an open no-op in slot 1, and sends its own votes to
itself. The ballots LOW < MID < HIGH belong to nodes 2, 2 and 3.

`role_changed` also reports a change of the known leader. A CatchUp requests chosen values, and a Learn carries them. A
read is identified by a token. `sleep_s` is the time until a node needs its next timer tick.

A pre-vote asks the peers for consent before a ballot is raised. A PreVoteReply grants it, and silence refuses it. The
`round` of a heartbeat is its serial number. In a `Log`, `commit_slot` ends the readable chosen slots, `known_slot` ends
all chosen slots, and `faulty` lists damaged records. The last tests use a whole `Cluster`, whose `deliver_all` delivers all
messages (see `tests.paxos.world`).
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
LOW, MID, HIGH = Ballot(round=1, node=2), Ballot(round=2, node=2), Ballot(round=3, node=3)


def new_replica(
    log: Log | None = None, promised: Ballot = NO_BALLOT, *, nodes: int = 3, phase2: int | None = None, seed: int = 1
) -> Replica:
    settings = Settings(node=1, quorums=Quorums.of(range(1, nodes + 1), phase2), timing=Timing(), window=4)
    return Replica(settings, log or Log(), promised, Random(seed), NOW)


def sent(out: Effects, kind: type[Message]) -> list[Envelope]:
    return [envelope for envelope in out.send_now + out.send_synced if isinstance(envelope.message, kind)]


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
    """Let the replica win a pre-vote at NOW + 0.2. Return its ballot and the effects of that step."""
    exchange_heartbeats(replica, NOW, peers=[2])
    out = replica.on_message(sender=2, message=PreVoteReply(attempt=start_pre_vote(replica, NOW + 0.2)), now=NOW + 0.2)
    assert role_of(replica) is Role.CANDIDATE
    return replica.promised, out


def make_leader(replica: Replica) -> tuple[Ballot, Effects]:
    """Let node 2 elect the replica at NOW + 0.2. Return its ballot and the effects, which propose a no-op in slot 1."""
    ballot, out = make_candidate(replica)
    own = next(envelope.message for envelope in out.send_synced if isinstance(envelope.message, Promise))
    replica.on_written(out.ticket, NOW + 0.2)
    replica.on_message(sender=1, message=own, now=NOW + 0.2)
    out = replica.on_message(
        sender=2,
        message=Promise(
            ballot=ballot, part=0, parts=1, commit_slot=0, compacted_slot=0, votes=(), faulty=(), answer=1, known_slot=0
        ),
        now=NOW + 0.2,
    )
    assert role_of(replica) is Role.LEADER
    return ballot, out


def deliver_quorum_of_votes(replica: Replica, ballot: Ballot, slot: int) -> Effects:
    replica.on_message(sender=1, message=Accepted(ballot=ballot, slot=slot), now=NOW + 0.2)
    return replica.on_message(sender=2, message=Accepted(ballot=ballot, slot=slot), now=NOW + 0.2)


# Campaigning


def test_a_node_that_reaches_nobody_starts_no_pre_vote() -> None:
    """P21: its heartbeats get no answer for three seconds."""
    replica = new_replica()
    outs = [replica.on_timer(NOW + ms / 1000) for ms in range(0, 3000, 10)]
    assert not any(sent(out, PreVote) for out in outs)


def test_a_node_that_reaches_a_quorum_and_hears_no_leader_sends_a_pre_vote_to_all() -> None:
    replica = new_replica()
    exchange_heartbeats(replica, NOW, peers=[3])
    out = replica.on_timer(NOW + 0.2)
    assert [envelope.to for envelope in sent(out, PreVote)] == [2, 3]
    assert replica.promised == NO_BALLOT, "a pre-vote raises no ballot"


def test_duplicate_and_stale_pre_vote_replies_make_no_candidate() -> None:
    """P19, P31: among five nodes, two distinct peers must answer the current attempt."""
    replica = new_replica(nodes=5)
    exchange_heartbeats(replica, NOW, peers=[2, 3])
    attempt = start_pre_vote(replica, NOW + 0.2)

    # Node 2 answers twice, and nodes 3 and 4 answer other attempts.
    for sender, answered_attempt in ((2, attempt), (2, attempt), (3, attempt + 2), (4, 0)):
        replica.on_message(sender, PreVoteReply(attempt=answered_attempt), NOW + 0.2)
        assert role_of(replica) is Role.FOLLOWER

    # A valid reply of node 3 completes the quorum.
    replica.on_message(sender=3, message=PreVoteReply(attempt=attempt), now=NOW + 0.2)
    assert role_of(replica) is Role.CANDIDATE


def test_a_candidate_starts_no_further_pre_vote() -> None:
    """A second campaign would outbid its own first one."""
    replica = new_replica()
    make_candidate(replica)

    # The timer runs every 10 ms, until just before the campaign times out at NOW + 0.6.
    assert not any(sent(replica.on_timer(NOW + ms / 1000), PreVote) for ms in range(210, 600, 10))


def test_a_lagging_node_delays_its_pre_vote_once_and_then_starts_it() -> None:
    """P20b: an up-to-date peer should win, but the lagging node may be the only one that reaches a quorum."""
    for ahead, is_laggard in ((4, False), (5, True)):
        replica = new_replica()
        exchange_heartbeats(replica, NOW, peers=[2])

        # Node 2 knows `ahead` more chosen slots. A node lags if that exceeds its window of four open proposals.
        replica.on_message(
            sender=2, message=Heartbeat(ballot=NO_BALLOT, commit_slot=ahead, round=1, connected=True), now=NOW + 0.2
        )

        # A node that does not lag sends its PreVotes at once. One that lags waits for `election_jitter_s`, 0.2 s.
        asks_at_once = bool(sent(replica.on_timer(NOW + 0.2), PreVote))
        assert asks_at_once == (not is_laggard)
        assert not sent(replica.on_timer(NOW + 0.2 + 0.19), PreVote)
        if is_laggard:
            assert sent(replica.on_timer(NOW + 0.2 + Timing().election_jitter_s), PreVote)


def test_a_node_campaigns_only_if_it_could_also_finish_phase_2() -> None:
    """With phase-1 quorums of 2 and phase-2 quorums of 4, one peer is enough to win and too few to lead."""
    replica = new_replica(nodes=5, phase2=4)
    exchange_heartbeats(replica, NOW, peers=[2])
    assert sent(replica.on_timer(NOW + 0.2), PreVote) == []

    # Three peers are enough for both phases, so this node sends a PreVote to all four.
    other = new_replica(nodes=5, phase2=4)
    exchange_heartbeats(other, NOW, peers=[2, 3, 4])
    assert len(sent(other.on_timer(NOW + 0.2), PreVote)) == 4


def test_incoming_heartbeats_do_not_prove_that_a_peer_is_reachable() -> None:
    """P21: the link may work in one direction only."""
    follower, leader = new_replica(), new_replica()
    make_leader(leader)

    # Both get heartbeats for a second, but no answers to their own. Neither campaigns, and the leader resigns.
    for ms in range(210, 1200, 10):
        for replica in (follower, leader):
            replica.on_message(
                sender=2,
                message=Heartbeat(ballot=NO_BALLOT, commit_slot=0, round=ms, connected=True),
                now=NOW + ms / 1000,
            )
            assert sent(replica.on_timer(NOW + ms / 1000), PreVote) == []
    assert role_of(leader) is Role.FOLLOWER


def test_a_pre_vote_is_granted_when_no_leader_is_heard() -> None:
    assert new_replica().on_message(sender=2, message=PreVote(attempt=77), now=NOW) == Effects(
        send_now=[Envelope(to=2, message=PreVoteReply(attempt=77))]
    )


def test_a_pre_vote_is_refused_while_a_connected_leader_is_heard() -> None:
    """P20, P21: a leader's heartbeat protects it for one election timeout, which is 0.4 s."""
    replica = new_replica()
    replica.on_message(sender=2, message=Heartbeat(ballot=LOW, commit_slot=0, round=1, connected=True), now=NOW)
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
    out = replica.on_message(sender=3, message=PreVote(attempt=77), now=NOW + 0.2)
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
    """P12, P5: the slots up to 9 are chosen, but slot 4 is damaged, so the peers have to report from there on."""
    replica = new_replica(Log(commit_slot=3, open_votes={}, faulty=[4], compacted_slot=0, known_slot=9))
    _, out = make_candidate(replica)
    assert {envelope.message.from_slot for envelope in out.send_synced if isinstance(envelope.message, Prepare)} == {4}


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
    """P18: it could not sync its own ballot."""
    replica = new_replica()

    # This vote is a second old and still not synced. A disk counts as stalled after one election timeout.
    replica.on_message(sender=2, message=Accept(ballot=LOW, slot=1, value=b"x", commit_slot=0), now=NOW - 1)

    # The node reaches a quorum, and that leader has long been silent, so only the disk prevents a pre-vote.
    exchange_heartbeats(replica, NOW, peers=[2])
    assert sent(replica.on_timer(NOW + 0.3), PreVote) == []


def test_a_candidate_without_answers_gives_up() -> None:
    replica = new_replica()
    make_candidate(replica)

    # The campaign began at NOW + 0.2, and times out 0.4 s later.
    replica.on_timer(NOW + 0.59)
    assert role_of(replica) is Role.CANDIDATE
    out = replica.on_timer(NOW + 0.61)
    assert role_of(replica) is Role.FOLLOWER
    assert out.role_changed


def test_a_leader_has_no_lease_when_leases_are_turned_off() -> None:
    """P24: a lease lets a leader read without asking its peers. `new_replica` has leases turned off."""
    replica = new_replica(nodes=1)

    # The only node leads and commits its opening no-op. It is a quorum by itself, and still has no lease.
    replica._become_candidate(NOW, Effects())
    replica._become_leader(replica.promised, recovered=[], now=NOW, out=Effects())
    replica.on_message(sender=1, message=Accepted(ballot=replica.promised, slot=1), now=NOW)
    assert replica.log.commit_slot == 1
    assert not replica.has_lease(NOW)


@pytest.mark.parametrize(
    "message",
    [
        Prepare(ballot=HIGH, from_slot=1),
        Accept(ballot=HIGH, slot=1, value=b"x", commit_slot=0),
        Heartbeat(ballot=HIGH, commit_slot=0, round=1, connected=True),
    ],
)
@pytest.mark.parametrize("role", [Role.CANDIDATE, Role.LEADER])
def test_a_higher_ballot_deposes(role: Role, message: Message) -> None:
    replica = new_replica()
    if role is Role.CANDIDATE:
        make_candidate(replica)
    else:
        make_leader(replica)

    # Our ballot is of round 1, and HIGH is of round 3.
    out = replica.on_message(sender=3, message=message, now=NOW + 0.2)
    assert role_of(replica) is Role.FOLLOWER
    assert out.role_changed
    assert not replica.can_propose()


def test_a_rejection_of_our_ballot_deposes_a_rejection_of_another_does_not() -> None:
    """The first rejection is for a lower ballot than the leader's, as a late answer to an old campaign would be."""
    replica = new_replica()
    ballot, _ = make_leader(replica)
    replica.on_message(sender=3, message=Rejected(ballot=Ballot(round=0, node=1), promised=HIGH), now=NOW + 0.2)
    assert role_of(replica) is Role.LEADER
    replica.on_message(sender=3, message=Rejected(ballot=ballot, promised=HIGH), now=NOW + 0.2)
    assert role_of(replica) is Role.FOLLOWER


def test_a_heartbeat_ack_with_a_higher_promise_deposes_the_leader() -> None:
    """Its sender rejects this leader's ballot, and can take part again only after a new election."""
    replica = new_replica()
    ballot, _ = make_leader(replica)
    replica.on_message(sender=3, message=HeartbeatAck(ballot=ballot, round=1, promised=HIGH), now=NOW + 0.2)
    assert role_of(replica) is Role.FOLLOWER


def test_a_node_that_promised_another_candidate_delays_its_own_pre_vote() -> None:
    """P19: that candidate gets time to win before it is outbid."""
    replica = new_replica()
    exchange_heartbeats(replica, NOW, peers=[2])
    replica.on_message(sender=2, message=Prepare(ballot=LOW, from_slot=1), now=NOW + 0.1)

    # Without that Prepare, this tick would start a pre-vote.
    assert sent(replica.on_timer(NOW + 0.2), PreVote) == []


# Leading


def test_a_new_leader_says_so_and_opens_its_leadership_with_a_noop() -> None:
    replica = new_replica()
    ballot, out = make_leader(replica)
    assert [envelope.to for envelope in sent(out, Heartbeat)] == [2, 3]
    noop = Accept(ballot=ballot, slot=1, value=NOOP, commit_slot=0)
    assert sent(out, Accept) == [Envelope(to=2, message=noop), Envelope(to=3, message=noop)]
    assert out.persist == [SaveVote(slot=1, vote=Vote(ballot, NOOP), commit_slot=0)]
    assert out.send_synced == [Envelope(to=1, message=Accepted(ballot=ballot, slot=1))]
    assert (replica.leader, replica.ballot, out.role_changed) == (1, ballot, True)


def test_accepts_leave_before_the_leaders_own_disk_write() -> None:
    """All nodes can then sync at the same time. The leader's own vote still counts only after its sync."""
    replica = new_replica()
    ballot, _ = make_leader(replica)
    slot, out = replica.propose(b"x", NOW + 0.2)
    assert slot == 2
    assert out.send_now == [Envelope(peer, Accept(ballot=ballot, slot=2, value=b"x", commit_slot=0)) for peer in (2, 3)]
    assert out.persist == [SaveVote(slot=2, vote=Vote(ballot, b"x"), commit_slot=0)]
    assert out.send_synced == [Envelope(to=1, message=Accepted(ballot=ballot, slot=2))]


def test_a_slot_is_reported_as_chosen_once_and_a_further_vote_changes_nothing() -> None:
    """The votes of nodes 1 and 2 choose the opening no-op. That of node 3 comes afterwards."""
    replica = new_replica()
    ballot, _ = make_leader(replica)
    assert deliver_quorum_of_votes(replica, ballot, slot=1).chosen == [(1, NOOP)]
    assert replica.on_message(sender=3, message=Accepted(ballot=ballot, slot=1), now=NOW + 0.2) == Effects()


def test_proposing_without_leading_is_a_bug() -> None:
    with pytest.raises(AssertionError, match="without leading"):
        new_replica().propose(b"x", NOW)


def test_proposing_beyond_the_window_is_a_bug() -> None:
    replica = new_replica()
    make_leader(replica)

    # The opening no-op and three values fill the window of four slots.
    for _ in range(3):
        assert replica.can_propose()
        replica.propose(b"x", NOW + 0.2)
    assert not replica.can_propose()
    with pytest.raises(AssertionError, match="full window"):
        replica.propose(b"x", NOW + 0.2)


def test_a_candidate_learns_what_others_know_before_it_leads() -> None:
    """P15: a Promise has no votes for chosen slots, so the candidate must fetch those values."""
    replica = new_replica()
    ballot, out = make_candidate(replica)

    # The candidate syncs its ballot, and gets its own Promise.
    replica.on_written(out.ticket, NOW + 0.2)
    for envelope in out.send_synced:
        if envelope.to == 1:
            replica.on_message(sender=1, message=envelope.message, now=NOW + 0.2)

    # The Promise of node 2 completes the quorum, but says that slots 1 and 2 are chosen.
    out = replica.on_message(
        sender=2,
        message=Promise(
            ballot=ballot, part=0, parts=1, commit_slot=2, compacted_slot=0, votes=(), faulty=(), answer=1, known_slot=2
        ),
        now=NOW + 0.2,
    )
    assert role_of(replica) is Role.CANDIDATE
    assert out.send_now == [Envelope(to=2, message=CatchUp(from_slot=1, to_slot=2))]

    # The candidate leads once it has them, and proposes its no-op in slot 3.
    out = replica.on_message(
        sender=2,
        message=Learn(commit_slot=2, compacted_slot=0, votes=((1, Vote(LOW, b"a")), (2, Vote(LOW, b"b")))),
        now=NOW + 0.3,
    )
    assert out.chosen == [(1, b"a"), (2, b"b")]
    assert role_of(replica) is Role.LEADER
    assert replica.next_slot == 4


def test_learning_gives_a_candidate_more_time() -> None:
    """P20b: a candidate that is far behind needs many Learn messages to catch up."""
    replica = new_replica()
    make_candidate(replica)

    # Without this progress, the campaign would time out at NOW + 0.6.
    replica.on_message(
        sender=2, message=Learn(commit_slot=9, compacted_slot=0, votes=((1, Vote(LOW, b"a")),)), now=NOW + 0.5
    )
    replica.on_timer(NOW + 0.8)
    assert role_of(replica) is Role.CANDIDATE


def test_a_state_transfer_gives_a_candidate_more_time() -> None:
    """P15: `on_state` reports that a peer's snapshot is installed. That progress restarts the campaign's timeout."""
    replica = new_replica()
    ballot, _ = make_candidate(replica)

    # Without the snapshot, the campaign would time out at NOW + 0.6.
    replica.on_state(slot=9, promised=ballot, now=NOW + 0.5)
    replica.on_timer(NOW + 0.8)
    assert role_of(replica) is Role.CANDIDATE


def test_a_useless_learn_message_gives_a_candidate_no_more_time() -> None:
    """P19: otherwise late and repeated messages could keep a stuck campaign alive."""
    replica = new_replica()
    make_candidate(replica)

    # The candidate needs slot 1 and not slot 7, so it still times out at NOW + 0.6.
    replica.on_message(
        sender=2, message=Learn(commit_slot=9, compacted_slot=0, votes=((7, Vote(LOW, b"g")),)), now=NOW + 0.5
    )
    replica.on_timer(NOW + 0.61)
    assert role_of(replica) is Role.FOLLOWER


def test_a_leader_without_a_quorum_steps_down() -> None:
    replica = new_replica()
    make_leader(replica)

    # No heartbeat is answered after NOW, so the leader resigns at about NOW + 0.4. The ticks go on to NOW + 0.49.
    last_tick = Effects()
    for ms in range(200, 500, 10):
        last_tick = replica.on_timer(NOW + ms / 1000)
    assert role_of(replica) is Role.FOLLOWER
    assert not last_tick.role_changed, "it stepped down when the timeout was over, not in the last step"


def test_a_leader_whose_disk_stands_still_steps_down() -> None:
    """P18: a leader resigns for a hung disk if another node can take over.

    A disk counts as hung after 8.4 s without a finished write. `DiskState()` describes a good disk.
    """
    replica = new_replica()
    ballot, _ = make_leader(replica)

    # Both peers vote for the no-op, while the leader's own vote is never synced.
    for peer in (2, 3):
        replica.on_message(peer, Accepted(ballot=ballot, slot=1), NOW + 0.2)

    # For over eight seconds, the links work and node 2 reports that it is able to lead.
    for ms in range(200, 8_800, 10):
        exchange_heartbeats(replica, NOW + ms / 1000, peers=[2, 3])
        replica.on_message(sender=2, message=Eligibility(disk=DiskState(), able=(2,)), now=NOW + ms / 1000)
    assert role_of(replica) is Role.FOLLOWER


def test_a_report_that_the_disk_has_space_does_not_disturb_the_leader() -> None:
    """P9: such a report can come at any time, even if the disk was never full."""
    replica = new_replica()
    make_leader(replica)
    replica.on_disk_full(is_full=False, now=NOW + 0.2)
    assert role_of(replica) is Role.LEADER


def test_stepping_down_is_told_to_the_others_with_the_next_tick() -> None:
    replica = new_replica()
    make_leader(replica)
    replica.step_down(NOW + 0.21)

    # A heartbeat without a ballot says that its sender does not lead.
    beats = sent(replica.on_timer(NOW + 0.22), Heartbeat)
    ballots = [(beat.to, beat.message.ballot) for beat in beats if isinstance(beat.message, Heartbeat)]
    assert ballots == [(2, NO_BALLOT), (3, NO_BALLOT)]


def test_a_leader_ignores_the_commit_slots_of_other_nodes() -> None:
    """A leader commits slots only by counting votes.

    Both messages are late answers from its time as a follower. Their `commit_slot` covers its open slot 1.
    """
    replica = new_replica()
    make_leader(replica)
    learn = Learn(commit_slot=1, compacted_slot=0, votes=((1, Vote(LOW, b"a")),))
    read_reply = ReadIndexReply(request=1, ballot=Ballot(round=0, node=2), read_slot=9, commit_slot=9)
    assert replica.on_message(sender=2, message=learn, now=NOW + 0.2) == Effects()
    assert replica.on_message(sender=2, message=read_reply, now=NOW + 0.2) == Effects()


def test_an_unanswered_accept_is_repeated_to_a_peer_within_reach() -> None:
    """The Accept was sent at NOW + 0.2, and counts as lost 0.2 s later."""
    replica = new_replica()
    ballot, _ = make_leader(replica)

    # Nobody has voted for the opening no-op, and only node 2 answers heartbeats.
    exchange_heartbeats(replica, NOW + 0.3, peers=[2])
    accepts = sent(replica.on_timer(NOW + 0.41), Accept)
    assert accepts == [Envelope(to=2, message=Accept(ballot=ballot, slot=1, value=NOOP, commit_slot=0))]


# Following


def test_a_heartbeat_is_answered_with_our_promise_and_followed() -> None:
    replica = new_replica(promised=LOW)
    out = replica.on_message(sender=2, message=Heartbeat(ballot=LOW, commit_slot=0, round=5, connected=True), now=NOW)
    assert out == Effects(
        send_now=[Envelope(to=2, message=HeartbeatAck(ballot=LOW, round=5, promised=LOW))], role_changed=True
    )
    assert (replica.leader, replica.ballot) == (2, LOW)


def test_a_heartbeat_below_our_promise_is_answered_but_not_followed() -> None:
    """The node still asks the deposed leader for slots 1 to 4, because chosen values may come from anybody."""
    replica = new_replica(promised=HIGH)
    out = replica.on_message(sender=2, message=Heartbeat(ballot=LOW, commit_slot=4, round=5, connected=True), now=NOW)
    assert out == Effects(
        send_now=[
            Envelope(to=2, message=HeartbeatAck(ballot=LOW, round=5, promised=HIGH)),
            Envelope(to=2, message=CatchUp(from_slot=1, to_slot=4)),
        ]
    )
    assert replica.leader is None


@pytest.mark.parametrize(("sender", "ballot"), [(3, LOW), (2, HIGH)])
def test_a_heartbeat_with_a_ballot_that_its_sender_does_not_own_is_not_followed(sender: int, ballot: Ballot) -> None:
    replica = new_replica()
    replica.on_message(sender, Heartbeat(ballot=ballot, commit_slot=0, round=5, connected=True), NOW)
    assert replica.leader is None


def test_heartbeats_leave_at_their_interval_however_often_the_timer_runs() -> None:
    replica, interval_ms = new_replica(), round(Timing().heartbeat_s * 1000)

    # The timer runs every millisecond for two intervals.
    beats = [len(sent(replica.on_timer(NOW + ms / 1000), Heartbeat)) for ms in range(2 * interval_ms)]
    assert sum(beats) == 2 * 2, "two rounds, to two peers"


def test_a_candidate_whose_process_is_gone_is_awaited_no_more() -> None:
    """P46: a slow phase 1 is protected from rivals only while its candidate lives."""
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
    assert (replica.hears(2, NOW), replica.hears(3, NOW)) == (True, False)


def test_a_heartbeat_announces_only_readable_chosen_slots() -> None:
    """P5: nobody should ask it for chosen values that it cannot read.

    The slots up to 9 are chosen, but the record of slot 4 is damaged.
    """
    replica = new_replica(Log(commit_slot=3, open_votes={}, faulty=[4], compacted_slot=0, known_slot=9))
    beats = sent(replica.on_timer(NOW), Heartbeat)
    assert {envelope.message.commit_slot for envelope in beats if isinstance(envelope.message, Heartbeat)} == {3}


def test_a_leader_that_leads_no_more_is_forgotten_at_once() -> None:
    replica = new_replica()
    replica.on_message(sender=2, message=Heartbeat(ballot=LOW, commit_slot=0, round=5, connected=True), now=NOW)

    # A heartbeat without a ballot says that its sender has stepped down.
    out = replica.on_message(
        sender=2, message=Heartbeat(ballot=NO_BALLOT, commit_slot=0, round=6, connected=False), now=NOW + 0.01
    )
    assert (replica.leader, replica.ballot) == (None, NO_BALLOT)
    assert out.role_changed


def test_a_follower_gives_up_a_silent_leader_and_fails_its_pending_reads() -> None:
    """P31: the reads would otherwise wait for a reply that never comes.

    The follower waits for the election timeout and a random time, at most 0.6 s in all.
    """
    replica = new_replica()
    replica.on_message(sender=2, message=Heartbeat(ballot=LOW, commit_slot=0, round=5, connected=True), now=NOW)
    replica.read(token=11, now=NOW + 0.3)

    # The leader stays silent beyond the election timeout.
    outs = [replica.on_timer(NOW + ms / 1000) for ms in range(310, 610, 10)]
    assert [token for out in outs for token in out.reads_failed] == [11]
    assert [out.role_changed for out in outs].count(True) == 1
    assert replica.leader is None


def test_an_accept_of_a_deposed_leader_is_rejected_and_its_commit_slot_ignored() -> None:
    """P20, P14: the only effect is the rejection. Slot 1 is not committed, and the sender is not followed.

    The node has promised HIGH. An AcceptAgain is an Accept that refers to its value instead of carrying it.
    """
    for late in (
        Accept(ballot=LOW, slot=2, value=b"x", commit_slot=1),
        AcceptAgain(ballot=LOW, slot=2, of=NO_BALLOT, commit_slot=1),
    ):
        replica = new_replica(Log(commit_slot=0, open_votes={1: Vote(LOW, b"a")}), promised=HIGH)
        assert replica.on_message(sender=2, message=late, now=NOW) == Effects(
            send_now=[Envelope(to=2, message=Rejected(ballot=LOW, promised=HIGH))]
        )
        assert replica.leader is None


def test_accept_again_names_the_leader_and_commits_slots_like_an_accept() -> None:
    """P46: an AcceptAgain carries no value, but refers to the one of the ballot `of`."""
    replica = new_replica(Log(commit_slot=0, open_votes={1: Vote(LOW, b"a"), 2: Vote(LOW, b"b")}), promised=LOW)

    # The node votes for its old value under the new ballot, and follows the sender.
    out = replica.on_message(sender=2, message=AcceptAgain(ballot=MID, slot=2, of=LOW, commit_slot=0), now=NOW)
    assert out.persist[-1] == SaveVote(slot=2, vote=Vote(MID, b"b"), commit_slot=0)
    assert replica.leader == 2

    # A commit slot covers only votes of the sender's ballot, so slot 1 needs a vote under MID too.
    replica.on_message(sender=2, message=AcceptAgain(ballot=MID, slot=1, of=LOW, commit_slot=0), now=NOW)

    # The first message is repeated, and now says that both slots are chosen.
    out = replica.on_message(sender=2, message=AcceptAgain(ballot=MID, slot=2, of=LOW, commit_slot=2), now=NOW)
    assert out.chosen == [(1, b"a"), (2, b"b")]


def test_a_leader_whose_process_is_gone_is_forgotten_at_once() -> None:
    """Node 2 leads, so the death of node 3 changes nothing."""
    replica = new_replica()
    replica.on_message(sender=2, message=Heartbeat(ballot=LOW, commit_slot=0, round=5, connected=True), now=NOW)
    assert not replica.on_peer_down(3, NOW).role_changed
    assert replica.on_peer_down(2, NOW).role_changed
    assert replica.leader is None


def test_an_accept_gets_a_vote_names_the_leader_and_commits_earlier_slots() -> None:
    """The vote is stored before slot 1 is committed, so its record has commit slot 0. `ticket` numbers the write."""
    replica = new_replica(Log(commit_slot=0, open_votes={1: Vote(LOW, b"a")}), promised=LOW)
    out = replica.on_message(sender=2, message=Accept(ballot=LOW, slot=2, value=b"b", commit_slot=1), now=NOW)
    assert out == Effects(
        persist=[SaveVote(slot=2, vote=Vote(LOW, b"b"), commit_slot=0)],
        ticket=1,
        send_synced=[Envelope(to=2, message=Accepted(ballot=LOW, slot=2))],
        chosen=[(1, b"a")],
        role_changed=True,
    )


def test_without_a_leader_anybody_who_knows_more_is_asked() -> None:
    """Node 3 does not lead, but its heartbeat shows four chosen slots that this node lacks."""
    replica = new_replica()
    out = replica.on_message(
        sender=3, message=Heartbeat(ballot=NO_BALLOT, commit_slot=4, round=1, connected=True), now=NOW
    )
    assert sent(out, CatchUp) == [Envelope(to=3, message=CatchUp(from_slot=1, to_slot=4))]


def test_promise_ids_differ_after_a_restart() -> None:
    """P12, P31: otherwise parts of Promises from before and after a restart could be combined.

    All parts of one Promise share its `answer` number. Each process starts these numbers at random.
    """
    answers = set()
    for process_seed in (1, 2):
        replica = new_replica(seed=process_seed)
        [envelope] = replica.on_message(sender=2, message=Prepare(ballot=LOW, from_slot=1), now=NOW).send_synced
        assert isinstance(envelope.message, Promise)
        answers.add(envelope.message.answer)
    assert len(answers) == 2


# Reads


def test_a_follower_passes_a_read_on_and_answers_when_it_has_the_slot() -> None:
    replica = new_replica(Log(commit_slot=0, open_votes={1: Vote(LOW, b"a")}), promised=LOW)
    replica.on_message(sender=2, message=Heartbeat(ballot=LOW, commit_slot=0, round=5, connected=True), now=NOW)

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
    replica = new_replica()
    replica.on_message(sender=2, message=Heartbeat(ballot=LOW, commit_slot=0, round=1, connected=True), now=NOW)

    # The request for read 11 gets no reply, and read 12 waits behind it.
    replica.read(token=11, now=NOW)
    replica.read(token=12, now=NOW + 0.1)

    # That request times out after 0.4 s. A heartbeat keeps the leader known, so only read 11 fails.
    replica.on_message(sender=2, message=Heartbeat(ballot=LOW, commit_slot=0, round=2, connected=True), now=NOW + 0.4)
    out = replica.on_timer(NOW + 0.41)
    assert out.reads_failed == [11]

    # A new request serves read 12.
    [envelope] = sent(out, ReadIndex)
    assert isinstance(envelope.message, ReadIndex)
    answer = ReadIndexReply(request=envelope.message.request, ballot=LOW, read_slot=0, commit_slot=0)
    assert replica.on_message(sender=2, message=answer, now=NOW + 0.42).reads_ready == [12]


def test_a_change_of_leader_fails_a_followers_reads() -> None:
    replica = new_replica()
    replica.on_message(sender=2, message=Heartbeat(ballot=LOW, commit_slot=0, round=1, connected=True), now=NOW)
    replica.read(token=11, now=NOW)

    # The read still waits for the reply of node 2 when node 3 appears as the new leader.
    out = replica.on_message(sender=3, message=Heartbeat(ballot=HIGH, commit_slot=0, round=1, connected=True), now=NOW)
    assert out.reads_failed == [11]


def test_stepping_down_fails_the_leaders_reads() -> None:
    """P23: a read can be confirmed only by the leadership in which it began."""
    replica = new_replica()
    make_leader(replica)
    replica.read(token=11, now=NOW + 0.2)
    assert replica.step_down(NOW + 0.2).reads_failed == [11]


def test_a_leader_confirms_a_read_with_a_round_of_its_own() -> None:
    replica = new_replica()
    ballot, _ = make_leader(replica)
    deliver_quorum_of_votes(replica, ballot, slot=1)  # A leader serves reads only after its no-op is chosen.

    # The read starts a new round of heartbeats.
    beats = sent(replica.read(token=11, now=NOW + 0.2), Heartbeat)
    assert len(beats) == 2
    message = beats[0].message
    assert isinstance(message, Heartbeat)

    # An answer to the previous round does not confirm it. An answer to this round does.
    old_ack = HeartbeatAck(ballot=ballot, round=message.round - 1, promised=ballot)
    new_ack = HeartbeatAck(ballot=ballot, round=message.round, promised=ballot)
    assert replica.on_message(sender=3, message=old_ack, now=NOW + 0.2).reads_ready == []
    assert replica.on_message(sender=3, message=new_ack, now=NOW + 0.2).reads_ready == [11]


# What no correct peer sends (H14)


@pytest.mark.parametrize(
    "message",
    [
        # Node 2 uses a ballot of node 3.
        Prepare(ballot=Ballot(round=5, node=3), from_slot=1),
        Accept(ballot=Ballot(round=5, node=3), slot=1, value=b"x", commit_slot=0),
        AcceptAgain(ballot=Ballot(round=5, node=3), slot=1, of=NO_BALLOT, commit_slot=0),
        CandidateProgress(ballot=Ballot(round=5, node=3)),
        # The round is absurdly high.
        Prepare(ballot=Ballot(ROUND_JUMP_MAX + 1, node=2), from_slot=1),
        Accept(ballot=Ballot(round=1 << 62, node=2), slot=1, value=b"x", commit_slot=0),
        Heartbeat(ballot=Ballot(round=1 << 62, node=2), commit_slot=0, round=1, connected=True),
        HeartbeatAck(ballot=NO_BALLOT, round=1, promised=Ballot(round=1 << 62, node=2)),
        Rejected(ballot=LOW, promised=Ballot(round=1 << 62, node=2)),
        # The slot is too far ahead.
        Promise(
            ballot=LOW,
            part=0,
            parts=1,
            commit_slot=0,
            compacted_slot=0,
            votes=((2 + SLOT_AHEAD_MAX, Vote(LOW, b"x")),),
            faulty=(),
            answer=1,
            known_slot=0,
        ),
        Promise(
            ballot=LOW,
            part=0,
            parts=1,
            commit_slot=0,
            compacted_slot=0,
            votes=(),
            faulty=(1 << 62,),
            answer=1,
            known_slot=0,
        ),
        # A long Promise is split into `parts`, numbered from 0. This `part` does not exist.
        Promise(
            ballot=LOW, part=1, parts=1, commit_slot=0, compacted_slot=0, votes=(), faulty=(), answer=1, known_slot=0
        ),
        Promise(
            ballot=LOW, part=0, parts=0, commit_slot=0, compacted_slot=0, votes=(), faulty=(), answer=1, known_slot=0
        ),
    ],
    ids=lambda message: f"{type(message).__name__}",
)
def test_an_implausible_message_is_refused_and_changes_nothing(message: Message) -> None:
    replica = new_replica()
    with pytest.raises(Implausible):
        replica.on_message(sender=2, message=message, now=NOW)
    assert replica.promised == NO_BALLOT
    assert replica.log.votes == {}
    assert make_candidate(replica)[0] == Ballot(round=1, node=1), "the message has not raised our next ballot"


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


def test_a_node_says_why_it_would_not_lead():
    """The first node is no voter, and the second has a damaged record of a chosen slot.

    The third hears of five chosen slots that it lacks, which is more than its window of four.
    """
    learner = Replica(
        Settings(node=4, quorums=Quorums.of([1, 2, 3], None), timing=Timing(), window=4),
        Log(),
        NO_BALLOT,
        Random(1),
        NOW,
    )
    damaged, behind = new_replica(Log(faulty=[1], known_slot=1)), new_replica()
    behind.on_message(sender=2, message=Heartbeat(ballot=LOW, commit_slot=5, round=1, connected=True), now=NOW)
    reasons = [replica.why_not_leading(NOW) for replica in (learner, damaged, behind)]
    assert reasons == ["it has no vote", "it repairs its journal", "it is 5 slots behind"]


# Timing


def idle_cluster_led_by_node_1(lease: LeaseTerms = NO_LEASES) -> Cluster:
    """Return an idle cluster that node 1 leads. All its nodes have just exchanged heartbeats."""
    cluster = Cluster(lease=lease)
    cluster.elect(1)
    cluster.now += 2 * Timing().heartbeat_s
    cluster.run_timers()
    cluster.deliver_all()
    return cluster


def sleep_s(cluster: Cluster, node: int) -> float:
    """Return how long `node` can do without a timer tick."""
    return cluster.replica(node).idle_until_s(cluster.now) - cluster.now


@pytest.mark.parametrize("timeouts", [0.9, 1.1])
def test_a_leader_remembers_that_it_was_out_of_touch_even_if_an_answer_precedes_its_tick(timeouts: float) -> None:
    """P18: a leader must notice that it has been without a quorum, even if no timer tick ran during that time.

    Clients could not renew the leases of their keys meanwhile, so that time must not count against them. `is_in_touch`
    says that a quorum answers, and `alone_s` is the time at which the last such gap ended.
    """
    cluster = idle_cluster_led_by_node_1()

    # Time passes without any timer tick. Then the heartbeats of a read restore contact with a quorum.
    cluster.now += timeouts * TIMEOUT_S
    cluster.read(1)
    cluster.deliver_all()
    assert cluster.replica(1).is_in_touch(cluster.now)

    # `alone_s` records the gap only if it was longer than an election timeout.
    assert (cluster.replica(1).alone_s == cluster.now) == (timeouts > 1)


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
    cluster.run_for(seconds=seconds=8)  # The nodes forget their earlier, shorter measurements.

    # The read needs two round trips: from the follower to the leader, and from the leader to a quorum.
    token = cluster.read(node=2)
    cluster.run_for(seconds=2 * trip_s + margin_s)
    assert cluster.read_results[token] == "ready"


@pytest.mark.parametrize(("trip_s", "overlaps"), [(0.02, False), (0.16, True)])
def test_a_leader_proposes_beside_a_slow_slot_only_if_its_links_are_slow(trip_s: float, overlaps: bool) -> None:
    """Overlapping slots hide the delay of a network. If the disks are slow instead, more slots would only queue.

    Node 1 leads, and `trip_s` is the round trip of all links. One of more than 0.08 s counts as slow.
    """
    cluster = SlowCluster()
    cluster.slow_down(trip_s)
    cluster.propose(1, b"v")

    # Suppose that the slot is still open a second later. `pause_s` is how long the next proposal should then wait.
    may_propose_now = cluster.replica(1).pause_s(cluster.now + 1) <= 0
    assert may_propose_now == overlaps


@pytest.mark.parametrize("lease", [NO_LEASES, LeaseTerms(length_s=0.2, drift_max=0.01)])
def test_an_idle_node_sleeps_until_its_next_heartbeat(lease: LeaseTerms) -> None:
    """P58: idle nodes send fewer heartbeats, except for a leader that has a lease to renew.

    The normal interval, `heartbeat_s`, is 0.05 s. That of an idle leader is 0.1 s, and that of a follower 0.2 s.
    """
    cluster, timing = idle_cluster_led_by_node_1(lease), Timing()
    assert sleep_s(cluster, node=1) == pytest.approx(timing.heartbeat_s if lease.are_granted else timing.idle_leader_s)
    assert sleep_s(cluster, node=2) == pytest.approx(timing.idle_follower_s)


@pytest.mark.parametrize("node", [1, 2])
def test_a_node_does_not_sleep_while_a_read_or_a_sync_is_open(node: int) -> None:
    """P58: its timer has to notice if either takes too long."""
    cluster = idle_cluster_led_by_node_1()
    cluster.read(node)
    assert sleep_s(cluster, node) == 0

    # `write` delivers all messages, which completes the read. But now the node's vote waits for its stopped disk.
    cluster.pause_syncs(node)
    cluster.write(1, b"v")
    assert sleep_s(cluster, node) == 0


def test_a_leader_does_not_sleep_during_a_write_or_a_transfer() -> None:
    """P58: its timer repeats the messages that were lost."""
    cluster = idle_cluster_led_by_node_1()
    cluster.propose(1, b"v")
    assert sleep_s(cluster, node=1) == 0

    # The write completes, and the leader begins to transfer its leadership to node 2.
    cluster.deliver_all()
    cluster.replica(1).hand_over(successor=2, now=cluster.now)
    assert sleep_s(cluster, node=1) == 0


def test_a_leader_does_not_sleep_while_members_change() -> None:
    """P58: a chosen change takes effect only 64 slots later, and the timer must fill those slots with no-ops."""
    cluster = idle_cluster_led_by_node_1()

    # The removal of node 3 is chosen, but is not in effect yet.
    cluster.propose(1, change(members=(1, 2)))
    cluster.deliver_all()
    assert (cluster.replica(1).members, sleep_s(cluster, node=1)) == ((1, 2, 3), 0)


def test_a_node_knows_how_many_chosen_slots_a_peer_lacks() -> None:
    """Changes of members use this to judge whether a peer is up to date.

    This node has five chosen slots. Node 2 reports 2, 5 and 9 in turn, and `behind(2)` says how many it lacks.
    """
    replica = new_replica(Log(commit_slot=5))
    assert replica.behind(2) is None, "the peer has not reported yet"
    for commit_slot, behind in ((2, 3), (5, 0), (9, 0)):
        replica.on_message(
            sender=2, message=Heartbeat(ballot=NO_BALLOT, commit_slot=commit_slot, round=1, connected=True), now=NOW
        )
        assert replica.behind(2) == behind
