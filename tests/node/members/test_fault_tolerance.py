"""How many nodes may fail now: judged by what the voters see of one another."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from itertools import combinations
from random import Random
from types import SimpleNamespace

import pytest

from paxoskv.node.members.fault_tolerance import REPEAT_EVERY, Reachability, Views, failure_tolerance, gaps
from paxoskv.paxos.quorum import Quorums
from tests.node.lab import FakeMesh

pytestmark = pytest.mark.core


def sight(nodes: Iterable[int], *apart: tuple[int, int]) -> Reachability:
    """Return what these nodes see, all of each other but for pairs that are apart."""
    nodes = list(nodes)
    cut = {*apart, *((other, one) for one, other in apart)}
    return {node: {other for other in nodes if other != node and (node, other) not in cut} for node in nodes}


def exact(quorums: Quorums, seen: Reachability) -> int:
    """Return the same by trying every set of nodes that may fail."""
    needed, apart = max(quorums.phase1, quorums.phase2), set(gaps(quorums.members, seen))

    def goes_on(left: Collection[int]) -> bool:
        return any(sum(tuple(sorted((node, one))) not in apart for one in left) >= needed for node in left)

    tolerated = 0
    while all(goes_on(left) for left in combinations(quorums.members, len(quorums.members) - tolerated - 1)):
        tolerated += 1
    return tolerated


@pytest.mark.parametrize(
    ("quorums", "seen", "tolerated"),
    [
        (Quorums.of([1]), sight([1]), 0),
        (Quorums.of([1, 2]), sight([1, 2]), 0),
        (Quorums.of([1, 2, 3]), sight([1, 2, 3]), 1),
        (Quorums.of([1, 2, 3]), sight([1, 2]), 0),  # node 3 is dead
        (Quorums.of([1, 2, 3]), sight([1, 2, 3], (1, 3), (2, 3)), 0),  # node 3 runs, and nobody reaches it
        (Quorums.of([1, 2, 3]), sight([1, 2, 3], (2, 3)), 0),  # without node 1 nobody could lead
        (Quorums.of([1, 2, 3]), {1: {2, 3}, 2: {1, 3}, 3: set()}, 0),  # node 3 is not well, and says so
        (Quorums.of([1, 2, 3]), sight([1, 2, 3, 4]), 1),  # a learner decides nothing
        (Quorums.of([1, 2, 3]), sight([1, 2, 4]), 0),
        (Quorums.of(range(1, 6)), sight(range(1, 6)), 2),
        (Quorums.of(range(1, 6)), sight(range(1, 5)), 1),
        (Quorums.of(range(1, 6)), sight(range(1, 4)), 0),
        (Quorums.of(range(1, 6)), sight(range(1, 6), (2, 3)), 2),
        (Quorums.of(range(1, 6), 2), sight(range(1, 6)), 1),  # a leader takes four promises
        (Quorums.of(range(1, 6), 2), sight(range(1, 5)), 0),
    ],
)
def test_failure_tolerance_is_computed_from_the_quorums_and_the_live_members(
    quorums: Quorums, seen: Reachability, tolerated: int
) -> None:
    assert failure_tolerance(quorums, seen) == tolerated


def test_the_reported_tolerance_never_exceeds_the_true_one() -> None:
    random, differ = Random(7), 0
    for _ in range(1500):
        nodes = range(1, random.randint(1, 6) + 1)
        pairs = list(combinations(nodes, 2))
        seen = sight(nodes, *random.sample(pairs, random.randint(0, len(pairs))))
        quorums = Quorums.of(nodes)
        told, true = failure_tolerance(quorums, seen), exact(quorums, seen)
        assert told <= true, (nodes, seen)
        assert told == true or len(nodes) > 3, (nodes, seen)
        differ += told != true
    assert differ < 100


class Cluster:
    """Views of nodes 1 to 3, and who could take part in a quorum with whom."""

    def __init__(self) -> None:
        self.able = {(one, other) for one in (1, 2, 3) for other in (1, 2, 3)}
        self.unwell: set[int] = set()
        self.meshes = {node: FakeMesh() for node in (1, 2, 3)}
        self.views = {node: self._view(node) for node in (1, 2, 3)}

    def _view(self, node: int) -> Views:
        replica = SimpleNamespace(node=node, quorums=Quorums.of([1, 2, 3]), behind=lambda other: 0)
        replica.hears = lambda other, now: (node, other) in self.able
        health = type("Health", (), {"is_reliable": property(lambda _: node not in self.unwell)})()
        return Views(SimpleNamespace(replica=replica, clock=float), self.meshes[node], health)

    def exchange(self) -> None:
        """Let all nodes send their views to each other."""
        for node, view in self.views.items():
            view.send()
            for other in self.meshes.keys() - {node}:
                self.meshes[other].receive(node, self.meshes[node].sent[-1][1])

    def status(self, node: int) -> dict[str, object]:
        """Return what a node tells."""
        return {name: gauge() for name, gauge in self.views[node].gauges().items()}


def test_a_member_that_has_said_nothing_yet_is_taken_to_see_the_same() -> None:
    """As one of an older version: an upgrade is no alarm."""
    assert Cluster().status(1) == {"failure_tolerance": 1, "failure_tolerance_max": 1, "gaps": []}


def test_a_link_between_two_others_is_missing() -> None:
    cluster = Cluster()
    cluster.able -= {(2, 3), (3, 2)}
    cluster.exchange()
    assert cluster.status(1) == {"failure_tolerance": 0, "failure_tolerance_max": 1, "gaps": [(2, 3)]}


def test_a_view_is_sent_when_it_changes_and_repeated_seldom() -> None:
    cluster = Cluster()
    for _ in range(REPEAT_EVERY):
        cluster.views[1].send()
    cluster.able.remove((1, 3))
    cluster.views[1].send()
    assert [view.seen for _, view in cluster.meshes[1].sent] == [(2, 3), (2, 3), (2,)]


def test_a_node_whose_disk_is_full_counts_for_nothing() -> None:
    cluster = Cluster()
    cluster.unwell.add(2)
    cluster.exchange()
    for node in (1, 2, 3):
        assert cluster.status(node)["gaps"] == [(1, 2), (2, 3)]
