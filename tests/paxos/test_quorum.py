"""Quorums: sizes that intersect, and no others.

`Quorums.of(members, phase2)` picks the smallest phase-1 size that goes with `phase2`, or majorities without it.
"""

from __future__ import annotations

from itertools import combinations

import pytest

from paxoskv.paxos.quorum import QuorumError, Quorums

pytestmark = pytest.mark.core


@pytest.mark.parametrize(("count", "majority"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (7, 4)])
def test_majorities_by_default(count: int, majority: int) -> None:
    quorums = Quorums.of(range(1, count + 1))
    assert (quorums.phase1, quorums.phase2) == (majority, majority)


@pytest.mark.parametrize("count", range(1, 7))
def test_every_phase_1_quorum_meets_every_phase_2_quorum(count: int) -> None:
    members = range(1, count + 1)
    for phase2 in members:
        quorums = Quorums.of(members, phase2)
        for first in combinations(members, quorums.phase1):
            assert all(set(first) & set(second) for second in combinations(members, quorums.phase2))


def test_the_default_phase_1_quorum_is_the_smallest_that_intersects() -> None:
    assert Quorums.of([5, 3, 1, 2, 4], phase2=2) == Quorums(members=(1, 2, 3, 4, 5), phase1=4, phase2=2)


@pytest.mark.parametrize(
    ("members", "phase1", "phase2"),
    [
        ((1, 2, 3, 4), 2, 2),
        ((1, 2, 3), 1, 2),
        ((1, 2, 3), 4, 3),
        ((1, 2, 3), 3, 0),
        ((), 1, 1),
        ((2, 1), 2, 2),
        ((1, 1), 2, 2),
        ((1, 1, 2), 2, 2),
        ((1, 2, 3), 1, 4),
    ],
)
def test_quorums_that_could_miss_each_other_are_refused(members: tuple[int, ...], phase1: int, phase2: int) -> None:
    """The first two cases need not intersect. The rest have an impossible size, or a malformed list of members.

    That list must be ascending, without duplicates, and not empty.
    """
    with pytest.raises(QuorumError):
        Quorums(members, phase1, phase2)


def test_one_node_less_is_no_quorum() -> None:
    """Among five nodes, a phase-2 quorum of two requires a phase-1 quorum of four."""
    quorums = Quorums.of(range(1, 6), phase2=2)
    assert not quorums.is_phase1({1, 2, 3})
    assert quorums.is_phase1({1, 2, 3, 5})
    assert not quorums.is_phase2({4})
    assert quorums.is_phase2({4, 5})


@pytest.mark.parametrize("count", range(1, 7))
def test_reports_are_enough_if_they_intersect_every_phase_2_quorum(count: int) -> None:
    """P5: a candidate can recover a slot if the nodes with intact records of it intersect every phase-2 quorum.

    `meets_phase2` decides that. It is compared with this definition for every set of nodes and every quorum size.
    """
    members = range(1, count + 1)
    for phase2 in (None, *members):
        quorums = Quorums.of(members, phase2)
        for size in range(count + 1):
            for nodes in combinations(members, size):
                meets = all(set(nodes) & set(choice) for choice in combinations(members, quorums.phase2))
                assert quorums.meets_phase2(nodes) == meets
                if quorums.is_phase1(nodes):
                    assert meets, "a phase-1 quorum is always enough"
