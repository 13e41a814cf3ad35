"""The mender: damaged records are written anew, from memory or from a peer (P5)."""

from __future__ import annotations

import pytest

from paxoskv.paxos import log as log_module
from paxoskv.paxos.ballot import Ballot, Vote
from paxoskv.paxos.effects import Effects, Load, SaveVote
from paxoskv.paxos.learner import Learner
from paxoskv.paxos.log import Log
from paxoskv.paxos.mender import Mender
from paxoskv.paxos.messages import CatchUp, Envelope, Learn, Recall, Recalled
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.timing import Timing

B1 = Ballot(1, 2)
REPEAT_S = Timing().repeat_s


@pytest.fixture
def mender(monkeypatch: pytest.MonkeyPatch) -> Mender:
    """Slots 1 to 8 are chosen, 7 and 8 in memory still, and 9 is an open vote. Peers 2 and 3 know all."""
    monkeypatch.setattr(log_module, "TAIL_SLOTS", 2)
    log = Log()
    for slot in range(1, 10):
        log.record(slot, Vote(B1, b"v%d" % slot))
    log.settle(8)
    for _ in range(8):
        log.choose()
    learner = Learner(1, log, Timing())
    for peer in (2, 3):
        learner.note(peer, 8)
    return Mender(1, log, learner, Timing(), Quorums.of([1, 2, 3]))


def test_a_damaged_slot_is_rewritten_from_memory(mender: Mender) -> None:
    out = Effects()
    mender.on_damaged([8, 9], 10.0, out)
    assert out == Effects(persist=[SaveVote(8, Vote(B1, b"v8"), 8), SaveVote(9, Vote(B1, b"v9"), 8)])
    assert mender.wanted == []


def test_an_evicted_damaged_slot_is_requested_from_each_peer_in_turn(mender: Mender) -> None:
    out = Effects()
    mender.on_damaged([2, 3, 5], 10.0, out)
    for late in (0.5, 1.1, 2.2):
        mender.on_timer(10.0 + late * REPEAT_S, out)
    assert out == Effects(send_now=[Envelope(peer, CatchUp(2, 3)) for peer in (2, 3, 2)])


def test_a_value_that_was_told_is_written_and_the_next_asked_for(mender: Mender) -> None:
    mender.on_damaged([2, 5], 10.0, Effects())
    out = Effects()
    mender.on_learn(Learn(8, 0, ((2, Vote(B1, b"v2")), (3, Vote(B1, b"v3")))), out)
    mender.on_timer(10.0, out)
    assert out == Effects(persist=[SaveVote(2, Vote(B1, b"v2"), 8)], send_now=[Envelope(2, CatchUp(5, 5))])
    assert mender.wanted == [5]


def test_the_same_damage_is_reported_once(mender: Mender) -> None:
    mender.on_damaged([2], 10.0, Effects())
    mender.on_damaged([2], 10.0, Effects())
    assert mender.wanted == [2]


def test_compacted_slots_are_not_missed(mender: Mender) -> None:
    mender._log.compacted_slot = 2
    mender.on_damaged([2], 10.0, Effects())
    assert mender.wanted == []


def untaught(mender: Mender, *slots: int) -> Effects:
    """`slots` turn out to be damaged, and no peer knows any of them to be chosen."""
    for peer in (2, 3):
        mender._learner.note(peer, 4)
    out = Effects()
    mender.on_damaged(slots, 10.0, out)
    return out


def test_peers_are_asked_for_their_votes_until_one_knows_the_chosen_value(mender: Mender) -> None:
    assert untaught(mender, 5) == Effects(send_now=[Envelope(peer, Recall(5)) for peer in (2, 3)])
    mender.on_recalled(3, Recalled(5, ()), Effects())
    out = Effects()
    mender.on_timer(10.0 + 1.1 * REPEAT_S, out)
    assert out == Effects(send_now=[Envelope(2, Recall(5))]), "who has told need not tell again"
    mender._learner.note(3, 8)
    mender.on_timer(10.0 + 2.2 * REPEAT_S, out)
    assert out.send_now[1:] == [Envelope(3, CatchUp(5, 5))]


@pytest.mark.parametrize("order", [(2, 3), (3, 2)])
def test_the_highest_vote_of_enough_peers_has_the_chosen_value(mender: Mender, order: tuple[int, int]) -> None:
    """P2b, P65: node 2 has a stale vote of the same round; whoever voted for the choice is node 3, or above it."""
    untaught(mender, 5)
    votes = {2: Vote(Ballot(1, 1), b"stale"), 3: Vote(B1, b"v5")}
    out = Effects()
    for peer in order:
        assert out == Effects()
        mender.on_recalled(peer, Recalled(5, ((5, votes[peer]),)), out)
        mender.on_recalled(peer, Recalled(6, ((6, Vote(Ballot(9, 3), b"of another slot")),)), out)
    assert out == Effects(persist=[SaveVote(5, Vote(B1, b"v5"), 8)])
    assert mender.wanted == []
    assert len(untaught(mender, 5).send_now) == 2, "a record that rots again is asked for again"


def test_recalled_votes_of_one_slot_do_not_count_for_the_next(mender: Mender) -> None:
    untaught(mender, 5, 6)
    out = Effects()
    for peer in (2, 3):
        mender.on_recalled(peer, Recalled(5, ((5, Vote(B1, b"v5")),)), out)
    assert mender.wanted == [6]
    mender.on_timer(10.0, out)
    assert out.send_now == [Envelope(peer, Recall(6)) for peer in (2, 3)]
    mender.on_recalled(2, Recalled(6, ((6, Vote(B1, b"v6")),)), out)
    assert mender.wanted == [6]


def test_the_last_chosen_slot_is_mended_though_nothing_of_it_is_in_memory() -> None:
    """After a start; slot 5 is open, and reported as faulty to whoever asks."""
    log = Log(commit_slot=4)
    mender, out = Mender(1, log, Learner(1, log, Timing()), Timing(), Quorums.of([1, 2, 3])), Effects()
    mender.on_damaged([4, 5], 10.0, out)
    assert (mender.wanted, log.faulty) == ([4], [])


def test_a_trimmed_slot_is_not_repaired(mender: Mender) -> None:
    """P15: perhaps no peer has it any more, and nobody needs it."""
    mender.on_damaged([2, 3, 5], 10.0, Effects())
    mender._log.trim(3)
    mender.on_trim(3)
    assert mender.wanted == [5]
    mender.on_damaged([2], 10.0, Effects())
    assert mender.wanted == [5]


def test_current_members_are_not_asked_for_votes_in_slots_of_earlier_members(mender: Mender) -> None:
    """P17: somebody who voted for the choice need not be among them."""
    for peer in (2, 3):
        mender._learner.note(peer, 5)
    mender.on_members(7, Quorums.of([1, 4, 5]))
    out = Effects()
    mender.on_damaged([6], 10.0, out)
    assert out.send_now == []
    mender.on_members(6, Quorums.of([1, 4, 5]))
    mender.on_timer(10.0 + 2 * REPEAT_S, out)
    assert out.send_now == [Envelope(peer, Recall(6)) for peer in (4, 5)]


def test_votes_recalled_before_a_membership_change_are_discarded() -> None:
    """P17: node 2 did not vote for the choice, and node 4, which decides now, never could."""
    log = Log(commit_slot=8)
    learner = Learner(1, log, Timing())
    mender, out = Mender(1, log, learner, Timing(), Quorums.of([1, 2, 3])), Effects()
    mender.on_damaged([5], 10.0, out)
    mender.on_recalled(2, Recalled(5, ((5, Vote(Ballot(1, 1), b"stale")),)), out)
    mender.on_members(9, Quorums.of([1, 4, 5]))
    mender.on_recalled(4, Recalled(5, ()), out)
    assert out.persist == []
    assert mender.wanted == [5]


def test_a_repair_waits_while_no_peer_has_reported_a_vote() -> None:
    """P5: whoever voted for the choice has not answered yet."""
    log = Log(commit_slot=8)
    mender, out = Mender(1, log, Learner(1, log, Timing()), Timing(), Quorums.of([1, 2, 3, 4])), Effects()
    mender.on_damaged([5], 10.0, out)
    for peer in (2, 3):
        mender.on_recalled(peer, Recalled(5, ()), out)
    assert mender.wanted == [5]
    mender.on_recalled(4, Recalled(5, ((5, Vote(B1, b"v5")),)), out)
    assert out.persist == [SaveVote(5, Vote(B1, b"v5"), 8)]


def test_a_lost_record_that_holds_up_all_others_is_asked_for_at_once() -> None:
    """Our own journal was asked a moment ago, and cannot tell."""
    log, out = Log(1, known_slot=4), Effects()
    learner = Learner(1, log, Timing())
    learner.note(2, 4)
    learner.ask(2, 10.0, out)
    assert out == Effects(load=[Load(1, 2, 4)])
    Mender(1, log, learner, Timing(), Quorums.of([1, 2, 3])).on_damaged([2], 10.0, out)
    assert out.send_now == [Envelope(2, CatchUp(2, 2))]
