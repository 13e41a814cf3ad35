"""The exact limits beyond which a peer's message is refused as impossible (H14).

`check_owner` and `check_promise` take the sender first. A check raises `Implausible` if it fails.
"""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import Ballot, Slot, Vote
from paxoskv.paxos.log import SLOT_AHEAD_MAX, Log
from paxoskv.paxos.message_validation import ROUND_JUMP_MAX, Implausible, MessageValidator
from paxoskv.paxos.messages import Promise

pytestmark = pytest.mark.core

OUR_BALLOT, OLD = Ballot(round=5, node=1), Ballot(round=4, node=2)


def promise(
    *, votes: tuple[Slot, ...] = (), faulty: tuple[Slot, ...] = (), commit: Slot = 0, known: Slot = 0
) -> Promise:
    return Promise(
        ballot=OUR_BALLOT,
        part=0,
        parts=1,
        commit_slot=commit,
        compacted_slot=0,
        votes=tuple((slot, Vote(OLD, b"x")) for slot in votes),
        faulty=faulty,
        answer=1,
        known_slot=known,
    )


@pytest.mark.parametrize("owner", [1, 3])
def test_a_ballot_is_used_by_its_owner_alone(owner: int) -> None:
    checks = MessageValidator(highest_round=0)
    checks.check_owner(2, Ballot(round=1, node=2))
    with pytest.raises(Implausible, match="not its own"):
        checks.check_owner(2, Ballot(round=1, node=owner))


def test_a_ballots_round_may_exceed_the_highest_known_one_only_by_a_limit() -> None:
    """Otherwise one damaged message could use up all rounds, and no node could outbid it."""
    checks = MessageValidator(highest_round=10)

    # One round too far is refused, and not remembered.
    with pytest.raises(Implausible, match="jumps too far"):
        checks.check_round(Ballot(round=11 + ROUND_JUMP_MAX, node=2))
    assert checks.highest_round == 10

    # The limit itself is allowed, and so is a lower round.
    checks.check_round(Ballot(round=10 + ROUND_JUMP_MAX, node=2))
    checks.check_round(Ballot(round=3, node=2))
    assert checks.highest_round == 10 + ROUND_JUMP_MAX


@pytest.mark.parametrize(("commit", "known"), [(0, 0), (7, 7), (3, 7)])
def test_a_promise_is_plausible_for_every_slot_that_an_acceptor_has_room_for(commit: Slot, known: Slot) -> None:
    """The two limits must agree, or a correct node's Promise would be refused.

    The acceptor knows that the slots up to `known` are chosen, and can read those up to `commit`.
    """
    # `last` is the highest slot in which an acceptor would vote.
    last = known + SLOT_AHEAD_MAX
    damaged = [commit + 1] if commit < known else []
    log = Log(commit, open_votes={}, faulty=damaged, compacted_slot=0, known_slot=known)
    assert (log.has_room(last), log.has_room(last + 1)) == (True, False)

    # A Promise may report votes or damaged records from the first open slot up to `last`. The tuples list slots.
    checks = MessageValidator(highest_round=0)
    checks.check_promise(2, promise(votes=(known + 1, last), commit=commit, known=known))
    checks.check_promise(2, promise(faulty=(known + 1, last), commit=commit, known=known))

    # One slot further is refused.
    for beyond in (
        promise(votes=(known + 1, last + 1), commit=commit, known=known),
        promise(votes=(known + 1,), faulty=(last + 1,), commit=commit, known=known),
    ):
        with pytest.raises(Implausible, match="impossible promise"):
            checks.check_promise(2, beyond)
