"""Which promises the candidate, node 1, counts, and which values it recovers from them (P2c).

`recovered(commit_slot)` returns the votes to propose in the slots after `commit_slot`, or None if the promises do not
show yet which values are safe.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import NOOP, Ballot, Slot, Vote
from paxoskv.paxos.candidate import Candidate, safe_vote
from paxoskv.paxos.messages import Promise
from paxoskv.paxos.quorum import Quorums

pytestmark = pytest.mark.core

OUR_BALLOT = Ballot(round=5, node=1)
LOW, HIGH = Ballot(round=2, node=2), Ballot(round=3, node=3)


def promise(
    votes: dict[Slot, Vote] | None = None,
    *,
    ballot: Ballot = OUR_BALLOT,
    part: int = 0,
    parts: int = 1,
    commit_slot: Slot = 0,
    damaged_slots: tuple[Slot, ...] = (),
    answer: int = 1,
    chosen_but_unreadable_up_to: Slot = 0,
) -> Promise:
    items = tuple((votes or {}).items())
    return Promise(
        ballot=ballot,
        part=part,
        parts=parts,
        commit_slot=commit_slot,
        compacted_slot=0,
        votes=items,
        faulty=damaged_slots,
        answer=answer,
        known_slot=max(commit_slot, chosen_but_unreadable_up_to),
    )


def new_candidate(nodes: int) -> Candidate:
    return Candidate(OUR_BALLOT, Quorums.of(range(1, nodes + 1)))


def test_a_quorum_of_promises_elects() -> None:
    candidate = new_candidate(nodes=3)
    candidate.on_promise(sender=1, msg=promise())
    assert not candidate.has_quorum()
    candidate.on_promise(sender=3, msg=promise())
    assert candidate.has_quorum()
    assert candidate.promised_by() == [1, 3]


def test_a_quorum_must_include_the_candidates_own_promise() -> None:
    """Node 1 needs its own votes among the reports, and its ballot on its own disk (P65)."""
    candidate = new_candidate(nodes=3)
    candidate.on_promise(sender=2, msg=promise())
    candidate.on_promise(sender=3, msg=promise())
    assert not candidate.has_quorum()


def test_the_same_acceptor_counts_once() -> None:
    """P11: six promises of node 2 and our own are still only two of five nodes."""
    candidate = new_candidate(nodes=5)
    candidate.on_promise(sender=1, msg=promise())
    for _ in range(3):
        candidate.on_promise(sender=2, msg=promise(answer=1))
        candidate.on_promise(sender=2, msg=promise(answer=2))
    assert not candidate.has_quorum()


def values(votes: list[Vote] | None) -> list[bytes]:
    """Return the values to propose, in the order of their slots."""
    assert votes is not None
    return [vote.value for vote in votes]


@pytest.mark.parametrize(
    "other",
    [Ballot(round=4, node=1), Ballot(round=5, node=2), Ballot(round=6, node=1)],
    ids=["earlier round", "other node", "later round"],
)
def test_a_promise_of_another_ballot_does_not_count(other: Ballot) -> None:
    """P11: it may omit later votes, so counting it could get two values chosen."""
    candidate = new_candidate(nodes=3)
    candidate.on_promise(sender=1, msg=promise())
    candidate.on_promise(sender=2, msg=promise(ballot=other))
    assert not candidate.has_quorum()


def test_a_promise_in_parts_counts_when_the_last_part_is_there() -> None:
    """A long Promise is split into parts. Counting it early could miss the vote for a chosen value (P12)."""
    candidate = new_candidate(nodes=3)
    candidate.on_promise(sender=1, msg=promise())

    # Part 2 arrives twice, and then part 0.
    last = promise({3: Vote(LOW, b"c")}, part=2, parts=3)
    for part in (last, last, promise({1: Vote(LOW, b"a")}, part=0, parts=3)):
        candidate.on_promise(sender=2, msg=part)
        assert not candidate.has_quorum()

    # Part 1 completes the promise.
    candidate.on_promise(sender=2, msg=promise({2: Vote(HIGH, b"b")}, part=1, parts=3))
    assert candidate.has_quorum()
    assert values(candidate.recovered(commit_slot=0)) == [b"a", b"b", b"c"]


def test_parts_of_two_answers_are_never_put_together() -> None:
    """An acceptor answers each repetition of a Prepare, and may split each answer into parts at a different slot.

    A mix of their parts could lose a vote, here that of slot 3 (P12).
    """
    a, b, c, d = (Vote(LOW, value) for value in (b"a", b"b", b"c", b"d"))
    candidate = new_candidate(nodes=3)
    candidate.on_promise(sender=1, msg=promise())
    candidate.on_promise(sender=2, msg=promise({1: a, 2: b}, part=0, parts=2, answer=1))

    # The second half of another answer does not complete it, whether that has a higher or a lower number.
    for other_answer in (2, 0):
        candidate.on_promise(sender=2, msg=promise({4: d}, part=1, parts=2, commit_slot=1, answer=other_answer))
        assert not candidate.has_quorum()

    # The second half of the same answer does.
    candidate.on_promise(sender=2, msg=promise({3: c, 4: d}, part=1, parts=2, answer=1))
    assert values(candidate.recovered(commit_slot=0)) == [b"a", b"b", b"c", b"d"]


def test_an_incomplete_promise_does_not_block_the_next_one() -> None:
    """Node 2 answers twice, each time in two parts. Waiting for a lost part would block the election (P12, P17).

    `on_promise` returns True for each part that is new to the candidate.
    """
    candidate = new_candidate(nodes=3)
    candidate.on_promise(sender=1, msg=promise())

    # Half of answer 1 arrives, and half of answer 2.
    assert candidate.on_promise(sender=2, msg=promise({2: Vote(LOW, b"b")}, part=1, parts=2, answer=1))
    assert candidate.on_promise(sender=2, msg=promise({1: Vote(LOW, b"a")}, part=0, parts=2, answer=2))
    assert not candidate.has_quorum()

    # Answer 2 is completed, and counts.
    assert candidate.on_promise(sender=2, msg=promise({2: Vote(LOW, b"b")}, part=1, parts=2, answer=2))
    assert values(candidate.recovered(commit_slot=0)) == [b"a", b"b"]


def test_the_value_of_a_slot_is_that_of_the_highest_ballot() -> None:
    """P2c: `safe_vote` takes one {slot: vote} for each acceptor. Their order does not matter."""
    low, high = {1: Vote(LOW, b"low")}, {1: Vote(HIGH, b"high")}
    assert safe_vote([low, high], slot=1).value == b"high"
    assert safe_vote([high, low], slot=1).value == b"high"


def test_a_gap_is_filled_with_a_noop_only_below_a_vote() -> None:
    """P13, P2c: slots 1 and 3 have no vote and get no-ops. Nothing is proposed after the last vote, in slot 4."""
    candidate = new_candidate(nodes=3)
    candidate.on_promise(sender=1, msg=promise({4: Vote(LOW, b"d")}))
    candidate.on_promise(sender=2, msg=promise({2: Vote(LOW, b"b")}))
    assert values(candidate.recovered(commit_slot=0)) == [NOOP, b"b", NOOP, b"d"]


def test_slots_known_to_be_chosen_are_not_recovered() -> None:
    candidate = new_candidate(nodes=3)
    candidate.on_promise(sender=1, msg=promise({4: Vote(LOW, b"d"), 5: Vote(LOW, b"e")}))
    candidate.on_promise(sender=2, msg=promise(commit_slot=4))

    # Node 2 knows that the slots up to 4 are chosen. Those are fetched from it, and only slot 5 is proposed.
    fetch_up_to_slot, fetch_from_node = candidate.best_informed()
    assert fetch_up_to_slot == 4
    assert fetch_from_node == 2
    assert values(candidate.recovered(commit_slot=4)) == [b"e"]


def test_a_damaged_record_counts_for_the_ballot_but_not_for_its_slot() -> None:
    """P5, P13: a damaged record may have held a vote for the chosen value."""
    candidate = new_candidate(nodes=3)

    # Nodes 1 and 2 are a quorum, but only node 1 can report on slot 1.
    candidate.on_promise(sender=1, msg=promise())
    candidate.on_promise(sender=2, msg=promise(damaged_slots=(1,)))
    assert candidate.has_quorum()
    assert candidate.recovered(commit_slot=0) is None

    # Node 3 gives the second intact report.
    candidate.on_promise(sender=3, msg=promise({1: Vote(LOW, b"a")}))
    assert values(candidate.recovered(commit_slot=0)) == [b"a"]


@pytest.mark.parametrize(
    ("nodes", "needed"),
    [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3), (6, 3)],
    ids=["1 of 1", "1 of 2", "2 of 3", "2 of 4", "3 of 5", "3 of 6"],
)
def test_recovering_a_slot_needs_enough_undamaged_reports_to_meet_every_quorum(nodes: int, needed: int) -> None:
    """P5: all nodes promise, but only some have an intact record of slot 1. `needed` are enough, one fewer is not.

    Every majority must include an intact record. With an even number of nodes, half of them ensure that.
    """

    def recovered_with(intact: int) -> list[Vote] | None:
        candidate = new_candidate(nodes)
        for node in range(1, nodes + 1):
            report = promise({1: Vote(LOW, b"a")}) if node <= intact else promise(damaged_slots=(1,))
            candidate.on_promise(node, report)
        return candidate.recovered(commit_slot=0)

    assert recovered_with(intact=needed - 1) is None
    assert values(recovered_with(intact=needed)) == [b"a"]


def test_recovery_extends_to_a_damaged_slot_above_all_votes() -> None:
    """A damaged record may have held a vote, so the candidate cannot assume that the log ends before it."""
    candidate = new_candidate(nodes=3)
    candidate.on_promise(sender=1, msg=promise({1: Vote(LOW, b"a")}))
    candidate.on_promise(sender=2, msg=promise(damaged_slots=(3,)))
    candidate.on_promise(sender=3, msg=promise())

    # Nodes 1 and 3 have no vote in slot 3, so nothing was chosen there, and no-ops fill the log up to it.
    assert values(candidate.recovered(commit_slot=0)) == [b"a", NOOP, NOOP]


def test_all_reports_count_not_only_the_first_quorum() -> None:
    """Nodes 1 and 2 are already a quorum, but the higher vote in the later promise of node 3 still wins."""
    candidate = new_candidate(nodes=3)
    candidate.on_promise(sender=1, msg=promise())
    candidate.on_promise(sender=2, msg=promise({1: Vote(LOW, b"low")}))
    candidate.on_promise(sender=3, msg=promise({1: Vote(HIGH, b"high")}))
    assert values(candidate.recovered(commit_slot=0)) == [b"high"]


def test_a_promise_does_not_count_for_chosen_slots_that_the_acceptor_cannot_read() -> None:
    """Such an acceptor reports no votes there. Taking that for "never voted" could lose a chosen value (P5, P13)."""
    candidate = new_candidate(nodes=3)
    candidate.on_promise(sender=1, msg=promise({5: Vote(LOW, b"e")}))

    # Node 2 knows that slots 2 to 4 are chosen, but can supply only slot 1.
    candidate.on_promise(sender=2, msg=promise(commit_slot=1, chosen_but_unreadable_up_to=4, damaged_slots=(2,)))
    fetch_up_to_slot, fetch_from_node = candidate.best_informed()
    assert fetch_up_to_slot == 1
    assert fetch_from_node == 2

    # Only node 1 reports on slots 2 to 4, which is no quorum. Recovery succeeds only if it begins after them.
    for commit_slot in (1, 2, 3):
        assert candidate.recovered(commit_slot) is None
    assert values(candidate.recovered(commit_slot=4)) == [b"e"]

    # Node 3 gives the second report on slots 2 to 4, so they can be recovered too.
    candidate.on_promise(sender=3, msg=promise({slot: Vote(LOW, b"%d" % slot) for slot in (2, 3, 4)}))
    assert values(candidate.recovered(commit_slot=1)) == [b"2", b"3", b"4", b"e"]


def test_a_local_vote_is_not_taken_for_an_unreadable_chosen_value() -> None:
    """P5, P2c: node 2 knows slots 1 and 2 to be chosen and cannot read them; our own votes there may be stale."""
    candidate = new_candidate(nodes=3)
    candidate.on_promise(sender=1, msg=promise({1: Vote(LOW, b"stale"), 2: Vote(LOW, b"stale")}))
    candidate.on_promise(sender=2, msg=promise(chosen_but_unreadable_up_to=2))
    assert candidate.recovered(commit_slot=0) is None
    assert candidate.recovered(commit_slot=1) is None


def test_a_known_choice_is_never_filled_with_a_noop() -> None:
    """P5, P13: if a chosen slot seems empty, data was lost, and the candidate must not lead."""
    candidate = new_candidate(nodes=3)

    # By the reports of nodes 1 and 3, slot 1 is a gap.
    candidate.on_promise(sender=1, msg=promise())
    candidate.on_promise(sender=3, msg=promise({2: Vote(LOW, b"b")}))
    assert values(candidate.recovered(commit_slot=0)) == [NOOP, b"b"]

    # Node 2 knows that it is chosen, although it cannot read the value.
    candidate.on_promise(sender=2, msg=promise(chosen_but_unreadable_up_to=1))
    assert candidate.recovered(commit_slot=0) is None


def test_a_chosen_slot_without_any_vote_is_not_filled_as_a_gap() -> None:
    """A candidate that led with too short a log would put new values into slots that are already chosen."""
    candidate = new_candidate(nodes=3)

    # By the reports of nodes 1 and 3, the log ends at slot 1.
    candidate.on_promise(sender=1, msg=promise())
    candidate.on_promise(sender=3, msg=promise({1: Vote(LOW, b"a")}))
    assert values(candidate.recovered(commit_slot=0)) == [b"a"]

    # Node 2 knows of many more chosen slots. Their votes must have been lost, so recovery stops.
    candidate.on_promise(sender=2, msg=promise(chosen_but_unreadable_up_to=1 << 60))
    assert candidate.recovered(commit_slot=0) is None


def test_a_candidate_waits_only_for_disks_that_would_complete_a_quorum():
    """A campaign gets extra time for slow disks. That time would be wasted if their promises could not elect it."""
    reachable_peers = [2, 3]
    candidate = new_candidate(nodes=5)
    candidate.on_promise(sender=1, msg=promise())

    # Node 2's answer to a heartbeat shows that it has promised in memory. Its Promise still waits for its disk, but
    # would be only the second of the three that are needed.
    candidate.on_ack(sender=2, promised=OUR_BALLOT)
    assert candidate.awaited_disks(reachable_peers) == []

    # That of node 3 would be the third, so both are worth waiting for.
    candidate.on_ack(sender=3, promised=OUR_BALLOT)
    assert candidate.awaited_disks(reachable_peers) == [2, 3]
