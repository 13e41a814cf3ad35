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
        pytest.param((1, 2, 3, 4), 2, 2, id="two halves need not intersect"),
        pytest.param((1, 2, 3), 1, 2, id="one and two of three need not intersect"),
        pytest.param((1, 2, 3), 4, 3, id="phase 1 needs more nodes than exist"),
        pytest.param((1, 2, 3), 1, 4, id="phase 2 needs more nodes than exist"),
        pytest.param((1, 2, 3), 3, 0, id="phase 2 needs no node"),
        pytest.param((), 1, 1, id="no members"),
        pytest.param((2, 1), 2, 2, id="members out of order"),
        pytest.param((1, 1), 2, 2, id="the only member listed twice"),
        pytest.param((1, 1, 2), 2, 2, id="one of two members listed twice"),
    ],
)
def test_unsafe_or_malformed_quorums_are_refused(members: tuple[int, ...], phase1: int, phase2: int) -> None:
    with pytest.raises(QuorumError):
        Quorums(members, phase1, phase2)


def test_one_node_less_is_no_quorum() -> None:
    """Among five nodes, a phase-2 quorum of two requires a phase-1 quorum of four."""
    quorums = Quorums.of(range(1, 6), phase2=2)
    assert not quorums.is_phase1({1, 2, 3})
    assert quorums.is_phase1({1, 2, 3, 5})
    assert not quorums.is_phase2({4})
    assert quorums.is_phase2({4, 5})


@pytest.mark.parametrize("cluster_size", range(1, 7))
def test_reports_are_enough_if_they_intersect_every_phase_2_quorum(cluster_size: int) -> None:
    """A candidate could miss a chosen value unless the nodes that report on a slot intersect every phase-2 quorum (P5).

    `meets_phase2` decides that by counting. The test compares it with the definition, for every set of nodes.
    """
    members = range(1, cluster_size + 1)
    all_subsets = [set(nodes) for size in range(cluster_size + 1) for nodes in combinations(members, size)]
    majorities = Quorums.of(members)
    flexible_quorums = [Quorums.of(members, phase2=size) for size in range(1, cluster_size + 1)]

    for quorums in (majorities, *flexible_quorums):
        phase2_quorums = [nodes for nodes in all_subsets if len(nodes) == quorums.phase2]
        for reporters in all_subsets:
            intersects_all = all(reporters & voters for voters in phase2_quorums)
            assert quorums.meets_phase2(reporters) == intersects_all
            if quorums.is_phase1(reporters):
                assert intersects_all, "a phase-1 quorum is always enough"
