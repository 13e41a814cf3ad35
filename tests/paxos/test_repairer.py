"""The repairer: damaged records are written anew, from memory or from a peer (P5)."""

from __future__ import annotations

import pytest

from paxoskv.paxos import log as log_module
from paxoskv.paxos.ballot import Ballot, Vote
from paxoskv.paxos.effects import Effects, Load, SaveVote
from paxoskv.paxos.learner import Learner
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import CatchUp, Envelope, Learn, Recall, Recalled
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.repairer import Repairer
from paxoskv.paxos.timing import Timing

pytestmark = pytest.mark.core

B1 = Ballot(1, 2)
REPEAT_S = Timing().repeat_s


@pytest.fixture
def repairer(monkeypatch: pytest.MonkeyPatch) -> Repairer:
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
    return Repairer(1, log, learner, Timing(), Quorums.of([1, 2, 3]))


def test_a_damaged_slot_is_rewritten_from_memory(repairer: Repairer) -> None:
    out = Effects()
    repairer.on_damaged([8, 9], 10.0, out)
    assert out == Effects(persist=[SaveVote(8, Vote(B1, b"v8"), 8), SaveVote(9, Vote(B1, b"v9"), 8)])
    assert repairer.wanted == []


def test_an_evicted_damaged_slot_is_requested_from_each_peer_in_turn(repairer: Repairer) -> None:
    out = Effects()
    repairer.on_damaged([2, 3, 5], 10.0, out)
    for late in (0.5, 1.1, 2.2):
        repairer.on_timer(10.0 + late * REPEAT_S, out)
    assert out == Effects(send_now=[Envelope(peer, CatchUp(2, 3)) for peer in (2, 3, 2)])


def test_a_value_that_was_told_is_written_and_the_next_asked_for(repairer: Repairer) -> None:
    repairer.on_damaged([2, 5], 10.0, Effects())
    out = Effects()
    repairer.on_learn(Learn(8, 0, ((2, Vote(B1, b"v2")), (3, Vote(B1, b"v3")))), out)
    repairer.on_timer(10.0, out)
    assert out == Effects(persist=[SaveVote(2, Vote(B1, b"v2"), 8)], send_now=[Envelope(2, CatchUp(5, 5))])
    assert repairer.wanted == [5]


def test_the_same_damage_is_reported_once(repairer: Repairer) -> None:
    repairer.on_damaged([2], 10.0, Effects())
    repairer.on_damaged([2], 10.0, Effects())
    assert repairer.wanted == [2]


def test_compacted_slots_are_not_missed(repairer: Repairer) -> None:
    repairer._log.compacted_slot = 2
    repairer.on_damaged([2], 10.0, Effects())
    assert repairer.wanted == []


def untaught(repairer: Repairer, *slots: int) -> Effects:
    """`slots` turn out to be damaged, and no peer knows any of them to be chosen."""
    for peer in (2, 3):
        repairer._learner.note(peer, 4)
    out = Effects()
    repairer.on_damaged(slots, 10.0, out)
    return out


def test_peers_are_asked_for_their_votes_until_one_knows_the_chosen_value(repairer: Repairer) -> None:
    assert untaught(repairer, 5) == Effects(send_now=[Envelope(peer, Recall(5)) for peer in (2, 3)])
    repairer.on_recalled(3, Recalled(5, ()), Effects())
    out = Effects()
    repairer.on_timer(10.0 + 1.1 * REPEAT_S, out)
    assert out == Effects(send_now=[Envelope(2, Recall(5))]), "who has told need not tell again"
    repairer._learner.note(3, 8)
    repairer.on_timer(10.0 + 2.2 * REPEAT_S, out)
    assert out.send_now[1:] == [Envelope(3, CatchUp(5, 5))]


@pytest.mark.parametrize("order", [(2, 3), (3, 2)])
def test_the_highest_vote_of_enough_peers_has_the_chosen_value(repairer: Repairer, order: tuple[int, int]) -> None:
    """P2b, P65: node 2 has a stale vote of the same round; whoever voted for the choice is node 3, or above it."""
    untaught(repairer, 5)
    votes = {2: Vote(Ballot(1, 1), b"stale"), 3: Vote(B1, b"v5")}
    out = Effects()
    for peer in order:
        assert out == Effects()
        repairer.on_recalled(peer, Recalled(5, ((5, votes[peer]),)), out)
        repairer.on_recalled(peer, Recalled(6, ((6, Vote(Ballot(9, 3), b"of another slot")),)), out)
    assert out == Effects(persist=[SaveVote(5, Vote(B1, b"v5"), 8)])
    assert repairer.wanted == []
    assert len(untaught(repairer, 5).send_now) == 2, "a record that rots again is asked for again"


def test_recalled_votes_of_one_slot_do_not_count_for_the_next(repairer: Repairer) -> None:
    untaught(repairer, 5, 6)
    out = Effects()
    for peer in (2, 3):
        repairer.on_recalled(peer, Recalled(5, ((5, Vote(B1, b"v5")),)), out)
    assert repairer.wanted == [6]
    repairer.on_timer(10.0, out)
    assert out.send_now == [Envelope(peer, Recall(6)) for peer in (2, 3)]
    repairer.on_recalled(2, Recalled(6, ((6, Vote(B1, b"v6")),)), out)
    assert repairer.wanted == [6]


def test_the_last_chosen_slot_is_repaired_though_nothing_of_it_is_in_memory() -> None:
    """After a start; slot 5 is open, and reported as faulty to whoever asks."""
    log = Log(commit_slot=4)
    repairer, out = Repairer(1, log, Learner(1, log, Timing()), Timing(), Quorums.of([1, 2, 3])), Effects()
    repairer.on_damaged([4, 5], 10.0, out)
    assert (repairer.wanted, log.faulty) == ([4], [])


def test_a_trimmed_slot_is_not_repaired(repairer: Repairer) -> None:
    """P15: perhaps no peer has it any more, and nobody needs it."""
    repairer.on_damaged([2, 3, 5], 10.0, Effects())
    repairer._log.trim(3)
    repairer.on_trim(3)
    assert repairer.wanted == [5]
    repairer.on_damaged([2], 10.0, Effects())
    assert repairer.wanted == [5]


def test_current_members_are_not_asked_for_votes_in_slots_of_earlier_members(repairer: Repairer) -> None:
    """P17: somebody who voted for the choice need not be among them."""
    for peer in (2, 3):
        repairer._learner.note(peer, 5)
    repairer.on_members(7, Quorums.of([1, 4, 5]))
    out = Effects()
    repairer.on_damaged([6], 10.0, out)
    assert out.send_now == []
    repairer.on_members(6, Quorums.of([1, 4, 5]))
    repairer.on_timer(10.0 + 2 * REPEAT_S, out)
    assert out.send_now == [Envelope(peer, Recall(6)) for peer in (4, 5)]


def test_votes_recalled_before_a_membership_change_are_discarded() -> None:
    """P17: node 2 did not vote for the choice, and node 4, which decides now, never could."""
    log = Log(commit_slot=8)
    learner = Learner(1, log, Timing())
    repairer, out = Repairer(1, log, learner, Timing(), Quorums.of([1, 2, 3])), Effects()
    repairer.on_damaged([5], 10.0, out)
    repairer.on_recalled(2, Recalled(5, ((5, Vote(Ballot(1, 1), b"stale")),)), out)
    repairer.on_members(9, Quorums.of([1, 4, 5]))
    repairer.on_recalled(4, Recalled(5, ()), out)
    assert out.persist == []
    assert repairer.wanted == [5]


def test_a_repair_waits_while_no_peer_has_reported_a_vote() -> None:
    """P5: whoever voted for the choice has not answered yet."""
    log = Log(commit_slot=8)
    repairer, out = Repairer(1, log, Learner(1, log, Timing()), Timing(), Quorums.of([1, 2, 3, 4])), Effects()
    repairer.on_damaged([5], 10.0, out)
    for peer in (2, 3):
        repairer.on_recalled(peer, Recalled(5, ()), out)
    assert repairer.wanted == [5]
    repairer.on_recalled(4, Recalled(5, ((5, Vote(B1, b"v5")),)), out)
    assert out.persist == [SaveVote(5, Vote(B1, b"v5"), 8)]


def test_a_lost_record_that_holds_up_all_others_is_asked_for_at_once() -> None:
    """Our own journal was asked a moment ago, and cannot tell."""
    log, out = Log(1, known_slot=4), Effects()
    learner = Learner(1, log, Timing())
    learner.note(2, 4)
    learner.ask(2, 10.0, out)
    assert out == Effects(load=[Load(1, 2, 4)])
    Repairer(1, log, learner, Timing(), Quorums.of([1, 2, 3])).on_damaged([2], 10.0, out)
    assert out.send_now == [Envelope(2, CatchUp(2, 2))]
