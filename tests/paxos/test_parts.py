"""A large Promise is sent in parts. Each part repeats all fields but the votes, so any order works (P12).

The fixture `parts` is the Promise of node 2, with one vote in each part, for slots 7, 9 and 11. Node 2 knows that the
slots up to 6 (KNOWN_SLOT) are chosen, but can supply only those up to 2 (COMMIT_SLOT). Its records of slots 4 and 8 are
damaged, and slot 1 is compacted. Each value is the number of its slot. All parts carry the `answer` number 7.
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
COMMIT_SLOT, KNOWN_SLOT = 2, 6
EMPTY_PROMISE = Promise(
    ballot=OUR_BALLOT, part=0, parts=1, commit_slot=0, compacted_slot=0, votes=(), faulty=(), answer=1, known_slot=0
)


@pytest.fixture
def parts(monkeypatch: pytest.MonkeyPatch) -> list[Promise]:
    """The Promise of node 2 in three parts, with one vote each, in slots 7, 9 and 11.

    Node 2 knows that the slots up to 6 are chosen, but can supply only those up to 2. Slots 4 and 8 are damaged.
    """
    monkeypatch.setattr(acceptor_module, "PART_VOTES_MAX", 1)
    log = Log(
        COMMIT_SLOT,
        {slot: Vote(OLD, b"%d" % slot) for slot in (7, 9, 11)},
        faulty=[4, 8],
        compacted_slot=1,
        known_slot=KNOWN_SLOT,
    )
    out = Effects()
    Acceptor(node=2, log=log, promised=NO_BALLOT, first_answer=6).on_prepare(
        1, Prepare(ballot=OUR_BALLOT, from_slot=1), out
    )
    return [envelope.message for envelope in out.send_synced if isinstance(envelope.message, Promise)]


def test_each_part_of_a_promise_has_the_common_fields_and_its_own_votes(parts: list[Promise]) -> None:
    """`faulty` omits slot 4, which `known_slot` covers. The number `answer` shows that the parts belong together."""
    votes = [((slot, Vote(OLD, b"%d" % slot)),) for slot in (7, 9, 11)]
    assert parts == [
        Promise(
            ballot=OUR_BALLOT,
            part=number,
            parts=3,
            commit_slot=COMMIT_SLOT,
            compacted_slot=1,
            votes=votes[number],
            faulty=(8,),
            answer=7,
            known_slot=KNOWN_SLOT,
        )
        for number in range(3)
    ]


@pytest.mark.parametrize("order", [*permutations(range(3))])
def test_parts_may_come_in_any_order(parts: list[Promise], order: tuple[int, ...]) -> None:
    """P5, P13: the candidate also learns of the acceptor's damage, whichever part comes first.

    `recovered(n)` returns the votes to propose after slot n, or None if the promises do not suffice yet.
    """
    candidate = Candidate(OUR_BALLOT, Quorums.of([1, 2, 3]))
    candidate.on_promise(sender=1, msg=EMPTY_PROMISE)

    # The Promise of node 2 counts once all three parts have arrived.
    for number in order:
        assert not candidate.has_quorum()
        assert candidate.on_promise(sender=2, msg=parts[number])
        assert not candidate.on_promise(sender=2, msg=parts[number]), "a repeated part is no progress"
    assert candidate.has_quorum()

    # Node 2 has the highest commit slot. Where it cannot read its records, only node 1 reports, which is no quorum.
    assert candidate.best_informed() == (COMMIT_SLOT, 2)
    assert candidate.recovered(COMMIT_SLOT) is None, "node 2 cannot read what is chosen in slots 3 to 6"
    assert candidate.recovered(KNOWN_SLOT) is None, "node 2 may have voted in slot 8"

    # Nodes 1 and 3 are a quorum without a vote in slot 8, so that slot gets a no-op, like the empty slot 10.
    candidate.on_promise(sender=3, msg=EMPTY_PROMISE)
    assert candidate.recovered(COMMIT_SLOT) is None, "slots 3 to 6 are chosen, and must not be filled with no-ops"
    recovered = candidate.recovered(KNOWN_SLOT)
    assert recovered is not None
    assert [vote.value for vote in recovered] == [b"7", NOOP, b"9", NOOP, b"11"]
