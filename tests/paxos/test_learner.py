"""How a follower learns that slots are chosen (P14), and fetches the values that it lacks.

`on_commit` is a leader's notice that all slots up to a commit slot are chosen. `note` records a peer's commit slot. A
CatchUp requests chosen values, a Learn carries them, and a Load reads them from the node's own journal.

The learner is NODE (1). LEADER (3) has the ballot CURRENT, and PEER (2) had the lower ballot OLD. `learner_with` takes
its open votes by slot. `learner_with_chosen_slots(n)` has committed "v1" to "vn". `learner_with_damage` knows that the
slots up to `known_slot` are chosen, but has committed only those before the first `faulty` record.

`Effects` collects the newly `chosen` slots, the messages to send, and the records to `persist`. A request counts as
lost after REPEAT_S. `ask` requests the missing slots from a peer, if that peer has reported them.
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
NODE, LEADER, PEER = 1, 3, 2
REPEAT_S = Timing().repeat_s


def learner_with(votes: dict[Slot, Vote], commit_slot: Slot = 0) -> tuple[Learner, Log]:
    log = Log(commit_slot, votes)
    return Learner(NODE, log, Timing()), log


def learner_with_chosen_slots(count: int) -> tuple[Learner, Log]:
    """A learner that knows the slots 1..count, in memory."""
    learner, log = learner_with({slot: Vote(OLD, f"v{slot}".encode()) for slot in range(1, count + 1)})
    log.settle(count)
    for _ in range(count):
        learner.choose_next(Effects())
    return learner, log


def test_a_commit_notice_chooses_votes_of_its_own_ballot() -> None:
    learner, _ = learner_with({1: Vote(CURRENT, b"a"), 2: Vote(CURRENT, b"b"), 3: Vote(CURRENT, b"c")})
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=2, now=10.0, out=out)
    assert out == Effects(chosen=[(1, b"a"), (2, b"b")])


@pytest.mark.parametrize("ballot", [OLD, Ballot(round=3, node=1)])
def test_a_vote_of_another_ballot_is_not_chosen_but_asked_for(ballot: Ballot) -> None:
    """P14: the notice says that slot 1 is chosen, but a vote of another ballot may hold a value that lost.

    Slot 2 is not requested, because our vote there has the leader's ballot. It only waits for slot 1.
    """
    learner, log = learner_with({1: Vote(ballot, b"stale"), 2: Vote(CURRENT, b"b")})
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=2, now=10.0, out=out)
    assert out == Effects(send_now=[Envelope(LEADER, CatchUp(from_slot=1, to_slot=1))])
    assert log.commit_slot == 0


def test_committing_stops_at_a_missing_vote_and_requests_that_slot() -> None:
    learner, _ = learner_with({1: Vote(CURRENT, b"a"), 3: Vote(CURRENT, b"c")})
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=3, now=10.0, out=out)
    assert out == Effects(chosen=[(1, b"a")], send_now=[Envelope(LEADER, CatchUp(from_slot=2, to_slot=2))])


def test_a_commit_notice_of_a_lower_ballot_still_chooses_its_own_votes() -> None:
    """P14, P17: a notice applies to the votes of its own ballot, whatever a higher ballot has announced."""
    learner, log = learner_with({1: Vote(OLD, b"a"), 2: Vote(OLD, b"b"), 3: Vote(OLD, b"c")})
    learner.on_commit(LEADER, CURRENT, commit_slot=3, now=10.0, out=Effects())
    assert log.commit_slot == 0
    learner.on_commit(PEER, OLD, commit_slot=2, now=10.0, out=Effects())
    assert log.commit_slot == 2


def test_commit_notices_are_kept_for_only_a_few_ballots() -> None:
    """P33: the memory for notices is bounded, and keeps those that arrived last.

    `_told` holds one notice for each ballot.
    """
    learner, log = learner_with({2: Vote(OLD, b"b")})

    # Notices of a hundred ballots arrive, and then one for our vote in slot 2.
    for round_ in range(100):
        learner.on_commit(LEADER, Ballot(round_ + 10, LEADER), commit_slot=2, now=10.0, out=Effects())
    learner.on_commit(PEER, OLD, commit_slot=2, now=10.0, out=Effects())

    # That last notice still commits slot 2 once slot 1 is learned.
    learner.on_learn(
        PEER, Learn(commit_slot=1, compacted_slot=0, votes=((1, Vote(OLD, b"a")),)), now=10.0, out=Effects()
    )
    assert log.commit_slot == 2
    assert len(learner._told) == TOLD_MAX


def test_a_catch_up_request_is_repeated_only_when_its_answer_is_overdue() -> None:
    """Each notice shows that slots are missing. The second causes no request, because it comes within REPEAT_S."""
    learner, _ = learner_with(votes={})
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=5, now=10.0, out=out)
    learner.on_commit(LEADER, CURRENT, commit_slot=6, now=10.0 + REPEAT_S * 0.9, out=out)
    assert out.send_now == [Envelope(LEADER, CatchUp(from_slot=1, to_slot=5))]
    learner.on_commit(LEADER, CURRENT, commit_slot=7, now=10.0 + REPEAT_S * 1.1, out=out)
    assert out.send_now[1:] == [Envelope(LEADER, CatchUp(from_slot=1, to_slot=7))]


def test_a_peer_is_not_asked_for_slots_that_it_does_not_know() -> None:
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
    learner.note(PEER, commit_slot=2)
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
    learner, log = learner_with(votes={})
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
    learner, log = learner_with({1: Vote(OLD, b"stale")})
    out = Effects()
    learner.on_learn(
        PEER, Learn(commit_slot=1, compacted_slot=0, votes=((1, Vote(CURRENT, b"right")),)), now=10.0, out=out
    )
    assert out == Effects(
        persist=[SaveVote(slot=1, vote=Vote(CURRENT, b"right"), commit_slot=0)], chosen=[(1, b"right")]
    )
    assert log.votes[1] == Vote(CURRENT, b"right")


@pytest.mark.parametrize("learned", [OLD, CURRENT])
def test_a_learned_value_is_not_stored_again_over_a_vote_of_the_same_or_a_higher_ballot(learned: Ballot) -> None:
    learner, log = learner_with({1: Vote(CURRENT, b"a")})
    out = Effects()
    learner.on_learn(PEER, Learn(commit_slot=1, compacted_slot=0, votes=((1, Vote(learned, b"a")),)), now=10.0, out=out)
    assert out == Effects(chosen=[(1, b"a")])
    assert log.votes[1] == Vote(CURRENT, b"a")


def test_a_learned_value_that_contradicts_our_higher_vote_fails_an_assertion() -> None:
    """If "b" was chosen, Paxos rules out a vote for "a" in a higher ballot."""
    learner, _ = learner_with({1: Vote(CURRENT, b"a")})
    with pytest.raises(AssertionError, match="slot 1: voted for another value"):
        learner.on_learn(
            PEER, Learn(commit_slot=1, compacted_slot=0, votes=((1, Vote(OLD, b"b")),)), now=10.0, out=Effects()
        )


def test_learning_a_missing_slot_also_commits_the_announced_votes_after_it() -> None:
    learner, _ = learner_with({1: Vote(OLD, b"stale"), 2: Vote(CURRENT, b"b")})

    # The leader announces slots 1 and 2, but our vote in slot 1 is of an older ballot.
    learner.on_commit(LEADER, CURRENT, commit_slot=2, now=10.0, out=Effects())

    # The value of slot 1 arrives, and slot 2 needs no further request.
    out = Effects()
    learner.on_learn(PEER, Learn(commit_slot=2, compacted_slot=0, votes=((1, Vote(CURRENT, b"a")),)), now=10.0, out=out)
    assert out.chosen == [(1, b"a"), (2, b"b")]
    assert out.send_now == []


@pytest.mark.parametrize("slots", [(3,), (0,), ()])
def test_a_learn_message_without_the_next_slot_is_ignored(slots: tuple[int, ...]) -> None:
    """P31: the learner needs slot 2 next. Anything else is late, repeated or out of order."""
    learner, log = learner_with_chosen_slots(1)
    out = Effects()
    learner.on_learn(
        PEER,
        Learn(commit_slot=9, compacted_slot=0, votes=tuple((slot, Vote(CURRENT, b"x")) for slot in slots)),
        now=10.0,
        out=out,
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


@pytest.mark.parametrize("question", [CatchUp(from_slot=4, to_slot=9), CatchUp(from_slot=3, to_slot=2)])
def test_a_catch_up_request_for_unknown_slots_or_an_empty_range_gets_no_answer(question: CatchUp) -> None:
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
    """P15: a Learn without votes tells the peer that it needs a snapshot."""
    monkeypatch.setattr(log_module, "TAIL_SLOTS", 2)  # Only two chosen slots stay in memory.
    learner, log = learner_with_chosen_slots(5)
    log.trim(slot=4)

    # Slots 3 and 4 are both trimmed from the journal, but slot 4 is still in memory and can be sent.
    out = Effects()
    learner.on_catch_up(PEER, CatchUp(from_slot=3, to_slot=5), out)
    learner.on_catch_up(PEER, CatchUp(from_slot=4, to_slot=4), out)
    assert out == Effects(
        send_now=[
            Envelope(PEER, Learn(commit_slot=5, compacted_slot=4, votes=())),
            Envelope(PEER, Learn(commit_slot=5, compacted_slot=4, votes=((4, Vote(OLD, b"v4")),))),
        ]
    )


def learner_with_damage(
    faulty: list[Slot], known_slot: Slot, votes: dict[Slot, Vote] | None = None
) -> tuple[Learner, Log]:
    """A learner after a start that could not read the chosen slots in `faulty`."""
    log = Log(faulty[0] - 1, votes or {}, faulty, compacted_slot=0, known_slot=known_slot)
    return Learner(NODE, log, Timing()), log


def test_damaged_chosen_slots_come_from_peers_and_intact_ones_from_the_journal() -> None:
    """P5: the slots up to 7 are chosen, and the records of slots 2, 3 and 6 are damaged."""
    learner, log = learner_with_damage(faulty=[2, 3, 6], known_slot=7)

    # The learner requests slots 2 and 3 from the leader.
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=9, now=10.0, out=out)
    assert out == Effects(send_now=[Envelope(LEADER, CatchUp(from_slot=2, to_slot=3))])

    # It stores them, and loads the intact slots 4 and 5 from its own journal.
    out = Effects()
    learner.on_learn(
        LEADER,
        Learn(commit_slot=9, compacted_slot=0, votes=((2, Vote(OLD, b"b")), (3, Vote(OLD, b"c")))),
        now=10.0,
        out=out,
    )
    assert out == Effects(
        persist=[
            SaveVote(slot=2, vote=Vote(OLD, b"b"), commit_slot=1),
            SaveVote(slot=3, vote=Vote(OLD, b"c"), commit_slot=2),
        ],
        load=[Load(to=NODE, from_slot=4, to_slot=5)],
        chosen=[(2, b"b"), (3, b"c")],
    )

    # The journal answers with a Learn from NODE itself. Those slots are not stored again, and slot 6 is requested.
    out = Effects()
    learner.on_learn(
        NODE,
        Learn(commit_slot=3, compacted_slot=0, votes=((4, Vote(OLD, b"d")), (5, Vote(OLD, b"e")))),
        now=10.0,
        out=out,
    )
    assert out == Effects(send_now=[Envelope(LEADER, CatchUp(from_slot=6, to_slot=6))], chosen=[(4, b"d"), (5, b"e")])
    assert log.commit_slot == 5


def test_a_new_vote_in_a_damaged_chosen_slot_is_committed_without_a_notice() -> None:
    """P2b: the slot was chosen before this vote was cast, so the vote holds the chosen value.

    The notice of commit slot 0 announces nothing. It only makes the learner look at its votes.
    """
    learner, log = learner_with_damage(faulty=[2], known_slot=2)
    log.record(2, Vote(CURRENT, b"b"))
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=0, now=10.0, out=out)
    assert out == Effects(chosen=[(2, b"b")])


def test_our_journal_is_asked_again_when_its_answer_is_overdue() -> None:
    learner, _ = learner_with_damage(faulty=[2], known_slot=5)

    # Slot 2 is repaired, so the learner asks its own journal for slots 3 to 5.
    learner.on_learn(
        PEER, Learn(commit_slot=2, compacted_slot=0, votes=((2, Vote(OLD, b"b")),)), now=10.0, out=Effects()
    )

    # No answer comes. Any commit notice is an occasion to ask again, but only after REPEAT_S.
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=1, now=10.0 + REPEAT_S * 0.9, out=out)
    assert out == Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=1, now=10.0 + REPEAT_S * 1.1, out=out)
    assert out == Effects(load=[Load(to=NODE, from_slot=3, to_slot=5)])


def test_a_catch_up_request_for_damaged_slots_gets_no_answer() -> None:
    """P5: a node supplies no slot from its first damaged one on until that is repaired."""
    learner, _ = learner_with_damage(faulty=[2], known_slot=5)
    out = Effects()
    learner.on_catch_up(PEER, CatchUp(from_slot=2, to_slot=5), out)
    assert out == Effects()


def test_a_peer_is_asked_at_once_for_what_our_own_journal_cannot_read() -> None:
    """`lose` marks a record as damaged, and `on_lost` tells the learner. Only PEER has reported slot 3."""
    learner, log = learner_with_damage(faulty=[2], known_slot=5)
    learner.note(PEER, commit_slot=3)

    # Slot 2 is repaired, so the learner asks its own journal for slots 3 to 5.
    learner.on_learn(
        LEADER, Learn(commit_slot=2, compacted_slot=0, votes=((2, Vote(OLD, b"b")),)), now=10.0, out=Effects()
    )

    # Slot 3 turns out to be damaged too.
    log.lose(slot=3)
    out = Effects()
    learner.on_lost(now=10.0, out=out)
    assert out == Effects(send_now=[Envelope(PEER, CatchUp(from_slot=3, to_slot=3))])


def test_peers_with_the_highest_commit_slot_are_asked_first() -> None:
    """`teachers` lists the other nodes that can supply a slot.

    The lower node number breaks a tie. Node 5 knows too little, and NODE is the learner itself.
    """
    learner, _ = learner_with_chosen_slots(1)
    for node, commit_slot in ((PEER, 5), (LEADER, 9), (4, 9), (5, 3), (NODE, 9)):
        learner.note(node, commit_slot)
    assert learner.teachers(slot=4) == learner.teachers(slot=5) == [LEADER, 4, PEER]
    assert learner.teachers(slot=10) == []


def test_nothing_is_learned_that_the_disk_would_have_no_room_for() -> None:
    """P9: a learned value has to be stored, unless the node's own journal already has it.

    The slots up to 3 are chosen, and the damaged slot 2 is repaired first, while the disk still has room.
    """
    learner, log = learner_with_damage(faulty=[2], known_slot=3)
    learner.on_learn(
        PEER, Learn(commit_slot=9, compacted_slot=0, votes=((2, Vote(OLD, b"b")),)), now=10.0, out=Effects()
    )

    # The disk fills up. The notice makes the learner ask its own journal for slot 3, and then PEER sends slots 3 and 4.
    # Slot 3 needs no new record, and is committed. Slot 4 would need one, and is dropped.
    log.is_full = True
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=9, now=20.0, out=out)
    learner.on_learn(
        PEER,
        Learn(commit_slot=9, compacted_slot=0, votes=((3, Vote(OLD, b"c")), (4, Vote(OLD, b"d")))),
        now=20.0,
        out=out,
    )
    assert out == Effects(load=[Load(to=NODE, from_slot=3, to_slot=3)], chosen=[(3, b"c")])


def test_the_votes_after_a_gap_are_not_scanned_again_for_each_part() -> None:
    """The learner scans its votes to find the end of a gap. A scan for each Learn would make a catch-up slow."""
    # The learner lacks slots 1 to 9, and has votes in slots 10 to 1000.
    vote = Vote(CURRENT, b"a")
    learner, log = learner_with(dict.fromkeys(range(10, 1001), vote))
    learner.on_commit(LEADER, CURRENT, commit_slot=1000, now=10.0, out=Effects())

    # Count its lookups of votes from here on.
    looked_up = []

    class Watched(dict):
        def get(self, slot):
            looked_up.append(slot)
            return super().get(slot)

    log.votes, out = Watched(log.votes), Effects()

    # Slot 1 arrives. The learner requests the rest of the gap without another scan of all votes.
    learner.on_learn(LEADER, Learn(commit_slot=1000, compacted_slot=0, votes=((1, vote),)), now=10.0, out=out)
    assert out.send_now == [Envelope(LEADER, CatchUp(from_slot=2, to_slot=9))]
    assert len(looked_up) < 10


@pytest.mark.parametrize(("fate", "asked_next"), [("sends", PEER), ("is silent", LEADER), ("dies", LEADER)])
def test_missing_slots_are_fetched_from_one_peer_for_as_long_as_it_sends(fate, asked_next):
    """Two peers would send the same slots twice. `on_arriving` reports that data from a node is coming in."""
    learner, _ = learner_with(votes={})

    # The learner asks PEER, which then keeps sending, is silent, or dies.
    learner.note(PEER, commit_slot=9)
    learner.ask(PEER, now=10.0, out=Effects())
    if fate == "is silent":
        learner.on_arriving(LEADER, now=10.9)  # Data from another node does not count for PEER.
    else:
        learner.on_arriving(PEER, now=10.9)
    if fate == "dies":
        learner.on_down(PEER)

    # A second after the request, the leader announces the same slots. The learner asks again, and stays with PEER only
    # if that is alive and has sent data within the last 0.4 s.
    out = Effects()
    learner.on_commit(LEADER, CURRENT, commit_slot=9, now=11.0, out=out)
    assert out.send_now == [Envelope(asked_next, CatchUp(from_slot=1, to_slot=9))]


def test_a_late_answer_does_not_switch_the_catch_up_back_to_its_sender():
    learner, _ = learner_with(votes={})

    # PEER does not answer for a second, so the learner turns to the leader.
    learner.note(PEER, commit_slot=9)
    learner.ask(PEER, now=10.0, out=Effects())
    learner.on_commit(LEADER, CURRENT, commit_slot=9, now=11.0, out=Effects())

    # The answer of PEER arrives after all. The rest is still requested from the leader.
    out = Effects()
    learner.on_learn(PEER, Learn(commit_slot=9, compacted_slot=0, votes=((1, Vote(CURRENT, b"a")),)), now=11.1, out=out)
    assert out.send_now == [Envelope(LEADER, CatchUp(from_slot=2, to_slot=9))]
