"""A large Promise is sent in parts. Each part repeats all fields but the votes, so any order works (P12).

In these tests, node 1 of three is the candidate, and a part has room for only one vote.
"""

from __future__ import annotations

from itertools import permutations

import pytest

from paxoskv.paxos import acceptor as acceptor_module
from paxoskv.paxos.acceptor import Acceptor
from paxoskv.paxos.ballot import NO_BALLOT, NOOP, Ballot, Vote
from paxoskv.paxos.candidate import Candidate
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.log import Log
from paxoskv.paxos.messages import Prepare, Promise
from paxoskv.paxos.quorum import Quorums

pytestmark = pytest.mark.core

OUR_BALLOT, OLD = Ballot(round=5, node=1), Ballot(round=4, node=2)
THREE_VOTES = {7: Vote(OLD, b"7"), 9: Vote(OLD, b"9"), 11: Vote(OLD, b"11")}
EMPTY_PROMISE = Promise(
    ballot=OUR_BALLOT, part=0, parts=1, commit_slot=0, compacted_slot=0, votes=(), faulty=(), answer=1, known_slot=0
)


in_every_order = pytest.mark.parametrize("order", [*permutations(range(3))], ids=str)


@pytest.fixture(autouse=True)
def one_vote_per_part(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(acceptor_module, "PART_VOTES_MAX", 1)


def promise_parts(log: Log, promise_id: int = 1) -> list[Promise]:
    """Return the parts in which an acceptor with this log answers our Prepare."""
    acceptor, out = Acceptor(node=2, log=log, promised=NO_BALLOT, first_answer=promise_id - 1), Effects()
    acceptor.on_prepare(sender=1, msg=Prepare(ballot=OUR_BALLOT, from_slot=1), out=out)
    return [envelope.message for envelope in out.send_synced if isinstance(envelope.message, Promise)]


def candidate_with_its_own_empty_promise() -> Candidate:
    candidate = Candidate(OUR_BALLOT, Quorums.of([1, 2, 3]))
    candidate.on_promise(sender=1, msg=EMPTY_PROMISE)
    return candidate


def test_each_part_of_a_promise_has_the_common_fields_and_its_own_votes() -> None:
    """The candidate takes the state of the acceptor's log from whichever part arrives first, so all must have it."""
    # The slots up to 6 are chosen, and those up to 2 are committed here. The records of slots 4 and 8 are damaged.
    log = Log(commit_slot=2, known_slot=6, compacted_slot=1, faulty=[4, 8], open_votes=THREE_VOTES)
    assert promise_parts(log, promise_id=77) == [
        Promise(
            ballot=OUR_BALLOT,
            answer=77,
            part=number,
            parts=3,
            votes=((slot, vote),),
            commit_slot=2,
            known_slot=6,
            compacted_slot=1,
            faulty=(8,),  # A Promise lists neither votes nor damage in chosen slots, such as slot 4.
        )
        for number, (slot, vote) in enumerate(THREE_VOTES.items())
    ]


@in_every_order
def test_a_promise_counts_only_when_all_its_parts_have_arrived(order: tuple[int, ...]) -> None:
    """A missing part may hold the vote for a chosen value, which the new leader would then overwrite."""
    candidate = candidate_with_its_own_empty_promise()
    parts = promise_parts(Log(open_votes=THREE_VOTES))
    for number in order:
        assert not candidate.has_quorum()
        assert candidate.on_promise(sender=2, msg=parts[number]), "a new part is progress"
        assert not candidate.on_promise(sender=2, msg=parts[number]), "a repeated part is no progress"
    assert candidate.has_quorum()


@in_every_order
def test_parts_in_any_order_tell_the_candidate_which_slots_are_chosen(order: tuple[int, ...]) -> None:
    """A candidate that missed this would take chosen slots for empty, and fill them with no-ops (P5, P13)."""
    candidate = candidate_with_its_own_empty_promise()

    # Node 2 knows that the slots up to 6 are chosen. Slot 4 is damaged, so it can supply only those up to 3.
    parts = promise_parts(Log(commit_slot=3, faulty=[4], known_slot=6, open_votes=THREE_VOTES))
    for number in order:
        candidate.on_promise(sender=2, msg=parts[number])
    fetch_up_to_slot, fetch_from_node = candidate.best_informed()
    assert fetch_up_to_slot == 3
    assert fetch_from_node == 2

    # `recovered` returns what to propose after slot 3. Nobody reports values for slots 4 to 6, so it has no answer.
    assert candidate.recovered(commit_slot=3) is None
    candidate.on_promise(sender=3, msg=EMPTY_PROMISE)
    assert candidate.recovered(commit_slot=3) is None


@in_every_order
def test_parts_in_any_order_tell_the_candidate_of_a_damaged_vote(order: tuple[int, ...]) -> None:
    """A damaged record may have held a vote for a chosen value, so it must not count as "no vote" (P5, P13)."""
    candidate = candidate_with_its_own_empty_promise()

    # Node 2 knows that the slots up to 6 are chosen. Beyond them, it has voted in 7, 9 and 11, and cannot read 8.
    parts = promise_parts(Log(commit_slot=3, known_slot=6, faulty=[4, 8], open_votes=THREE_VOTES))
    for number in order:
        candidate.on_promise(sender=2, msg=parts[number])
    assert candidate.recovered(commit_slot=6) is None, "the candidate cannot tell yet what to propose after slot 6"

    # Nodes 1 and 3 are a quorum without a vote in slot 8, so that slot gets a no-op, like the empty slot 10.
    candidate.on_promise(sender=3, msg=EMPTY_PROMISE)
    proposals = candidate.recovered(commit_slot=6)
    assert [vote.value for vote in proposals] == [b"7", NOOP, b"9", NOOP, b"11"]
