"""A promise in parts: but for the votes each part tells the whole, so that their order changes nothing (P12)."""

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

MINE, OLD = Ballot(5, 1), Ballot(4, 2)
COMMIT, KNOWN = 2, 6


@pytest.fixture
def parts(monkeypatch: pytest.MonkeyPatch) -> list[Promise]:
    """Three parts. Slots up to 6 are known to be chosen, and 4 of them lost; above, votes in 7, 9, 11, and 8 lost."""
    monkeypatch.setattr(acceptor_module, "PART_VOTES_MAX", 1)
    log = Log(COMMIT, {slot: Vote(OLD, b"%d" % slot) for slot in (7, 9, 11)}, [4, 8], 1, KNOWN)
    out = Effects()
    Acceptor(2, log, NO_BALLOT, first_answer=6).on_prepare(1, Prepare(MINE, 1), out)
    return [envelope.message for envelope in out.send_synced if isinstance(envelope.message, Promise)]


def test_each_part_of_a_promise_has_the_common_fields_and_its_own_votes(parts: list[Promise]) -> None:
    votes = [((slot, Vote(OLD, b"%d" % slot)),) for slot in (7, 9, 11)]
    assert parts == [Promise(MINE, number, 3, COMMIT, 1, votes[number], (8,), 7, KNOWN) for number in range(3)]


@pytest.mark.parametrize("order", [*permutations(range(3))])
def test_parts_may_come_in_any_order(parts: list[Promise], order: tuple[int, ...]) -> None:
    """Also what is damaged, and what is known to be chosen, counts whichever part comes first (P5, P13)."""
    one = Candidate(MINE, Quorums.of([1, 2, 3]))
    one.on_promise(1, Promise(MINE, 0, 1, 0, 0, (), (), 1, 0))
    for number in order:
        assert not one.has_quorum()
        assert one.on_promise(2, parts[number])
        assert not one.on_promise(2, parts[number]), "a repeated part brings nothing forward"
    assert one.has_quorum()
    assert one.best_informed() == (COMMIT, 2)
    assert one.recovered(COMMIT) is None, "node 2 cannot read what is chosen in slots 3 to 6"
    assert one.recovered(KNOWN) is None, "node 2 may have voted in slot 8"
    one.on_promise(3, Promise(MINE, 0, 1, 0, 0, (), (), 1, 0))
    assert one.recovered(COMMIT) is None, "slots 3 to 6 are chosen, whatever the others do not know"
    recovered = one.recovered(KNOWN)
    assert recovered is not None
    assert [vote.value for vote in recovered] == [b"7", NOOP, b"9", NOOP, b"11"]
