"""What no correct peer says, to the last number that one may say (H14)."""

from __future__ import annotations

import pytest

from paxoskv.paxos.ballot import Ballot, Slot, Vote
from paxoskv.paxos.log import SLOT_AHEAD_MAX, Log
from paxoskv.paxos.messages import Promise
from paxoskv.paxos.plausibility import ROUND_JUMP_MAX, Implausible, Plausibility

pytestmark = pytest.mark.core

MINE, OLD = Ballot(5, 1), Ballot(4, 2)


def promise(
    *, votes: tuple[Slot, ...] = (), faulty: tuple[Slot, ...] = (), commit: Slot = 0, known: Slot = 0
) -> Promise:
    return Promise(MINE, 0, 1, commit, 0, tuple((slot, Vote(OLD, b"x")) for slot in votes), faulty, 1, known)


@pytest.mark.parametrize("owner", [1, 3])
def test_a_ballot_is_used_by_its_owner_alone(owner: int) -> None:
    checks = Plausibility(0)
    checks.check_owner(2, Ballot(1, 2))
    with pytest.raises(Implausible, match="not its own"):
        checks.check_owner(2, Ballot(1, owner))


def test_a_round_may_jump_so_far_and_no_further() -> None:
    checks = Plausibility(10)
    with pytest.raises(Implausible, match="jumps too far"):
        checks.check_round(Ballot(11 + ROUND_JUMP_MAX, 2))
    assert checks.highest_round == 10
    checks.check_round(Ballot(10 + ROUND_JUMP_MAX, 2))
    checks.check_round(Ballot(3, 2))
    assert checks.highest_round == 10 + ROUND_JUMP_MAX


@pytest.mark.parametrize(("commit", "known"), [(0, 0), (7, 7), (3, 7)])
def test_a_promise_is_plausible_for_every_slot_that_an_acceptor_has_room_for(commit: Slot, known: Slot) -> None:
    """Else the promise of an honest node would cost it its connection, again and again."""
    last = known + SLOT_AHEAD_MAX
    log = Log(commit, {}, [commit + 1] if commit < known else [], 0, known)
    assert (log.has_room(last), log.has_room(last + 1)) == (True, False)
    checks = Plausibility(0)
    checks.check_promise(2, promise(votes=(known + 1, last), commit=commit, known=known))
    checks.check_promise(2, promise(faulty=(known + 1, last), commit=commit, known=known))
    for beyond in (
        promise(votes=(known + 1, last + 1), commit=commit, known=known),
        promise(votes=(known + 1,), faulty=(last + 1,), commit=commit, known=known),
    ):
        with pytest.raises(Implausible, match="impossible promise"):
            checks.check_promise(2, beyond)
