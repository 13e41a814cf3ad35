"""The exact limits beyond which a peer's message is refused as impossible (H14). A check passes unless it raises."""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import Ballot, Slot, Vote
from paxoskv.paxos.log import SLOT_AHEAD_MAX, Log
from paxoskv.paxos.message_validation import ROUND_JUMP_MAX, Implausible, MessageValidator
from paxoskv.paxos.messages import Promise

pytestmark = pytest.mark.core

OUR_BALLOT, OLD = Ballot(round=5, node=1), Ballot(round=4, node=2)


def promise_from(log: Log, *, voted_slots: tuple[Slot, ...] = (), damaged_slots: tuple[Slot, ...] = ()) -> Promise:
    return Promise(
        ballot=OUR_BALLOT,
        part=0,
        parts=1,
        commit_slot=log.commit_slot,
        compacted_slot=0,
        votes=tuple((slot, Vote(OLD, b"x")) for slot in voted_slots),
        faulty=damaged_slots,
        answer=1,
        known_slot=log.known_slot,
    )


@pytest.mark.parametrize("owner", [1, 3])
def test_a_ballot_is_used_by_its_owner_alone(owner: int) -> None:
    checks = MessageValidator(highest_round=0)
    checks.check_owner(sender=2, ballot=Ballot(round=1, node=2))
    with pytest.raises(Implausible, match="not its own"):
        checks.check_owner(sender=2, ballot=Ballot(round=1, node=owner))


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


@pytest.mark.parametrize(
    ("log", "last_chosen"),
    [
        pytest.param(Log(), 0, id="empty log"),
        pytest.param(Log(commit_slot=7), 7, id="seven chosen slots"),
        pytest.param(Log(commit_slot=3, faulty=[4], known_slot=7), 7, id="seven chosen slots, the fourth damaged"),
    ],
)
def test_a_promise_may_report_exactly_the_slots_in_which_an_acceptor_may_vote(log: Log, last_chosen: Slot) -> None:
    """An acceptor votes at most SLOT_AHEAD_MAX slots beyond the chosen ones, so a Promise that reports more is damaged.

    The check must use the same limit as the acceptor, or it could refuse the Promise of a correct node.
    """
    first_open, last_allowed = last_chosen + 1, last_chosen + SLOT_AHEAD_MAX
    too_far = last_allowed + 1
    checks = MessageValidator(highest_round=0)

    assert log.has_room(last_allowed), "the acceptor would vote here"
    checks.check_promise(sender=2, msg=promise_from(log, voted_slots=(first_open, last_allowed)))
    checks.check_promise(sender=2, msg=promise_from(log, damaged_slots=(first_open, last_allowed)))

    assert not log.has_room(too_far)
    with pytest.raises(Implausible, match="impossible promise"):
        checks.check_promise(sender=2, msg=promise_from(log, voted_slots=(first_open, too_far)))
    with pytest.raises(Implausible, match="impossible promise"):
        checks.check_promise(sender=2, msg=promise_from(log, voted_slots=(first_open,), damaged_slots=(too_far,)))
