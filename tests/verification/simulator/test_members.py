"""Lives in which the members change (P17): they pass, and the oracle judges votes by who decides the slot."""

from __future__ import annotations

import pytest

from paxoskv.kv.members import ALPHA, VOTER
from paxoskv.kv.replies import APPLIED, MEMBERS_CHANGED
from paxoskv.node.members.member_changes import MemberChanges
from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.lease import Hold
from paxoskv.paxos.quorum import Quorums
from paxoskv.verification.simulator import draw, run_plan
from paxoskv.verification.simulator.checks import final_liveness
from paxoskv.verification.simulator.plans import random_plans
from paxoskv.verification.simulator.plans.changing_members import MADE, MEMBERS, REJOIN, REPLACEMENT, RIVALS
from paxoskv.verification.simulator.reference.membership import MembershipHistory
from tests.verification.simulator.scripted import Bench

FOUNDING = Quorums.of([1, 2, 3])


def named(*voters: int) -> list[tuple[int, int, str, str]]:
    return [(node, VOTER, "a:1", "") for node in voters]


def test_a_share_of_all_seeds_has_each_kind_of_changes() -> None:
    plans = [draw(seed) for seed in range(1, 301)]
    for kind in MADE:
        assert 15 < sum(any(event.kind == kind for event in plan.events) for plan in plans) < 60, kind


@pytest.mark.parametrize(
    ("kind", "marks"),
    [
        pytest.param(
            MEMBERS,
            {"members changed", "leads on among others", "promises of other members awaited"},
            marks=pytest.mark.long,
        ),
        (
            RIVALS,
            {
                "leader of former members",
                "leader of former members beside a lease",
                "heartbeat of a leader of former members",
            },
        ),
        pytest.param(
            REJOIN,
            {"voter rejoined", "learner rejoined", "late disk keeps its member", "obsolete directory rejoined"},
            marks=pytest.mark.long,
        ),
        pytest.param(
            REPLACEMENT,
            {
                "members changed",
                "node gone for good",
                "member with a lost disk replaced",
                "member replaced at its own address",
            },
            marks=pytest.mark.long,
        ),
    ],
)
def test_membership_plans_reach_their_intended_situations(
    kind: str, marks: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(random_plans, "SAFETY_S", (4.0,))
    seen: set[str] = set()
    for seed in range(1, 41):
        result = run_plan(draw(seed, kinds=(kind,)))
        assert result.passed, (seed, result.violation)
        seen.update(+result.marks)
        if marks <= seen:
            return
    raise AssertionError(f"never seen: {marks - seen}")


@pytest.mark.parametrize(
    ("name", "broken", "complaint"),
    [
        ("renew", lambda self, node, incarnation: "never", "no rejoin of"),
        ("predecessor", None, "is ready in the place of a voter"),
    ],
)
@pytest.mark.long
def test_a_rejoin_that_never_ends_or_ends_too_early_is_seen(name, broken, complaint, monkeypatch) -> None:
    monkeypatch.setattr(random_plans, "SAFETY_S", (2.0,))
    monkeypatch.setattr(final_liveness, "REJOIN_S", 2.0)
    monkeypatch.setattr(MemberChanges, name, broken)
    results = (run_plan(draw(seed, nodes=3, kinds=(REJOIN,))) for seed in range(1, 41))
    assert complaint in next(result.violation for result in results if not result.passed)


def with_one_hold_for_all_leaders(patch: pytest.MonkeyPatch) -> None:
    """An acceptor that hears two leaders owes nothing to the one with the lower ballot."""
    acknowledge = Hold.on_acknowledged

    def forgetful(self: Hold, ballot: Ballot, number: int, now: float) -> None:
        if all(ballot >= latest for latest, _ in self._latest.values()):
            acknowledge(self, ballot, number, now)

    patch.setattr(Hold, "on_acknowledged", forgetful)


@pytest.mark.long
def test_a_hold_that_the_wrong_leader_gets_is_seen(monkeypatch: pytest.MonkeyPatch) -> None:
    with_one_hold_for_all_leaders(monkeypatch)
    results = (run_plan(draw(seed, kinds=(RIVALS,))) for seed in range(1, 201))
    assert next(result.rule for result in results if not result.passed) == "P24"


def test_the_electorate_knows_who_decides_a_slot() -> None:
    one = MembershipHistory()
    assert one.change(5, 0, 0, named(4, 5, 6)) == APPLIED
    assert one.change(5 + ALPHA, 0, 0, named(1)) == MEMBERS_CHANGED
    assert one.of(4 + ALPHA, FOUNDING) == FOUNDING
    assert one.of(5 + ALPHA, FOUNDING) == Quorums.of([4, 5, 6])


def test_votes_of_others_choose_nothing() -> None:
    bench = Bench()
    bench.oracle.model.electorate.change(0, 0, 0, named(3))
    bench.oracle.model.applied_slot = ALPHA
    bench.choose(Ballot(1, 1), ALPHA, b"x")
    assert bench.oracle.chosen == {}
    bench.vote(3, Ballot(1, 1), ALPHA, b"x")
    assert bench.oracle.chosen == {ALPHA: b"x"}


def test_a_proposal_where_nobody_can_know_the_members_is_a_fault() -> None:
    bench = Bench()
    bench.propose(Ballot(1, 1), ALPHA, b"x")
    assert bench.verdict == ""
    bench.propose(Ballot(1, 1), ALPHA + 1, b"x")
    assert bench.verdict == "P17"
