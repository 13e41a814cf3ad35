"""How a follower learns that slots are chosen (P14), and fetches the values that it lacks.

`on_commit` is a leader's notice that all slots up to a commit slot are chosen. It carries no values. A CatchUp requests
them from a peer, a Learn carries them, and a Load reads them from the node's own journal on disk.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos import learner as learner_module, log as log_module
from paxoskv.paxos.ballot import Ballot, Slot, Vote
from paxoskv.paxos.effects import Effects, Load, SaveVote
from paxoskv.paxos.learner import TOLD_MAX, Learner
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import CatchUp, Envelope, Learn
from paxoskv.paxos.timing import Timing

pytestmark = pytest.mark.core

OLD, CURRENT = Ballot(round=1, node=2), Ballot(round=2, node=3)
OUR_NODE, LEADER, PEER = 1, 3, 2
REPEAT_S = Timing().repeat_s


def learner_with_votes(votes: dict[Slot, Vote], commit_slot: Slot = 0) -> tuple[Learner, Log]:
    log = Log(commit_slot, votes)
    return Learner(OUR_NODE, log, Timing()), log


def learner_with_chosen_slots(count: int) -> tuple[Learner, Log]:
    """Return a learner that has committed "v1", "v2" and so on under the ballot OLD."""
    learner, log = learner_with_votes({slot: Vote(OLD, f"v{slot}".encode()) for slot in range(1, count + 1)})
    log.settle(count)
    for _ in range(count):
        learner.choose_next(Effects())
    return learner, log


def chosen_values(votes: dict[Slot, Vote], senders_commit_slot: Slot) -> Learn:
    return Learn(commit_slot=senders_commit_slot, compacted_slot=0, votes=tuple(votes.items()))


def test_a_commit_notice_chooses_votes_of_its_own_ballot() -> None:
    learner, _ = learner_with_votes({1: Vote(CURRENT, b"a"), 2: Vote(CURRENT, b"b"), 3: Vote(CURRENT, b"c")})
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=2, now=10.0, out=out)
    assert out == Effects(chosen=[(1, b"a"), (2, b"b")])


@pytest.mark.parametrize("ballot", [OLD, Ballot(round=3, node=1)], ids=["lower ballot", "higher ballot"])
def test_a_vote_of_another_ballot_is_not_chosen_but_asked_for(ballot: Ballot) -> None:
    """P14: the notice says that slot 1 is chosen, but a vote of another ballot may hold a value that lost.

    Slot 2 is not requested, because our vote there has the leader's ballot. It only waits for slot 1.
    """
    learner, log = learner_with_votes({1: Vote(ballot, b"stale"), 2: Vote(CURRENT, b"b")})
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=2, now=10.0, out=out)
    assert out == Effects(send_now=[Envelope(LEADER, CatchUp(from_slot=1, to_slot=1))])
    assert log.commit_slot == 0


def test_committing_stops_at_a_missing_vote_and_requests_that_slot() -> None:
    learner, _ = learner_with_votes({1: Vote(CURRENT, b"a"), 3: Vote(CURRENT, b"c")})
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=3, now=10.0, out=out)
    assert out == Effects(chosen=[(1, b"a")], send_now=[Envelope(LEADER, CatchUp(from_slot=2, to_slot=2))])


def test_a_commit_notice_of_a_lower_ballot_still_chooses_its_own_votes() -> None:
    """After a change of members, the real leader may have the lower ballot, so its notices must count (P14, P17)."""
    learner, log = learner_with_votes({1: Vote(OLD, b"a"), 2: Vote(OLD, b"b"), 3: Vote(OLD, b"c")})
    learner.on_commit(CURRENT.node, CURRENT, commit_slot=3, now=10.0, out=Effects())
    assert log.commit_slot == 0, "that leader may have chosen other values than those of our votes"
    learner.on_commit(OLD.node, OLD, commit_slot=2, now=10.0, out=Effects())
    assert log.commit_slot == 2


def test_commit_notices_are_kept_for_only_a_few_ballots() -> None:
    """A notice for every ballot would leak memory. The last to arrive stays, even if its ballot is low (P33)."""
    learner, log = learner_with_votes({2: Vote(OLD, b"b")})
    for higher_round in range(10, 110):
        learner.on_commit(LEADER, Ballot(higher_round, LEADER), commit_slot=2, now=10.0, out=Effects())

    # Only this notice proves that our vote in slot 2 is chosen. It has to wait, because slot 1 is missing.
    learner.on_commit(PEER, OLD, commit_slot=2, now=10.0, out=Effects())
    learner.on_learn(PEER, chosen_values({1: Vote(OLD, b"a")}, senders_commit_slot=1), now=10.0, out=Effects())
    assert log.commit_slot == 2

    notices_kept = len(learner._told)
    assert notices_kept == TOLD_MAX


def test_a_catch_up_request_is_repeated_only_when_its_answer_is_overdue() -> None:
    """Each notice shows that slots are missing. The second causes no request, because it comes within REPEAT_S."""
    learner, _ = learner_with_votes({})
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=5, now=10.0, out=out)
    learner.on_commit(LEADER, CURRENT, commit_slot=6, now=10.0 + REPEAT_S * 0.9, out=out)
    assert out.send_now == [Envelope(LEADER, CatchUp(from_slot=1, to_slot=5))]
    learner.on_commit(LEADER, CURRENT, commit_slot=7, now=10.0 + REPEAT_S * 1.1, out=out)
    assert out.send_now[1:] == [Envelope(LEADER, CatchUp(from_slot=1, to_slot=7))]


def test_a_peer_is_not_asked_for_slots_that_it_does_not_know() -> None:
    """A request in vain would delay the next one. `note` records the commit slot that a peer has reported."""
    learner, _ = learner_with_chosen_slots(3)
    out = Effects()

    # PEER knows no more than we do, and LEADER has reported nothing.
    learner.note(PEER, commit_slot=3)
    learner.ask(PEER, now=10.0, out=out)
    learner.ask(LEADER, now=10.0, out=out)
    assert out == Effects()


def test_a_peer_that_forgot_unsynced_slots_is_not_asked_in_vain() -> None:
    """A peer's latest commit slot counts, not its highest, because a restart can lower it."""
    learner, _ = learner_with_chosen_slots(2)
    learner.note(PEER, commit_slot=9)
    learner.note(PEER, commit_slot=2)  # PEER has restarted, and now reports no more than we have.
    learner.note(LEADER, commit_slot=5)
    out = Effects()
    learner.ask(PEER, now=10.0, out=out)
    learner.ask(LEADER, now=10.0, out=out)
    assert out.send_now == [Envelope(LEADER, CatchUp(from_slot=3, to_slot=5))]


def test_lag_is_the_distance_to_the_best_informed_peer() -> None:
    learner, _ = learner_with_chosen_slots(2)
    assert learner.lag() == -2, "no peer has reported yet, which counts as slot 0"
    learner.note(PEER, commit_slot=7)
    learner.note(LEADER, commit_slot=4)
    assert learner.lag() == 5


def test_learned_values_are_stored_and_committed_and_the_rest_is_requested() -> None:
    """The sender has nine slots, and sends two. Each stored vote also records our commit slot before it."""
    learner, log = learner_with_votes({})
    votes = ((1, Vote(OLD, b"a")), (2, Vote(CURRENT, b"b")))
    out = Effects()
    learner.on_learn(PEER, Learn(commit_slot=9, compacted_slot=0, votes=votes), now=10.0, out=out)
    assert out == Effects(
        send_now=[Envelope(PEER, CatchUp(from_slot=3, to_slot=9))],
        persist=[
            SaveVote(slot=1, vote=Vote(OLD, b"a"), commit_slot=0),
            SaveVote(slot=2, vote=Vote(CURRENT, b"b"), commit_slot=1),
        ],
        chosen=[(1, b"a"), (2, b"b")],
    )
    assert log.commit_slot == 2


def test_a_learned_value_replaces_a_stale_vote() -> None:
    """P14: the follower's own lower-ballot value was never chosen."""
    learner, log = learner_with_votes({1: Vote(OLD, b"stale")})
    out = Effects()
    learner.on_learn(PEER, chosen_values({1: Vote(CURRENT, b"right")}, senders_commit_slot=1), now=10.0, out=out)
    assert out == Effects(
        persist=[SaveVote(slot=1, vote=Vote(CURRENT, b"right"), commit_slot=0)], chosen=[(1, b"right")]
    )
    assert log.votes[1] == Vote(CURRENT, b"right")


@pytest.mark.parametrize("learned", [OLD, CURRENT], ids=["chosen under a lower ballot", "chosen under the same ballot"])
def test_a_learned_value_is_not_stored_again_over_a_vote_of_the_same_or_a_higher_ballot(learned: Ballot) -> None:
    """Our vote already holds the chosen value. Another record would waste a write, and could lower its ballot."""
    learner, log = learner_with_votes({1: Vote(CURRENT, b"a")})
    out = Effects()
    learner.on_learn(PEER, chosen_values({1: Vote(learned, b"a")}, senders_commit_slot=1), now=10.0, out=out)
    assert out == Effects(chosen=[(1, b"a")])
    assert log.votes[1] == Vote(CURRENT, b"a")


def test_a_learned_value_that_contradicts_our_higher_vote_fails_an_assertion() -> None:
    """If "b" was chosen, Paxos rules out a vote for "a" in a higher ballot."""
    learner, _ = learner_with_votes({1: Vote(CURRENT, b"a")})
    with pytest.raises(AssertionError, match="slot 1: voted for another value"):
        learner.on_learn(PEER, chosen_values({1: Vote(OLD, b"b")}, senders_commit_slot=1), now=10.0, out=Effects())


def test_learning_a_missing_slot_also_commits_the_announced_votes_after_it() -> None:
    learner, _ = learner_with_votes({1: Vote(OLD, b"stale"), 2: Vote(CURRENT, b"b")})

    # The leader announces slots 1 and 2, but our vote in slot 1 is of an older ballot.
    learner.on_commit(LEADER, CURRENT, commit_slot=2, now=10.0, out=Effects())

    # The value of slot 1 arrives, and slot 2 needs no further request.
    out = Effects()
    learner.on_learn(PEER, chosen_values({1: Vote(CURRENT, b"a")}, senders_commit_slot=2), now=10.0, out=out)
    assert out.chosen == [(1, b"a"), (2, b"b")]
    assert out.send_now == []


@pytest.mark.parametrize("slots", [(3,), (0,), ()], ids=["after a gap", "too old", "empty"])
def test_a_learn_message_without_the_next_slot_is_ignored(slots: tuple[int, ...]) -> None:
    """P31: the learner needs slot 2 next. Anything else is late, repeated or out of order."""
    learner, log = learner_with_chosen_slots(1)
    out = Effects()
    learner.on_learn(
        PEER, chosen_values(dict.fromkeys(slots, Vote(CURRENT, b"x")), senders_commit_slot=9), now=10.0, out=out
    )
    assert out == Effects()
    assert log.commit_slot == 1


def test_a_catch_up_request_is_answered_from_memory_up_to_our_commit_slot() -> None:
    learner, _ = learner_with_chosen_slots(3)
    out = Effects()
    learner.on_catch_up(PEER, CatchUp(from_slot=2, to_slot=99), out)
    votes = ((2, Vote(OLD, b"v2")), (3, Vote(OLD, b"v3")))
    assert out == Effects(send_now=[Envelope(PEER, Learn(commit_slot=3, compacted_slot=0, votes=votes))])


def test_a_long_answer_is_left_to_the_runtime(monkeypatch: pytest.MonkeyPatch) -> None:
    """P32: the values exceed one message, so a Load asks the I/O layer to send them in parts.

    A message holds four bytes of values here, and the five values have ten.
    """
    monkeypatch.setattr(learner_module, "PART_BYTES_MAX", 4)
    learner, _ = learner_with_chosen_slots(5)
    out = Effects()
    learner.on_catch_up(PEER, CatchUp(from_slot=1, to_slot=5), out)
    assert out == Effects(load=[Load(to=PEER, from_slot=1, to_slot=5)])


@pytest.mark.parametrize(
    "question", [CatchUp(from_slot=4, to_slot=9), CatchUp(from_slot=3, to_slot=2)], ids=["unknown slots", "empty range"]
)
def test_a_catch_up_request_for_unknown_slots_or_an_empty_range_gets_no_answer(question: CatchUp) -> None:
    """We have no value to send. The peer needs no refusal, because it repeats a request that stays unanswered."""
    learner, _ = learner_with_chosen_slots(3)
    out = Effects()
    learner.on_catch_up(PEER, question, out)
    assert out == Effects()


def test_slots_that_left_memory_are_read_from_the_journal(monkeypatch: pytest.MonkeyPatch) -> None:
    """The Load makes the I/O layer send them to PEER. It ends at slot 5, the last that we know to be chosen."""
    monkeypatch.setattr(log_module, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    learner, _ = learner_with_chosen_slots(5)
    out = Effects()
    learner.on_catch_up(PEER, CatchUp(from_slot=2, to_slot=9), out)
    assert out == Effects(load=[Load(to=PEER, from_slot=2, to_slot=5)])


def test_a_compacted_slot_is_answered_with_where_the_journal_begins(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without an answer, the peer would keep asking for a deleted slot instead of fetching a snapshot (P15)."""
    monkeypatch.setattr(log_module, "TAIL_SLOTS", 2)  # Only slots 4 and 5 stay in memory.
    learner, log = learner_with_chosen_slots(5)
    log.trim(slot=4)  # Only slot 5 stays in the journal.

    # Slot 3 is in neither place, so the answer has no votes.
    out = Effects()
    learner.on_catch_up(PEER, CatchUp(from_slot=3, to_slot=5), out)
    assert out == Effects(send_now=[Envelope(PEER, Learn(commit_slot=5, compacted_slot=4, votes=()))])

    # Slot 4 can still be sent from memory.
    out = Effects()
    learner.on_catch_up(PEER, CatchUp(from_slot=4, to_slot=4), out)
    answer = Learn(commit_slot=5, compacted_slot=4, votes=((4, Vote(OLD, b"v4")),))
    assert out == Effects(send_now=[Envelope(PEER, answer)])


def restarted_learner(chosen_up_to: Slot, damaged: list[Slot]) -> tuple[Learner, Log]:
    """Return a learner that has committed only the slots before its first damaged record."""
    log = Log(commit_slot=damaged[0] - 1, faulty=damaged, known_slot=chosen_up_to)
    return Learner(OUR_NODE, log, Timing()), log


def test_damaged_chosen_slots_come_from_peers_and_intact_ones_from_the_journal() -> None:
    """A few damaged records must not make a node fetch and store all later slots again (P5)."""
    learner, log = restarted_learner(chosen_up_to=7, damaged=[2, 3, 6])

    # The learner requests slots 2 and 3 from the leader.
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=9, now=10.0, out=out)
    assert out == Effects(send_now=[Envelope(LEADER, CatchUp(from_slot=2, to_slot=3))])

    # It stores them, and loads the intact slots 4 and 5 from its own journal.
    out = Effects()
    learner.on_learn(
        LEADER, chosen_values({2: Vote(OLD, b"b"), 3: Vote(OLD, b"c")}, senders_commit_slot=9), now=10.0, out=out
    )
    assert out == Effects(
        persist=[
            SaveVote(slot=2, vote=Vote(OLD, b"b"), commit_slot=1),
            SaveVote(slot=3, vote=Vote(OLD, b"c"), commit_slot=2),
        ],
        load=[Load(to=OUR_NODE, from_slot=4, to_slot=5)],
        chosen=[(2, b"b"), (3, b"c")],
    )

    # The journal answers with a Learn from OUR_NODE itself. Those slots are not stored again, and slot 6 is requested.
    out = Effects()
    learner.on_learn(
        OUR_NODE, chosen_values({4: Vote(OLD, b"d"), 5: Vote(OLD, b"e")}, senders_commit_slot=3), now=10.0, out=out
    )
    assert out == Effects(send_now=[Envelope(LEADER, CatchUp(from_slot=6, to_slot=6))], chosen=[(4, b"d"), (5, b"e")])
    assert log.commit_slot == 5


def test_a_new_vote_in_a_damaged_chosen_slot_is_committed_without_a_notice() -> None:
    """P2b: the slot was chosen before this vote was cast, so the vote holds the chosen value.

    The notice of commit slot 0 announces nothing. It only makes the learner look at its votes.
    """
    learner, log = restarted_learner(chosen_up_to=2, damaged=[2])
    log.record(2, Vote(CURRENT, b"b"))
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=0, now=10.0, out=out)
    assert out == Effects(chosen=[(2, b"b")])


def test_our_journal_is_asked_again_when_its_answer_is_overdue() -> None:
    """Otherwise one unanswered disk read would stop the repair for ever."""
    learner, _ = restarted_learner(chosen_up_to=5, damaged=[2])

    # Slot 2 is repaired, so the learner asks its own journal for slots 3 to 5.
    learner.on_learn(PEER, chosen_values({2: Vote(OLD, b"b")}, senders_commit_slot=2), now=10.0, out=Effects())

    # No answer comes. Any commit notice is an occasion to ask again, but only after REPEAT_S.
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=1, now=10.0 + REPEAT_S * 0.9, out=out)
    assert out == Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=1, now=10.0 + REPEAT_S * 1.1, out=out)
    assert out == Effects(load=[Load(to=OUR_NODE, from_slot=3, to_slot=5)])


def test_a_catch_up_request_for_damaged_slots_gets_no_answer() -> None:
    """P5: a node supplies no slot from its first damaged one on until that is repaired."""
    learner, _ = restarted_learner(chosen_up_to=5, damaged=[2])
    out = Effects()
    learner.on_catch_up(PEER, CatchUp(from_slot=2, to_slot=5), out)
    assert out == Effects()


def test_a_peer_is_asked_at_once_for_what_our_own_journal_cannot_read() -> None:
    """The learner usually waits for the answer to its last request. After a failed disk read, none will come."""
    learner, log = restarted_learner(chosen_up_to=5, damaged=[2])
    learner.note(PEER, commit_slot=3)  # PEER reports that it has slot 3.

    # LEADER supplies slot 2, and has no more. The learner goes on to read slots 3 to 5 from its own journal.
    learner.on_learn(LEADER, chosen_values({2: Vote(OLD, b"b")}, senders_commit_slot=2), now=10.0, out=Effects())

    # That read fails at slot 3, and both the log and the learner are told.
    out = Effects()
    log.lose(slot=3)
    learner.on_lost(now=10.0, out=out)
    assert out == Effects(send_now=[Envelope(PEER, CatchUp(from_slot=3, to_slot=3))])


def test_peers_with_the_highest_commit_slot_are_asked_first() -> None:
    """`teachers` lists the other nodes that have a slot, in the order to ask them. The lower number breaks a tie."""
    learner, _ = learner_with_chosen_slots(1)
    commit_slot_by_node = {2: 5, 3: 9, 4: 9, 5: 3, OUR_NODE: 9}
    for node, commit_slot in commit_slot_by_node.items():
        learner.note(node, commit_slot)
    assert learner.teachers(slot=4) == [3, 4, 2]
    assert learner.teachers(slot=5) == [3, 4, 2]
    assert learner.teachers(slot=10) == []


def test_nothing_is_learned_that_the_disk_would_have_no_room_for() -> None:
    """A learned value has to be stored, so a node with a full disk commits only what its journal already has (P9)."""
    # Slot 2 is repaired, and then the disk fills up. The journal has slot 3, but not slot 4.
    learner, log = restarted_learner(chosen_up_to=3, damaged=[2])
    learner.on_learn(PEER, chosen_values({2: Vote(OLD, b"b")}, senders_commit_slot=9), now=10.0, out=Effects())
    log.is_full = True

    # The learner still reads its own journal.
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=9, now=20.0, out=out)
    assert out == Effects(load=[Load(to=OUR_NODE, from_slot=3, to_slot=3)])

    # A peer sends both slots. Slot 4 is dropped, and nothing more is requested.
    out = Effects()
    both_slots = chosen_values({3: Vote(OLD, b"c"), 4: Vote(OLD, b"d")}, senders_commit_slot=9)
    learner.on_learn(PEER, both_slots, now=20.0, out=out)
    assert out == Effects(chosen=[(3, b"c")])


def test_the_votes_after_a_gap_are_not_scanned_again_for_each_part() -> None:
    """The learner scans its votes to find the end of a gap. A scan for each Learn would make a catch-up slow."""
    # The learner lacks slots 1 to 9, and has votes in slots 10 to 1000.
    vote = Vote(CURRENT, b"a")
    learner, log = learner_with_votes(dict.fromkeys(range(10, 1001), vote))
    learner.on_commit(LEADER, CURRENT, commit_slot=1000, now=10.0, out=Effects())

    # Count its lookups of votes from here on.
    looked_up = []

    class Watched(dict):
        def get(self, slot):
            looked_up.append(slot)
            return super().get(slot)

    log.votes, out = Watched(log.votes), Effects()

    # Slot 1 arrives. The learner requests the rest of the gap without another scan of all votes.
    learner.on_learn(LEADER, chosen_values({1: vote}, senders_commit_slot=1000), now=10.0, out=out)
    assert out.send_now == [Envelope(LEADER, CatchUp(from_slot=2, to_slot=9))]
    assert len(looked_up) < 10


def learner_that_has_asked(peer: int, to_slot: Slot, now: float) -> Learner:
    """Return a learner with an empty log, which has requested the slots up to `to_slot` from `peer`."""
    learner, _ = learner_with_votes({})
    learner.note(peer, commit_slot=to_slot)
    learner.ask(peer, now, out=Effects())
    return learner


def test_missing_slots_are_fetched_from_one_peer_for_as_long_as_it_sends():
    """An overdue request usually goes to the sender of the next notice. Here two nodes would send the same slots."""
    learner, out = learner_that_has_asked(PEER, to_slot=9, now=10.0), Effects()
    learner.on_arriving(PEER, now=10.9)  # A part of a large message comes in.
    learner.on_commit(LEADER, CURRENT, commit_slot=9, now=11.0, out=out)
    assert out.send_now == [Envelope(PEER, CatchUp(from_slot=1, to_slot=9))]


def test_missing_slots_are_fetched_from_the_leader_if_the_asked_peer_is_silent():
    """PEER sends nothing for a second, which exceeds the timeout. Data from another node must not hide that."""
    learner, out = learner_that_has_asked(PEER, to_slot=9, now=10.0), Effects()
    learner.on_arriving(LEADER, now=10.9)  # A part of a large message comes in.
    learner.on_commit(LEADER, CURRENT, commit_slot=9, now=11.0, out=out)
    assert out.send_now == [Envelope(LEADER, CatchUp(from_slot=1, to_slot=9))]


def test_missing_slots_are_fetched_from_the_leader_if_the_asked_peer_dies():
    """The learner usually stays with a peer that has just sent data, but a dead one will send no more."""
    learner, out = learner_that_has_asked(PEER, to_slot=9, now=10.0), Effects()
    learner.on_arriving(PEER, now=10.9)  # A part of a large message comes in.
    learner.on_down(PEER)
    learner.on_commit(LEADER, CURRENT, commit_slot=9, now=11.0, out=out)
    assert out.send_now == [Envelope(LEADER, CatchUp(from_slot=1, to_slot=9))]


def test_a_late_answer_does_not_switch_the_catch_up_back_to_its_sender():
    """Otherwise two nodes would send the same slots."""
    learner = learner_that_has_asked(PEER, to_slot=9, now=10.0)

    # PEER does not answer for a second, so the learner turns to the leader.
    learner.on_commit(LEADER, CURRENT, commit_slot=9, now=11.0, out=Effects())

    # The answer of PEER arrives after all. The rest is still requested from the leader.
    out = Effects()
    learner.on_learn(PEER, chosen_values({1: Vote(CURRENT, b"a")}, senders_commit_slot=9), now=11.1, out=out)
    assert out.send_now == [Envelope(LEADER, CatchUp(from_slot=2, to_slot=9))]
