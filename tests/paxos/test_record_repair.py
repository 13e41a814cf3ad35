"""The repairer rewrites damaged journal records, from memory or from peers (P5).

`wanted` lists the slots that must come from a peer. A CatchUp asks a peer that knows the slot to be chosen. If no peer
does, a FetchVote asks all of them for their votes, as phase 1 would.

The fixture `repairer` is node 1 of three. Slot n holds "vn" under BALLOT, which is round 1 of node 2. Slots 1 to 8 are
chosen, as peers 2 and 3 know. Only slots 7, 8 and the open slot 9 are still in memory. A request counts as lost after
REPEAT_S.

`on_damaged` reports unreadable records. A Learn answers a CatchUp, and a FetchVoteReply answers a FetchVote; both hold
(slot, vote) pairs. A SaveVote in `persist` is a rewritten record, and also carries the node's commit slot. The
learner's `note` records how far a peer knows the log to be chosen.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos import log as log_module
from paxoskv.paxos.ballot import Ballot, Vote
from paxoskv.paxos.effects import Effects, Load, SaveVote
from paxoskv.paxos.learner import Learner
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import CatchUp, Envelope, FetchVote, FetchVoteReply, Learn
from paxoskv.paxos.quorum import Quorums
from paxoskv.paxos.record_repair import Repairer
from paxoskv.paxos.timing import Timing

pytestmark = pytest.mark.core

BALLOT = Ballot(round=1, node=2)
REPEAT_S = Timing().repeat_s


@pytest.fixture
def repairer(monkeypatch: pytest.MonkeyPatch) -> Repairer:
    """Slots 1 to 8 are chosen, as peers 2 and 3 know. Only slots 7, 8 and the open slot 9 are in memory."""
    monkeypatch.setattr(log_module, "TAIL_SLOTS", 2)
    log = Log()
    for slot in range(1, 10):
        log.record(slot, Vote(BALLOT, b"v%d" % slot))
    log.settle(slot=8)
    for _ in range(8):
        log.choose()
    learner = Learner(node=1, log=log, timing=Timing())
    for peer in (2, 3):
        learner.note(peer, commit_slot=8)
    return Repairer(node=1, log=log, learner=learner, timing=Timing(), quorums=Quorums.of([1, 2, 3]))


def test_a_damaged_slot_is_rewritten_from_memory(repairer: Repairer) -> None:
    out = Effects()
    repairer.on_damaged(slots=[8, 9], now=10.0, out=out)
    assert out == Effects(
        persist=[
            SaveVote(slot=8, vote=Vote(BALLOT, b"v8"), commit_slot=8),
            SaveVote(slot=9, vote=Vote(BALLOT, b"v9"), commit_slot=8),
        ]
    )
    assert repairer.wanted == []


def test_an_evicted_damaged_slot_is_requested_from_each_peer_in_turn(repairer: Repairer) -> None:
    out = Effects()

    # A CatchUp covers only adjacent slots, so slot 5 waits. Node 2 is asked at once, and nobody ever answers.
    repairer.on_damaged(slots=[2, 3, 5], now=10.0, out=out)

    # The first tick is too early for a repeat. The second asks node 3, and the third asks node 2 again.
    for intervals in (0.5, 1.1, 2.2):
        repairer.on_timer(now=10.0 + intervals * REPEAT_S, out=out)
    assert out == Effects(send_now=[Envelope(peer, CatchUp(from_slot=2, to_slot=3)) for peer in (2, 3, 2)])


def test_a_fetched_value_is_stored_and_the_next_damaged_slot_is_requested(repairer: Repairer) -> None:
    repairer.on_damaged(slots=[2, 5], now=10.0, out=Effects())

    # The answer holds slots 2 and 3. Only the damaged slot 2 is rewritten, and the next tick asks for slot 5.
    out = Effects()
    repairer.on_learn(
        Learn(commit_slot=8, compacted_slot=0, votes=((2, Vote(BALLOT, b"v2")), (3, Vote(BALLOT, b"v3")))), out
    )
    repairer.on_timer(now=10.0, out=out)
    assert out == Effects(
        persist=[SaveVote(slot=2, vote=Vote(BALLOT, b"v2"), commit_slot=8)],
        send_now=[Envelope(to=2, message=CatchUp(from_slot=5, to_slot=5))],
    )
    assert repairer.wanted == [5]


def test_damage_that_is_reported_twice_is_queued_for_repair_once(repairer: Repairer) -> None:
    repairer.on_damaged(slots=[2], now=10.0, out=Effects())
    repairer.on_damaged(slots=[2], now=10.0, out=Effects())
    assert repairer.wanted == [2]


def test_damage_in_a_compacted_slot_needs_no_repair(repairer: Repairer) -> None:
    """A snapshot covers the slot, so its record is never read again."""
    repairer._log.compacted_slot = 2
    repairer.on_damaged(slots=[2], now=10.0, out=Effects())
    assert repairer.wanted == []


def damage_slots_that_no_peer_has_committed(repairer: Repairer, *slots: int) -> Effects:
    """`slots` turn out to be damaged, and no peer knows any of them to be chosen."""
    for peer in (2, 3):
        repairer._learner.note(peer, commit_slot=4)
    out = Effects()
    repairer.on_damaged(slots, now=10.0, out=out)
    return out


def test_peers_are_asked_for_their_votes_until_one_knows_the_chosen_value(repairer: Repairer) -> None:
    # No peer knows that slot 5 is chosen, so both are asked for their votes.
    assert damage_slots_that_no_peer_has_committed(repairer, 5) == Effects(
        send_now=[Envelope(peer, FetchVote(slot=5)) for peer in (2, 3)]
    )

    # Node 3 answers that it has no vote there, so only node 2 is asked again.
    repairer.on_recalled(3, FetchVoteReply(slot=5, votes=()), Effects())
    out = Effects()
    repairer.on_timer(now=10.0 + 1.1 * REPEAT_S, out=out)
    assert out == Effects(send_now=[Envelope(to=2, message=FetchVote(slot=5))])

    # Node 3 then reports the slot as chosen, so an ordinary catch-up will do.
    repairer._learner.note(sender=3, commit_slot=8)
    repairer.on_timer(now=10.0 + 2.2 * REPEAT_S, out=out)
    assert out.send_now[1:] == [Envelope(to=3, message=CatchUp(from_slot=5, to_slot=5))]


@pytest.mark.parametrize("order", [(2, 3), (3, 2)])
def test_the_highest_vote_of_enough_peers_has_the_chosen_value(repairer: Repairer, order: tuple[int, int]) -> None:
    """P2b, P65: one of the two peers has voted for the chosen value, and no higher vote has another value."""
    damage_slots_that_no_peer_has_committed(repairer, 5)

    # BALLOT is the higher one, so the vote of node 3 must win in either order.
    votes = {2: Vote(Ballot(round=1, node=1), b"stale"), 3: Vote(BALLOT, b"v5")}

    # Nothing is stored until both have answered. Answers about another slot are ignored.
    out = Effects()
    for peer in order:
        assert out == Effects()
        repairer.on_recalled(peer, FetchVoteReply(slot=5, votes=((5, votes[peer]),)), out)
        repairer.on_recalled(
            peer, FetchVoteReply(slot=6, votes=((6, Vote(Ballot(round=9, node=3), b"of another slot")),)), out
        )
    assert out == Effects(persist=[SaveVote(slot=5, vote=Vote(BALLOT, b"v5"), commit_slot=8)])
    assert repairer.wanted == []

    # If the record is damaged again, both peers are asked again.
    assert len(damage_slots_that_no_peer_has_committed(repairer, 5).send_now) == 2


def test_recalled_votes_of_one_slot_do_not_count_for_the_next(repairer: Repairer) -> None:
    damage_slots_that_no_peer_has_committed(repairer, 5, 6)

    # The votes of both peers repair slot 5.
    out = Effects()
    for peer in (2, 3):
        repairer.on_recalled(peer, FetchVoteReply(slot=5, votes=((5, Vote(BALLOT, b"v5")),)), out)
    assert repairer.wanted == [6]

    # Both are asked again for slot 6, and one answer is not enough.
    repairer.on_timer(now=10.0, out=out)
    assert out.send_now == [Envelope(peer, FetchVote(slot=6)) for peer in (2, 3)]
    repairer.on_recalled(2, FetchVoteReply(slot=6, votes=((6, Vote(BALLOT, b"v6")),)), out)
    assert repairer.wanted == [6]


def test_the_last_chosen_slot_is_repaired_though_nothing_of_it_is_in_memory() -> None:
    """After a start, the chosen slot 4 is only on disk, so it must be fetched.

    Slot 5 has no vote and is not known to be chosen, so its report is ignored. It does not enter `log.faulty`, which
    lists the damaged records above the commit slot.
    """
    log = Log(commit_slot=4)
    repairer = Repairer(
        node=1,
        log=log,
        learner=Learner(node=1, log=log, timing=Timing()),
        timing=Timing(),
        quorums=Quorums.of([1, 2, 3]),
    )
    out = Effects()
    repairer.on_damaged(slots=[4, 5], now=10.0, out=out)
    assert (repairer.wanted, log.faulty) == ([4], [])


def test_a_trimmed_slot_is_not_repaired(repairer: Repairer) -> None:
    """P15: a snapshot covers the slot, and the peers may have trimmed it too."""
    repairer.on_damaged(slots=[2, 3, 5], now=10.0, out=Effects())

    # The journal drops all records up to slot 3, which cancels the repair of slots 2 and 3.
    repairer._log.trim(3)
    repairer.on_trim(slot=3)
    assert repairer.wanted == [5]

    # A new report of such a slot is ignored.
    repairer.on_damaged(slots=[2], now=10.0, out=Effects())
    assert repairer.wanted == [5]


def test_current_members_are_not_asked_for_votes_in_slots_of_earlier_members(repairer: Repairer) -> None:
    """P17: the current members need not include any node that voted for the chosen value."""
    # No peer knows that slot 6 is chosen, so only votes could repair it.
    for peer in (2, 3):
        repairer._learner.note(peer, commit_slot=5)

    # Nodes 4 and 5 are members only from slot 7 on, so they are not asked about slot 6.
    repairer.on_members(first_slot=7, quorums=Quorums.of([1, 4, 5]))
    out = Effects()
    repairer.on_damaged(slots=[6], now=10.0, out=out)
    assert out.send_now == []

    # If their membership begins with slot 6 instead, they are asked.
    repairer.on_members(first_slot=6, quorums=Quorums.of([1, 4, 5]))
    repairer.on_timer(now=10.0 + 2 * REPEAT_S, out=out)
    assert out.send_now == [Envelope(peer, FetchVote(slot=6)) for peer in (4, 5)]


def test_votes_recalled_before_a_membership_change_are_discarded() -> None:
    """P17: answers of old and new members must not add up to a quorum."""
    log = Log(commit_slot=8)
    learner = Learner(node=1, log=log, timing=Timing())
    repairer = Repairer(node=1, log=log, learner=learner, timing=Timing(), quorums=Quorums.of([1, 2, 3]))
    out = Effects()

    # No peer is known to have slot 5, so both get a FetchVote. Node 2 reports a vote that was not chosen.
    repairer.on_damaged(slots=[5], now=10.0, out=out)
    repairer.on_recalled(2, FetchVoteReply(slot=5, votes=((5, Vote(Ballot(round=1, node=1), b"stale")),)), out)

    # The members change, and the new node 4 reports no vote. If that counted as the second of two answers, the stale
    # vote would be stored as the chosen value.
    repairer.on_members(first_slot=9, quorums=Quorums.of([1, 4, 5]))
    repairer.on_recalled(4, FetchVoteReply(slot=5, votes=()), out)
    assert out.persist == []
    assert repairer.wanted == [5]


def test_a_repair_waits_while_no_peer_has_reported_a_vote() -> None:
    """P5: the slot is chosen, so some peer must have a vote there."""
    log = Log(commit_slot=8)
    repairer = Repairer(
        node=1,
        log=log,
        learner=Learner(node=1, log=log, timing=Timing()),
        timing=Timing(),
        quorums=Quorums.of([1, 2, 3, 4]),
    )
    out = Effects()
    repairer.on_damaged(slots=[5], now=10.0, out=out)

    # Two answers are normally enough among four nodes. These hold no vote, so there is no value to store.
    for peer in (2, 3):
        repairer.on_recalled(peer, FetchVoteReply(slot=5, votes=()), out)
    assert repairer.wanted == [5]

    # The third has the value.
    repairer.on_recalled(4, FetchVoteReply(slot=5, votes=((5, Vote(BALLOT, b"v5")),)), out)
    assert out.persist == [SaveVote(slot=5, vote=Vote(BALLOT, b"v5"), commit_slot=8)]


def test_a_record_found_damaged_while_loading_is_requested_from_a_peer_at_once() -> None:
    """The node knows that the slots up to 4 are chosen, but has loaded only slot 1. Node 2 has all four."""
    log, out = Log(commit_slot=1, known_slot=4), Effects()
    learner = Learner(node=1, log=log, timing=Timing())
    learner.note(sender=2, commit_slot=4)

    # Although node 2 could supply slots 2 to 4, the learner tries its own journal first: a Load is a disk read.
    learner.ask(peer=2, now=10.0, out=out)
    assert out == Effects(load=[Load(to=1, from_slot=2, to_slot=4)])

    # Slot 2 is damaged. The request to node 2 does not wait for a timeout.
    repairer = Repairer(node=1, log=log, learner=learner, timing=Timing(), quorums=Quorums.of([1, 2, 3]))
    repairer.on_damaged(slots=[2], now=10.0, out=out)
    assert out.send_now == [Envelope(to=2, message=CatchUp(from_slot=2, to_slot=2))]
