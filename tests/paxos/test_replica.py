"""The replica: one message or tick in a given state, and the exact Effects; roles and what they reset."""

from __future__ import annotations

from random import Random

import pytest

from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, Vote
from paxoskv.paxos.effects import Effects, Note, SavePromise, SaveVote
from paxoskv.paxos.lease import NO_LEASES, LeaseTerms
from paxoskv.paxos.log import SLOT_AHEAD_MAX, Log
from paxoskv.paxos.messages import (
    Ability,
    Accept,
    AcceptAgain,
    Accepted,
    CatchUp,
    DiskState,
    Envelope,
    Heartbeat,
    HeartbeatAck,
    Lacks,
    Learn,
    Message,
    Prepare,
    PreVote,
    PreVoteReply,
    Promise,
    ReadIndex,
    ReadIndexReply,
    Rejected,
    Standing,
)
from paxoskv.paxos.plausibility import ROUND_JUMP_MAX, Implausible
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.replica import Replica, Role, Settings
from paxoskv.paxos.timing import Timing
from tests.paxos.members import change
from tests.paxos.slow_links import SlowCluster
from tests.paxos.world import TICK_S, TIMEOUT_S, Cluster

pytestmark = pytest.mark.core

NOW = 100.0
B1, B2, B3 = Ballot(1, 2), Ballot(2, 2), Ballot(3, 3)


def replica(
    log: Log | None = None, promised: Ballot = NO_BALLOT, *, nodes: int = 3, phase2: int | None = None, seed: int = 1
) -> Replica:
    settings = Settings(1, Quorums.of(range(1, nodes + 1), phase2), Timing(), window=4)
    return Replica(settings, log or Log(), promised, Random(seed), NOW)


def sent(out: Effects, kind: type[Message]) -> list[Envelope]:
    return [envelope for envelope in out.send_now + out.send_synced if isinstance(envelope.message, kind)]


def role_of(one: Replica) -> Role:
    return one.role


def reach(one: Replica, now: float, *peers: int) -> None:
    """Complete a heartbeat round trip with each of `peers`."""
    beats = sent(one.on_timer(now), Heartbeat)
    for envelope in beats:
        assert isinstance(envelope.message, Heartbeat)
        if envelope.to in peers:
            one.on_message(envelope.to, HeartbeatAck(envelope.message.ballot, envelope.message.round, NO_BALLOT), now)


def pre_vote_of(one: Replica, now: float) -> int:
    """Let the replica ask for consent at `now`; return the number of its attempt."""
    envelope = sent(one.on_timer(now), PreVote)[0]
    assert isinstance(envelope.message, PreVote)
    return envelope.message.attempt


def stand(one: Replica) -> tuple[Ballot, Effects]:
    """Make the replica a candidate of a cluster of three."""
    reach(one, NOW, 2)
    out = one.on_message(2, PreVoteReply(pre_vote_of(one, NOW + 0.2)), NOW + 0.2)
    assert role_of(one) is Role.CANDIDATE
    return one.promised, out


def lead(one: Replica) -> tuple[Ballot, Effects]:
    """Make the replica the leader of a cluster of three, nothing being open."""
    ballot, out = stand(one)
    own = next(e.message for e in out.send_synced if isinstance(e.message, Promise))
    one.on_written(out.ticket, NOW + 0.2)
    one.on_message(1, own, NOW + 0.2)
    out = one.on_message(2, Promise(ballot, 0, 1, 0, 0, (), (), 1, 0), NOW + 0.2)
    assert role_of(one) is Role.LEADER
    return ballot, out


def choose(one: Replica, ballot: Ballot, slot: int) -> Effects:
    one.on_message(1, Accepted(ballot, slot), NOW + 0.2)
    return one.on_message(2, Accepted(ballot, slot), NOW + 0.2)


# Standing


def test_a_node_that_reaches_nobody_does_not_ask() -> None:
    """P21: what it could hear, it does not."""
    one = replica()
    outs = [one.on_timer(NOW + ms / 1000) for ms in range(0, 3000, 10)]
    assert not any(sent(out, PreVote) for out in outs)


def test_a_node_that_reaches_a_quorum_and_hears_no_leader_asks_everybody() -> None:
    one = replica()
    reach(one, NOW, 3)
    out = one.on_timer(NOW + 0.2)
    assert [envelope.to for envelope in sent(out, PreVote)] == [2, 3]
    assert one.promised == NO_BALLOT, "asking raises no ballot"


def test_consent_of_too_few_or_to_another_attempt_makes_no_candidate() -> None:
    """P19, P31."""
    one = replica(nodes=5)
    reach(one, NOW, 2, 3)
    attempt = pre_vote_of(one, NOW + 0.2)
    for sender, grant in ((2, attempt), (2, attempt), (3, attempt + 2), (4, 0)):
        one.on_message(sender, PreVoteReply(grant), NOW + 0.2)
        assert role_of(one) is Role.FOLLOWER
    one.on_message(3, PreVoteReply(attempt), NOW + 0.2)
    assert role_of(one) is Role.CANDIDATE


def test_a_candidate_asks_for_no_more_consent() -> None:
    """It would bring itself down: whoever promised it must not be asked to forget it."""
    one = replica()
    stand(one)
    assert not any(sent(one.on_timer(NOW + ms / 1000), PreVote) for ms in range(210, 600, 10))


def test_a_laggard_lets_others_go_first_once_and_then_stands_all_the_same() -> None:
    """P20 (b): it may be the only one that reaches a quorum. The window is 4 slots."""
    for ahead, is_laggard in ((4, False), (5, True)):
        one = replica()
        reach(one, NOW, 2)
        one.on_message(2, Heartbeat(NO_BALLOT, ahead, 1, connected=True), NOW + 0.2)
        asked = [bool(sent(one.on_timer(NOW + 0.2 + wait_s), PreVote)) for wait_s in (0.0, 0.19)]
        assert asked == ([False, False] if is_laggard else [True, False])
        if is_laggard:
            assert sent(one.on_timer(NOW + 0.2 + Timing().election_jitter_s), PreVote)


def test_a_node_stands_only_if_it_could_also_finish_phase_2() -> None:
    """With phase-1 quorums of 2 and phase-2 quorums of 4, one peer is enough to win and too few to lead."""
    one = replica(nodes=5, phase2=4)
    reach(one, NOW, 2)
    assert sent(one.on_timer(NOW + 0.2), PreVote) == []
    other = replica(nodes=5, phase2=4)
    reach(other, NOW, 2, 3, 4)
    assert len(sent(other.on_timer(NOW + 0.2), PreVote)) == 4


def test_hearing_others_is_not_reaching_them() -> None:
    """P21: heartbeats that arrive prove nothing about ours, neither for standing nor for staying."""
    idle, leader = replica(), replica()
    lead(leader)
    for ms in range(210, 1200, 10):
        for one in (idle, leader):
            one.on_message(2, Heartbeat(NO_BALLOT, 0, ms, connected=True), NOW + ms / 1000)
            assert sent(one.on_timer(NOW + ms / 1000), PreVote) == []
    assert role_of(leader) is Role.FOLLOWER


def test_consent_is_given_when_no_leader_is_heard() -> None:
    assert replica().on_message(2, PreVote(77), NOW) == Effects(send_now=[Envelope(2, PreVoteReply(77))])


def test_no_consent_while_a_connected_leader_is_heard() -> None:
    """P20, P21."""
    one = replica()
    one.on_message(2, Heartbeat(B1, 0, 1, connected=True), NOW)
    assert one.on_message(3, PreVote(77), NOW + 0.39) == Effects()
    assert one.on_message(3, PreVote(77), NOW + 0.41) == Effects(send_now=[Envelope(3, PreVoteReply(77))])


def test_a_leader_without_a_quorum_is_no_reason_to_refuse_consent() -> None:
    """P20 (a)."""
    one = replica()
    one.on_message(2, Heartbeat(B1, 0, 1, connected=False), NOW)
    assert one.leader is None
    assert sent(one.on_message(3, PreVote(77), NOW), PreVoteReply)


def test_a_leader_gives_no_consent() -> None:
    one = replica()
    lead(one)
    out = one.on_message(3, PreVote(77), NOW + 0.2)
    assert out == Effects()
    assert out.notes == (Note("consent refused: a leader is heard", "node 3 asks, and node 1 leads"),)


def test_a_quorum_of_consent_makes_a_candidate_with_a_durable_new_ballot() -> None:
    """P65: the Prepare leaves behind the record of its ballot."""
    one = replica(promised=Ballot(6, 3))
    ballot, out = stand(one)
    assert ballot == Ballot(7, 1)
    assert out.persist == [SavePromise(ballot)]
    assert out.send_now == []
    assert [e.to for e in out.send_synced if isinstance(e.message, Prepare)] == [2, 3]
    assert out.role_changed


def test_phase_1_begins_after_what_was_handed_out() -> None:
    """P12, P5: not after slots that are known to be chosen and cannot be read, for others have to tell of them."""
    _, out = stand(replica(Log(3, {}, [4], 0, known_slot=9)))
    assert {e.message.from_slot for e in out.send_synced if isinstance(e.message, Prepare)} == {4}


def test_a_new_ballot_is_above_every_ballot_heard_of() -> None:
    """P65, P19: rejections and acks carry the higher ballot as a hint."""
    one = replica()
    one.on_message(2, HeartbeatAck(NO_BALLOT, 1, Ballot(8, 3)), NOW)
    one.on_message(2, Rejected(Ballot(1, 1), Ballot(9, 3)), NOW)
    assert stand(one)[0] == Ballot(10, 1)


def test_a_stalled_disk_does_not_stand() -> None:
    """P18."""
    one = replica()
    one.on_message(2, Accept(B1, 1, b"x", 0), NOW - 1)
    reach(one, NOW, 2)
    assert sent(one.on_timer(NOW + 0.3), PreVote) == []


def test_a_candidate_without_answers_gives_up() -> None:
    one = replica()
    stand(one)
    one.on_timer(NOW + 0.59)
    assert role_of(one) is Role.CANDIDATE
    out = one.on_timer(NOW + 0.61)
    assert role_of(one) is Role.FOLLOWER
    assert out.role_changed


def test_without_leases_nobody_has_one() -> None:
    """P24: not even a node alone, whose own vote chooses."""
    one = replica(nodes=1)
    one._become_candidate(NOW, Effects())
    one._become_leader(one.promised, [], NOW, Effects())
    one.on_message(1, Accepted(one.promised, 1), NOW)
    assert one.log.commit_slot == 1
    assert not one.has_lease(NOW)


@pytest.mark.parametrize("message", [Prepare(B3, 1), Accept(B3, 1, b"x", 0), Heartbeat(B3, 0, 1, connected=True)])
@pytest.mark.parametrize("role", [Role.CANDIDATE, Role.LEADER])
def test_a_higher_ballot_deposes(role: Role, message: Message) -> None:
    one = replica()
    stand(one) if role is Role.CANDIDATE else lead(one)
    out = one.on_message(3, message, NOW + 0.2)
    assert role_of(one) is Role.FOLLOWER
    assert out.role_changed
    assert not one.can_propose()


def test_a_rejection_of_our_ballot_deposes_a_rejection_of_another_does_not() -> None:
    one = replica()
    ballot, _ = lead(one)
    one.on_message(3, Rejected(Ballot(0, 1), B3), NOW + 0.2)
    assert role_of(one) is Role.LEADER
    one.on_message(3, Rejected(ballot, B3), NOW + 0.2)
    assert role_of(one) is Role.FOLLOWER


def test_an_ack_that_tells_of_a_higher_promise_deposes() -> None:
    """Otherwise the node that promised could never follow again."""
    one = replica()
    ballot, _ = lead(one)
    one.on_message(3, HeartbeatAck(ballot, 1, B3), NOW + 0.2)
    assert role_of(one) is Role.FOLLOWER


def test_a_node_that_promised_another_candidate_does_not_ask_for_consent_at_once() -> None:
    """P19."""
    one = replica()
    reach(one, NOW, 2)
    one.on_message(2, Prepare(B1, 1), NOW + 0.1)
    assert sent(one.on_timer(NOW + 0.2), PreVote) == []


# Leading


def test_a_new_leader_says_so_and_opens_its_leadership_with_a_noop() -> None:
    one = replica()
    ballot, out = lead(one)
    assert [e.to for e in sent(out, Heartbeat)] == [2, 3]
    assert [e.message for e in sent(out, Accept)] == [Accept(ballot, 1, NOOP, 0)] * 2
    assert out.persist == [SaveVote(1, Vote(ballot, NOOP), 0)]
    assert out.send_synced == [Envelope(1, Accepted(ballot, 1))]
    assert (one.leader, one.ballot, out.role_changed) == (1, ballot, True)


def test_accepts_leave_before_the_leaders_own_disk_write() -> None:
    one = replica()
    ballot, _ = lead(one)
    slot, out = one.propose(b"x", NOW + 0.2)
    assert slot == 2
    assert out.send_now == [Envelope(peer, Accept(ballot, 2, b"x", 0)) for peer in (2, 3)]
    assert out.persist == [SaveVote(2, Vote(ballot, b"x"), 0)]
    assert out.send_synced == [Envelope(1, Accepted(ballot, 2))]


def test_a_quorum_of_votes_hands_the_value_out_once() -> None:
    one = replica()
    ballot, _ = lead(one)
    assert choose(one, ballot, 1).chosen == [(1, NOOP)]
    assert one.on_message(3, Accepted(ballot, 1), NOW + 0.2) == Effects()


def test_proposing_without_leading_is_a_bug() -> None:
    with pytest.raises(AssertionError, match="without leading"):
        replica().propose(b"x", NOW)


def test_proposing_beyond_the_window_is_a_bug() -> None:
    one = replica()
    lead(one)
    for _ in range(3):
        assert one.can_propose()
        one.propose(b"x", NOW + 0.2)
    assert not one.can_propose()
    with pytest.raises(AssertionError, match="full window"):
        one.propose(b"x", NOW + 0.2)


def test_a_candidate_learns_what_others_know_before_it_leads() -> None:
    """P15: below a reported commit slot nothing is empty."""
    one = replica()
    ballot, out = stand(one)
    one.on_written(out.ticket, NOW + 0.2)
    for envelope in out.send_synced:
        if envelope.to == 1:
            one.on_message(1, envelope.message, NOW + 0.2)
    out = one.on_message(2, Promise(ballot, 0, 1, 2, 0, (), (), 1, 2), NOW + 0.2)
    assert role_of(one) is Role.CANDIDATE
    assert out.send_now == [Envelope(2, CatchUp(1, 2))]
    out = one.on_message(2, Learn(2, 0, ((1, Vote(B1, b"a")), (2, Vote(B1, b"b")))), NOW + 0.3)
    assert out.chosen == [(1, b"a"), (2, b"b")]
    assert role_of(one) is Role.LEADER
    assert one.next_slot == 4


def test_learning_gives_a_candidate_more_time() -> None:
    """P20 (b): a candidate far behind fetches more than one answer holds."""
    one = replica()
    stand(one)
    one.on_message(2, Learn(9, 0, ((1, Vote(B1, b"a")),)), NOW + 0.5)
    one.on_timer(NOW + 0.8)
    assert role_of(one) is Role.CANDIDATE


def test_a_state_transfer_gives_a_candidate_more_time() -> None:
    """P15."""
    one = replica()
    ballot, _ = stand(one)
    one.on_state(9, ballot, NOW + 0.5)
    one.on_timer(NOW + 0.8)
    assert role_of(one) is Role.CANDIDATE


def test_an_answer_that_teaches_nothing_gives_a_candidate_no_time() -> None:
    """P19: late and repeated ones could keep everybody waiting for a phase 1 that does not get on."""
    one = replica()
    stand(one)
    one.on_message(2, Learn(9, 0, ((7, Vote(B1, b"g")),)), NOW + 0.5)
    one.on_timer(NOW + 0.61)
    assert role_of(one) is Role.FOLLOWER


def test_a_leader_without_a_quorum_steps_down() -> None:
    one = replica()
    lead(one)
    out = Effects()
    for ms in range(200, 500, 10):
        out = one.on_timer(NOW + ms / 1000)
    assert role_of(one) is Role.FOLLOWER
    assert not out.role_changed, "it stepped down when the timeout was over, not in the last step"


def test_a_leader_whose_disk_stands_still_steps_down() -> None:
    """P18: its network is fine, and so are the disks of the others."""
    one = replica()
    ballot, _ = lead(one)
    for peer in (2, 3):
        one.on_message(peer, Accepted(ballot, 1), NOW + 0.2)
    for ms in range(200, 8_800, 10):
        reach(one, NOW + ms / 1000, 2, 3)
        one.on_message(2, Ability(DiskState(), able=(2,)), NOW + ms / 1000)
    assert role_of(one) is Role.FOLLOWER


def test_a_leader_whose_disk_takes_votes_again_goes_on() -> None:
    """P9: the runtime says so whenever it has looked."""
    one = replica()
    lead(one)
    one.on_disk_full(False, NOW + 0.2)
    assert role_of(one) is Role.LEADER


def test_stepping_down_is_told_to_the_others_with_the_next_tick() -> None:
    one = replica()
    lead(one)
    one.step_down(NOW + 0.21)
    beats = sent(one.on_timer(NOW + 0.22), Heartbeat)
    assert [(e.to, e.message.ballot) for e in beats if isinstance(e.message, Heartbeat)] == [
        (2, NO_BALLOT),
        (3, NO_BALLOT),
    ]


def test_a_leader_learns_nothing_from_others() -> None:
    one = replica()
    lead(one)
    assert one.on_message(2, Learn(1, 0, ((1, Vote(B1, b"a")),)), NOW + 0.2) == Effects()
    assert one.on_message(2, ReadIndexReply(1, Ballot(0, 2), 9, 9), NOW + 0.2) == Effects()


def test_an_unanswered_accept_is_repeated_to_a_peer_within_reach() -> None:
    one = replica()
    ballot, _ = lead(one)
    reach(one, NOW + 0.3, 2)
    accepts = sent(one.on_timer(NOW + 0.41), Accept)
    assert accepts == [Envelope(2, Accept(ballot, 1, NOOP, 0))]


# Following


def test_a_heartbeat_is_answered_with_our_promise_and_followed() -> None:
    one = replica(promised=B1)
    out = one.on_message(2, Heartbeat(B1, 0, 5, connected=True), NOW)
    assert out == Effects(send_now=[Envelope(2, HeartbeatAck(B1, 5, B1))], role_changed=True)
    assert (one.leader, one.ballot) == (2, B1)


def test_a_heartbeat_below_our_promise_is_answered_but_not_followed() -> None:
    """What was chosen may be learned from anybody."""
    one = replica(promised=B3)
    out = one.on_message(2, Heartbeat(B1, 4, 5, connected=True), NOW)
    assert out == Effects(send_now=[Envelope(2, HeartbeatAck(B1, 5, B3)), Envelope(2, CatchUp(1, 4))])
    assert one.leader is None


@pytest.mark.parametrize(("sender", "ballot"), [(3, B1), (2, B3)])
def test_a_heartbeat_in_the_name_of_another_is_not_followed(sender: int, ballot: Ballot) -> None:
    one = replica()
    one.on_message(sender, Heartbeat(ballot, 0, 5, connected=True), NOW)
    assert one.leader is None


def test_heartbeats_leave_at_their_interval_however_often_the_timer_runs() -> None:
    one, interval_ms = replica(), round(Timing().heartbeat_s * 1000)
    beats = [len(sent(one.on_timer(NOW + ms / 1000), Heartbeat)) for ms in range(2 * interval_ms)]
    assert sum(beats) == 2 * 2, "two rounds, to two peers"


def test_a_candidate_whose_process_is_gone_is_awaited_no_more() -> None:
    """P46: until then nobody else gets consent, since its phase 1 makes progress."""
    one = replica()
    one.on_message(2, Prepare(B1, 1), NOW)
    one.on_message(2, Standing(B1), NOW)
    assert one.on_message(3, PreVote(77), NOW) == Effects()
    one.on_peer_down(2, NOW)
    assert sent(one.on_message(3, PreVote(77), NOW), PreVoteReply)


def test_a_peer_whose_process_is_gone_is_not_heard() -> None:
    one = replica()
    reach(one, NOW, 2, 3)
    one.on_peer_down(3, NOW)
    assert (one.hears(2, NOW), one.hears(3, NOW)) == (True, False)


def test_a_heartbeat_announces_only_readable_chosen_slots() -> None:
    """P5: nobody should ask it for chosen values that it cannot read."""
    beats = sent(replica(Log(3, {}, [4], 0, known_slot=9)).on_timer(NOW), Heartbeat)
    assert {e.message.commit_slot for e in beats if isinstance(e.message, Heartbeat)} == {3}


def test_a_leader_that_leads_no_more_is_forgotten_at_once() -> None:
    one = replica()
    one.on_message(2, Heartbeat(B1, 0, 5, connected=True), NOW)
    out = one.on_message(2, Heartbeat(NO_BALLOT, 0, 6, connected=False), NOW + 0.01)
    assert (one.leader, one.ballot) == (None, NO_BALLOT)
    assert out.role_changed


def test_a_leader_that_is_silent_is_given_up_with_what_was_asked_of_it() -> None:
    """P31: the reads would wait for an answer that nobody gives."""
    one = replica()
    one.on_message(2, Heartbeat(B1, 0, 5, connected=True), NOW)
    one.read(11, NOW + 0.3)
    outs = [one.on_timer(NOW + ms / 1000) for ms in range(310, 610, 10)]
    assert [token for out in outs for token in out.reads_failed] == [11]
    assert [out.role_changed for out in outs].count(True) == 1
    assert one.leader is None


def test_an_accept_of_a_deposed_leader_is_neither_followed_nor_believed() -> None:
    """P20, P14."""
    for late in (Accept(B1, 2, b"x", 1), AcceptAgain(B1, 2, NO_BALLOT, 1)):
        one = replica(Log(0, {1: Vote(B1, b"a")}), B3)
        assert one.on_message(2, late, NOW) == Effects(send_now=[Envelope(2, Rejected(B1, B3))])
        assert one.leader is None


def test_a_value_that_is_named_is_followed_and_tells_what_is_chosen() -> None:
    """P46: like any other Accept."""
    one = replica(Log(0, {1: Vote(B1, b"a"), 2: Vote(B1, b"b")}), B1)
    out = one.on_message(2, AcceptAgain(B2, 2, B1, 0), NOW)
    assert out.persist[-1] == SaveVote(2, Vote(B2, b"b"), 0)
    assert one.leader == 2
    one.on_message(2, AcceptAgain(B2, 1, B1, 0), NOW)
    assert one.on_message(2, AcceptAgain(B2, 2, B1, 2), NOW).chosen == [(1, b"a"), (2, b"b")]


def test_a_leader_whose_process_is_gone_is_forgotten_at_once() -> None:
    one = replica()
    one.on_message(2, Heartbeat(B1, 0, 5, connected=True), NOW)
    assert not one.on_peer_down(3, NOW).role_changed
    assert one.on_peer_down(2, NOW).role_changed
    assert one.leader is None


def test_an_accept_is_voted_for_followed_and_tells_what_is_chosen() -> None:
    one = replica(Log(0, {1: Vote(B1, b"a")}), B1)
    out = one.on_message(2, Accept(B1, 2, b"b", 1), NOW)
    assert out == Effects(
        persist=[SaveVote(2, Vote(B1, b"b"), 0)],
        ticket=1,
        send_synced=[Envelope(2, Accepted(B1, 2))],
        chosen=[(1, b"a")],
        role_changed=True,
    )


def test_without_a_leader_anybody_who_knows_more_is_asked() -> None:
    one = replica()
    out = one.on_message(3, Heartbeat(NO_BALLOT, 4, 1, connected=True), NOW)
    assert sent(out, CatchUp) == [Envelope(3, CatchUp(1, 4))]


def test_promise_ids_differ_after_a_restart() -> None:
    """P12, P31: else parts of a promise of before a restart would be put together with parts of one after it."""
    answers = set()
    for life in (1, 2):
        [envelope] = replica(seed=life).on_message(2, Prepare(B1, 1), NOW).send_synced
        assert isinstance(envelope.message, Promise)
        answers.add(envelope.message.answer)
    assert len(answers) == 2


# Reads


def test_a_follower_passes_a_read_on_and_answers_when_it_has_the_slot() -> None:
    one = replica(Log(0, {1: Vote(B1, b"a")}), B1)
    one.on_message(2, Heartbeat(B1, 0, 5, connected=True), NOW)
    [envelope] = one.read(11, NOW).send_now
    assert isinstance(envelope.message, ReadIndex)
    out = one.on_message(2, ReadIndexReply(envelope.message.request, B1, 1, 1), NOW + 0.01)
    assert out == Effects(chosen=[(1, b"a")], reads_ready=[11])


def test_a_read_without_a_leader_fails_at_once() -> None:
    assert replica().read(11, NOW) == Effects(reads_failed=[11])


def test_reads_that_wait_behind_a_lost_question_are_asked_in_their_turn() -> None:
    """No read hangs: neither the one whose question was lost, nor those that came after it."""
    one = replica()
    one.on_message(2, Heartbeat(B1, 0, 1, connected=True), NOW)
    one.read(11, NOW)
    one.read(12, NOW + 0.1)
    one.on_message(2, Heartbeat(B1, 0, 2, connected=True), NOW + 0.4)
    out = one.on_timer(NOW + 0.41)
    assert out.reads_failed == [11]
    [envelope] = sent(out, ReadIndex)
    assert isinstance(envelope.message, ReadIndex)
    answer = ReadIndexReply(envelope.message.request, B1, 0, 0)
    assert one.on_message(2, answer, NOW + 0.42).reads_ready == [12]


def test_a_change_of_leader_fails_a_followers_reads() -> None:
    one = replica()
    one.on_message(2, Heartbeat(B1, 0, 1, connected=True), NOW)
    one.read(11, NOW)
    assert one.on_message(3, Heartbeat(B3, 0, 1, connected=True), NOW).reads_failed == [11]


def test_stepping_down_fails_the_leaders_reads() -> None:
    """P23 (4)."""
    one = replica()
    lead(one)
    one.read(11, NOW + 0.2)
    assert one.step_down(NOW + 0.2).reads_failed == [11]


def test_a_leader_confirms_a_read_with_a_round_of_its_own() -> None:
    one = replica()
    ballot, _ = lead(one)
    choose(one, ballot, 1)
    beats = sent(one.read(11, NOW + 0.2), Heartbeat)
    assert len(beats) == 2
    message = beats[0].message
    assert isinstance(message, Heartbeat)
    assert one.on_message(3, HeartbeatAck(ballot, message.round - 1, ballot), NOW + 0.2).reads_ready == []
    assert one.on_message(3, HeartbeatAck(ballot, message.round, ballot), NOW + 0.2).reads_ready == [11]


# What no correct peer sends (H14)


@pytest.mark.parametrize(
    "message",
    [
        Prepare(Ballot(5, 3), 1),
        Accept(Ballot(5, 3), 1, b"x", 0),
        AcceptAgain(Ballot(5, 3), 1, NO_BALLOT, 0),
        Standing(Ballot(5, 3)),
        Prepare(Ballot(ROUND_JUMP_MAX + 1, 2), 1),
        Accept(Ballot(1 << 62, 2), 1, b"x", 0),
        Heartbeat(Ballot(1 << 62, 2), 0, 1, connected=True),
        HeartbeatAck(NO_BALLOT, 1, Ballot(1 << 62, 2)),
        Rejected(B1, Ballot(1 << 62, 2)),
        Promise(B1, 0, 1, 0, 0, ((2 + SLOT_AHEAD_MAX, Vote(B1, b"x")),), (), 1, 0),
        Promise(B1, 0, 1, 0, 0, (), (1 << 62,), 1, 0),
        Promise(B1, 1, 1, 0, 0, (), (), 1, 0),
        Promise(B1, 0, 0, 0, 0, (), (), 1, 0),
    ],
    ids=lambda message: f"{type(message).__name__}",
)
def test_an_implausible_message_is_refused_and_changes_nothing(message: Message) -> None:
    one = replica()
    with pytest.raises(Implausible):
        one.on_message(2, message, NOW)
    assert one.promised == NO_BALLOT
    assert one.log.votes == {}
    assert stand(one)[0] == Ballot(1, 1), "the numbers are not used up"


def test_a_bounded_jump_of_the_round_is_believed() -> None:
    one = replica()
    one.on_message(2, Prepare(Ballot(ROUND_JUMP_MAX, 2), 1), NOW)
    assert one.promised == Ballot(ROUND_JUMP_MAX, 2)


@pytest.mark.parametrize("message", [Lacks(Ballot(1, 1), 1), ReadIndex(1)])
def test_a_former_leader_ignores_requests_for_a_leader(message):
    assert replica(promised=Ballot(1, 1)).on_message(2, message, NOW) == Effects()


def test_a_node_says_why_it_would_not_lead():
    learner = Replica(Settings(4, Quorums.of([1, 2, 3], None), Timing(), window=4), Log(), NO_BALLOT, Random(1), NOW)
    damaged, behind = replica(Log(faulty=[1], known_slot=1)), replica()
    behind.on_message(2, Heartbeat(B1, 5, 1, connected=True), NOW)
    reasons = [one.why_not_leading(NOW) for one in (learner, damaged, behind)]
    assert reasons == ["it has no vote", "it repairs its journal", "it is 5 slots behind"]


# Times, and what the runtime asks about them


def led(lease: LeaseTerms = NO_LEASES) -> Cluster:
    """Return an idle cluster that node 1 leads. All its nodes have just exchanged heartbeats."""
    c = Cluster(lease=lease)
    c.elect(1)
    c.now += 2 * Timing().heartbeat_s
    c.run_timers()
    c.settle()
    return c


def sleep_s(c: Cluster, node: int) -> float:
    return c.replica(node).idle_until_s(c.now) - c.now


@pytest.mark.parametrize("timeouts", [0.9, 1.1])
def test_a_leader_remembers_that_it_was_out_of_touch_even_if_an_answer_precedes_its_tick(timeouts: float) -> None:
    """P18: otherwise a pause of the cluster would count against leases."""
    c = led()
    c.now += timeouts * TIMEOUT_S
    c.read(1)
    c.settle()
    assert c.replica(1).is_in_touch(c.now)
    assert (c.replica(1).alone_s == c.now) == (timeouts > 1)


def test_a_proposal_is_repeated_only_when_its_votes_are_overdue() -> None:
    c = led()
    c.propose(1, b"v")
    repeats = [sent(c.replica(1).on_timer(c.now + share * Timing().repeat_s), Accept) for share in (0.9, 1.1, 1.2)]
    assert [len(accepts) for accepts in repeats] == [0, 2, 0]


def test_a_follower_serves_a_read_whose_two_round_trips_take_most_of_the_longest_patience() -> None:
    c = SlowCluster()
    c.slow_down(TIMEOUT_S)
    c.slow_down(3 * TIMEOUT_S)
    c.tick(8)  # The short round trips have to be forgotten first.
    token = c.read(2)
    c.tick(6 * TIMEOUT_S + 10 * TICK_S)
    assert c.reads_done[token] == "ready"


@pytest.mark.parametrize(("trip_s", "overlaps"), [(0.02, False), (0.16, True)])
def test_a_leader_proposes_beside_a_slow_slot_only_if_its_links_are_slow(trip_s: float, overlaps: bool) -> None:
    c = SlowCluster()
    c.slow_down(trip_s)
    c.propose(1, b"v")
    assert (c.replica(1).pause_s(c.now + 1) <= 0) == overlaps


@pytest.mark.parametrize("lease", [NO_LEASES, LeaseTerms(0.2, 0.01)])
def test_an_idle_node_sleeps_until_its_next_heartbeat(lease: LeaseTerms) -> None:
    """P58."""
    c, timing = led(lease), Timing()
    assert sleep_s(c, 1) == pytest.approx(timing.heartbeat_s if lease.are_granted else timing.idle_leader_s)
    assert sleep_s(c, 2) == pytest.approx(timing.idle_follower_s)


@pytest.mark.parametrize("node", [1, 2])
def test_a_node_does_not_sleep_while_a_read_or_a_sync_is_open(node: int) -> None:
    """P58."""
    c = led()
    c.read(node)
    assert sleep_s(c, node) == 0
    c.hold_disk(node)
    c.write(1, b"v")
    assert sleep_s(c, node) == 0


def test_a_leader_does_not_sleep_during_a_write_or_a_transfer() -> None:
    """P58: its timer repeats the messages that were lost."""
    c = led()
    c.propose(1, b"v")
    assert sleep_s(c, 1) == 0
    c.settle()
    c.replica(1).hand_over(2, c.now)
    assert sleep_s(c, 1) == 0


def test_a_leader_does_not_sleep_while_members_change() -> None:
    """P58: its timer fills the slots before the change."""
    c = led()
    c.propose(1, change((1, 2)))
    c.settle()
    assert (c.replica(1).members, sleep_s(c, 1)) == ((1, 2, 3), 0)


def test_a_node_knows_how_many_chosen_slots_a_peer_lacks() -> None:
    """Whether a member may be promoted, or another one may be spared, rests on this."""
    one = replica(Log(5))
    assert one.behind(2) is None
    for commit_slot, behind in ((2, 3), (5, 0), (9, 0)):
        one.on_message(2, Heartbeat(NO_BALLOT, commit_slot, 1, connected=True), NOW)
        assert one.behind(2) == behind
