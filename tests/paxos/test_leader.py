"""Phase 2 at the leader: which votes count, and which proposals are repeated.

A new leader first proposes the values that phase 1 has recovered, and then a no-op, whose slot is its `barrier_slot`.
The window limits the slots in flight, and `has_room` says whether a client's value may be proposed.

`LeadingNode` is node 1 of three, just elected in round 5. Its window is three slots, and its clock shows 10.0.
`propose_recovered_and_noop` and `commit_chosen_slots` return the slots that they have handled. `receive_votes` returns
whether the first open slot now has a quorum. `repeat` resends the proposals that were last sent by `before_s`.

Without recovered values, the no-op takes slot 1. `node.out.send_now` collects the messages to the peers. A `large`
value is just long enough to be proposed by reference, in an AcceptAgain.
"""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from paxoskv.paxos import log as log_module
from paxoskv.paxos.acceptor import NAMED_BYTES_MIN
from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, Vote
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.leader import Leader
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import Accept, AcceptAgain, Accepted, Envelope, ValueNeeded
from paxoskv.paxos.quorum import Quorums

pytestmark = pytest.mark.core

OUR_BALLOT, OLD_BALLOT = Ballot(round=5, node=1), Ballot(round=4, node=2)


class LeadingNode:
    """Node 1 of three, just elected. recovered: the values that its phase 1 has found."""

    def __init__(self, recovered: list[bytes] | None = None, *, window: int = 3, commit_slot: int = 0) -> None:
        self.log = Log(commit_slot)
        votes = [Vote(OLD_BALLOT, value) for value in recovered or []]
        self.leader = Leader(
            OUR_BALLOT, peers=(2, 3), quorums=Quorums.of([1, 2, 3]), window=window, log=self.log, recovered=votes
        )
        self.out = Effects()
        self.now = 10.0

    def vote(self, accept: Accept) -> None:
        self.log.record(accept.slot, Vote(accept.ballot, accept.value))

    def propose_recovered_and_noop(self) -> list[int]:
        """Propose the recovered values and the opening no-op, as far as the window allows. Return their slots."""
        accepts = []
        for accept in self.leader.propose_recovered(self.now, self.out):
            self.vote(accept)
            accepts.append(accept.slot)
        return accepts

    def propose(self, value: bytes) -> int:
        accept = self.leader.propose(value, self.now, self.out)
        self.vote(accept)
        return accept.slot

    def receive_votes(self, voters: Iterable[int], slot: int, ballot: Ballot = OUR_BALLOT) -> bool:
        """Deliver an Accepted from each voter. Return whether the last one lets the first open slot be committed."""
        return [self.leader.on_accepted(voter, Accepted(ballot=ballot, slot=slot)) for voter in voters][-1]

    def commit_chosen_slots(self) -> list[int]:
        slots = []
        while self.leader.take_chosen(now=10.0):
            slots.append(self.log.choose()[0])
        return slots


def test_recovered_values_come_first_and_a_noop_opens_the_leadership() -> None:
    node = LeadingNode(recovered=[b"a", b"b"], commit_slot=6)
    assert node.propose_recovered_and_noop() == [7, 8, 9]
    accepts = [envelope.message for envelope in node.out.send_now if envelope.to == 2]
    assert accepts == [
        Accept(ballot=OUR_BALLOT, slot=7, value=b"a", commit_slot=6),
        Accept(ballot=OUR_BALLOT, slot=8, value=b"b", commit_slot=6),
        Accept(ballot=OUR_BALLOT, slot=9, value=NOOP, commit_slot=6),
    ]
    assert node.leader.barrier_slot == 9
    assert node.leader.next_slot == 10


def test_recovery_respects_the_window_and_blocks_new_values_until_it_is_through() -> None:
    node = LeadingNode(recovered=[b"a", b"b", b"c"], window=2)
    assert node.propose_recovered_and_noop() == [1, 2]
    assert not node.leader.has_room()

    # Slot 1 is chosen. The free place goes to the third recovered value, and not to a client.
    node.receive_votes(voters=[1, 2], slot=1)
    node.commit_chosen_slots()
    assert node.propose_recovered_and_noop() == [3]
    assert not node.leader.has_room()


def test_no_new_value_is_proposed_before_the_recovered_ones() -> None:
    """A new value would take the slot that belongs to a recovered one."""
    node = LeadingNode(recovered=[b"a"])
    assert not node.leader.has_room()
    node.propose_recovered_and_noop()
    assert node.leader.has_room()


def test_a_leader_proposes_again_the_chosen_slots_that_it_cannot_read() -> None:
    """P5: the leader knows that the slots up to 3 are chosen, but its record of slot 2 is damaged.

    Its commit slot therefore stays at 1. Phase 1 has recovered slots 2 and 3 from its peers.
    """
    node = LeadingNode(commit_slot=1)
    node.log = Log(commit_slot=1, open_votes={}, faulty=[2], compacted_slot=0, known_slot=3)
    recovered = [Vote(OLD_BALLOT, b"b"), Vote(OLD_BALLOT, b"c")]
    node.leader = Leader(
        OUR_BALLOT, peers=(2, 3), quorums=Quorums.of([1, 2, 3]), window=3, log=node.log, recovered=recovered
    )

    # It proposes both values and its no-op, and commits them as usual.
    assert node.propose_recovered_and_noop() == [2, 3, 4]
    assert node.leader.barrier_slot == 4
    for slot in (2, 3, 4):
        assert node.receive_votes(voters=[1, 2], slot=slot)
        assert node.commit_chosen_slots() == [slot]


def test_the_window_bounds_the_slots_in_flight() -> None:
    """P33: a slot stays in the window until all slots before it are chosen too."""
    node = LeadingNode(window=3)

    # The no-op and two values fill the window.
    node.propose_recovered_and_noop()
    node.propose(b"x")
    node.propose(b"y")
    assert not node.leader.has_room()

    # A quorum for slot 2 frees nothing while slot 1 is open.
    node.receive_votes(voters=[1, 2], slot=2)
    assert node.commit_chosen_slots() == []
    assert not node.leader.has_room()

    # A quorum for slot 1 frees both.
    node.receive_votes(voters=[1, 2], slot=1)
    assert node.commit_chosen_slots() == [1, 2]
    assert node.leader.has_room()


def test_a_leader_stops_proposing_when_its_memory_for_open_votes_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader has to keep its own vote too. The five bytes of one open value exceed the limit of two."""
    monkeypatch.setattr(log_module, "OPEN_BYTES_MAX", 2)
    node = LeadingNode()
    node.propose_recovered_and_noop()
    node.propose(b"large")
    assert not node.leader.has_room()


def test_a_fresh_leader_never_rewrites_a_slot_it_voted_in() -> None:
    """The leader has voted in two slots, but recovered only one. Its no-op could overwrite a chosen value."""
    log = Log(commit_slot=0, open_votes={1: Vote(OLD_BALLOT, b"a"), 2: Vote(OLD_BALLOT, b"b")})
    with pytest.raises(AssertionError, match="would rewrite slot 2"):
        Leader(
            OUR_BALLOT,
            peers=(2, 3),
            quorums=Quorums.of([1, 2, 3]),
            window=3,
            log=log,
            recovered=[Vote(OLD_BALLOT, b"a")],
        )


def test_a_quorum_of_distinct_voters_chooses() -> None:
    """P11: repeated votes of node 2 count once."""
    node = LeadingNode()
    node.propose_recovered_and_noop()
    assert not node.receive_votes(voters=[2], slot=1)
    assert not node.receive_votes(voters=[2, 2], slot=1)
    assert node.receive_votes(voters=[3], slot=1)
    assert node.commit_chosen_slots() == [1]


def test_our_own_vote_counts_like_any_other_when_it_is_durable() -> None:
    """P64: the vote of node 1 counts only when its own Accepted arrives, which follows the sync."""
    node = LeadingNode()
    node.propose_recovered_and_noop()
    assert not node.receive_votes(voters=[2], slot=1)
    assert node.receive_votes(voters=[1], slot=1)


@pytest.mark.parametrize("ballot", [OLD_BALLOT, Ballot(round=6, node=1), Ballot(round=5, node=2)])
def test_a_vote_of_another_ballot_does_not_count(ballot: Ballot) -> None:
    """P11: a value is chosen only by a quorum of votes in one ballot."""
    node = LeadingNode()
    node.propose_recovered_and_noop()
    node.receive_votes(voters=[1], slot=1)
    assert not node.receive_votes(voters=[2], slot=1, ballot=ballot)
    assert node.commit_chosen_slots() == []


def test_votes_in_slots_that_are_not_in_flight_mean_nothing() -> None:
    """P31: late and stray votes are harmless."""
    node = LeadingNode()
    node.propose_recovered_and_noop()
    node.receive_votes(voters=[1, 2], slot=1)
    node.commit_chosen_slots()

    # Slot 1 is already chosen, and slot 99 was never proposed.
    assert not node.receive_votes(voters=[2, 3], slot=1)
    assert not node.receive_votes(voters=[2, 3], slot=99)
    assert node.commit_chosen_slots() == []


def test_slots_are_chosen_in_order() -> None:
    node = LeadingNode()
    node.propose_recovered_and_noop()
    node.propose(b"x")

    # Slot 2 gets its quorum first, and has to wait.
    assert not node.receive_votes(voters=[1, 2], slot=2)
    assert node.commit_chosen_slots() == []

    # Both are committed when slot 1 has one.
    assert node.receive_votes(voters=[1, 3], slot=1)
    assert node.commit_chosen_slots() == [1, 2]


def test_only_what_is_overdue_is_repeated_and_only_to_those_who_did_not_vote() -> None:
    node = LeadingNode()

    # Slot 1 is sent at time 10.0, and slot 2 at 10.5. Node 2 votes in slot 1.
    node.propose_recovered_and_noop()
    node.now = 10.5
    node.propose(b"late")
    node.receive_votes(voters=[2], slot=1)

    # Only slot 1 is overdue, and only node 3 gets it again.
    out = Effects()
    node.leader.repeat(reachable=[2, 3], before_s=10.3, now=10.6, out=out)
    assert out == Effects(
        send_now=[Envelope(to=3, message=Accept(ballot=OUR_BALLOT, slot=1, value=NOOP, commit_slot=0))]
    )

    # Slot 1 now counts as sent at 10.6, so neither slot is overdue.
    again = Effects()
    node.leader.repeat(reachable=[2, 3], before_s=10.4, now=10.7, out=again)
    assert again == Effects()


def test_nothing_is_repeated_to_a_peer_out_of_reach() -> None:
    node = LeadingNode()
    node.propose_recovered_and_noop()
    out = Effects()
    node.leader.repeat(reachable=[3], before_s=11.0, now=11.0, out=out)
    assert [envelope.to for envelope in out.send_now] == [3]


def large(letter: bytes) -> bytes:
    return letter * NAMED_BYTES_MIN


def test_a_large_recovered_value_is_sent_only_to_a_peer_that_asks_for_it() -> None:
    """P46: the peers probably have the value, so an AcceptAgain only refers to its earlier ballot."""
    node = LeadingNode(recovered=[large(b"a"), b"b"], commit_slot=6)

    # The large value is proposed by reference, and the small one in full.
    node.propose_recovered_and_noop()
    to_two = [envelope.message for envelope in node.out.send_now if envelope.to == 2]
    assert to_two[:2] == [
        AcceptAgain(ballot=OUR_BALLOT, slot=7, of=OLD_BALLOT, commit_slot=6),
        Accept(ballot=OUR_BALLOT, slot=8, value=b"b", commit_slot=6),
    ]

    # Node 3 answers that it lacks the large value, and gets it.
    node.out = Effects()
    node.leader.on_lacks(3, ValueNeeded(ballot=OUR_BALLOT, slot=7), node.out)
    assert node.out.send_now == [
        Envelope(to=3, message=Accept(ballot=OUR_BALLOT, slot=7, value=large(b"a"), commit_slot=6))
    ]

    # After its vote, a duplicate of that request is ignored.
    node.receive_votes(voters=[3], slot=7)
    node.leader.on_lacks(3, ValueNeeded(ballot=OUR_BALLOT, slot=7), node.out)
    assert len(node.out.send_now) == 1


def test_a_large_new_value_is_sent_once_and_repeated_only_by_reference() -> None:
    """A peer that has missed the value asks for it. `of` is NO_BALLOT, because no earlier ballot has proposed it."""
    node = LeadingNode()
    node.propose_recovered_and_noop()
    node.propose(large(b"x"))
    assert (
        Envelope(to=2, message=Accept(ballot=OUR_BALLOT, slot=2, value=large(b"x"), commit_slot=0)) in node.out.send_now
    )

    # The repetition is an AcceptAgain, which carries no value.
    node.out = Effects()
    node.leader.repeat(reachable=[2, 3], before_s=node.now, now=node.now + 1, out=node.out)
    assert (
        Envelope(to=2, message=AcceptAgain(ballot=OUR_BALLOT, slot=2, of=NO_BALLOT, commit_slot=0)) in node.out.send_now
    )


@pytest.mark.parametrize("lacks", [ValueNeeded(ballot=OLD_BALLOT, slot=2), ValueNeeded(ballot=OUR_BALLOT, slot=3)])
def test_a_request_for_a_value_of_another_ballot_or_not_in_flight_is_ignored(lacks: ValueNeeded) -> None:
    """P11: `ValueNeeded` asks for the value of a proposal. Only slots 1 and 2 are in flight, under our ballot."""
    node = LeadingNode()
    node.propose_recovered_and_noop()
    node.propose(large(b"x"))
    node.out = Effects()
    node.leader.on_lacks(sender=3, msg=lacks, out=node.out)
    assert node.out.send_now == []


def test_the_estimated_time_of_a_slot_is_the_age_of_the_oldest_open_one():
    """The leader uses this estimate, `slot_s`, to pace its proposals."""
    node = LeadingNode(commit_slot=6)

    # The no-op is proposed at time 10.0, and a value at 10.25. Both stay open.
    node.propose_recovered_and_noop()
    node.now = 10.25
    node.propose(b"a")
    assert node.leader.slot_s(now=10.5) == 0.5


def test_slots_overlap_only_while_the_links_take_a_good_share_of_their_time():
    """`pause_s` says how long to wait before proposing another slot. Infinity means: do not overlap slots.

    A slot's time is the round trip plus the work of the disks, and only round trips can overlap.
    """
    node = LeadingNode(window=4)
    assert node.leader.pause_s(round_trip_s=0.5, now=10.0) == float("inf"), "no slot is open"

    # The no-op has been open since time 10.0, so a slot takes 0.5 s. The pause counts from the proposal of "a".
    node.propose_recovered_and_noop()
    node.now = 10.5
    node.propose(b"a")

    # If the network takes all that time, the four slots of the window are spread over the round trip.
    assert node.leader.pause_s(round_trip_s=0.5, now=10.5) == 0.5 / 4

    # If it takes half, they are as far apart as the other half, which the disks need.
    assert node.leader.pause_s(round_trip_s=0.25, now=10.5) == 0.5 - 0.25

    # If it takes less than a quarter, more slots would only queue at the disks.
    assert node.leader.pause_s(round_trip_s=0.1, now=10.5) == float("inf")
