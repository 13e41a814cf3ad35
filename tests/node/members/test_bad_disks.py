"""A change of members counts a full or hung disk as a failure (P17, P68)."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from paxoskv.kv.members import LEARNER, VOTER, Member
from paxoskv.node.members.cluster_resizer import Resizer
from paxoskv.node.members.member_changes import MemberChanges
from paxoskv.node.replication.reconfiguration_planner import ADD, PROMOTE, QUORUM, REMOVE, ChangeRequest
from paxoskv.node.request_types import Refusal
from paxoskv.paxos.timing import Timing
from tests.node.lab import FakeMesh, configured
from tests.paxos.world import Cluster

pytestmark = pytest.mark.core


def cluster_with(fault, *nodes, phase2=None):
    """Return three voters and the learner 4, of which `nodes` have a bad disk. Node 1 leads."""
    cluster = Cluster(4, members=(1, 2, 3), phase2=phase2)
    cluster.elect(1)
    for node in nodes:
        (cluster.fill_disk if fault == "is full" else cluster.pause_syncs)(node)
    if fault == "hangs":
        cluster.write(1, b"a")
        cluster.run_for(seconds=Timing().election_timeout_s + Timing().hung_s)
    cluster.run_for(seconds=0.05)
    assert cluster.leaders() == [1]
    return cluster


def refusal(cluster, request, phase2=None):
    """Return why node 1 refuses a change, or "" if it would make it."""
    members = [Member(node, LEARNER if node == 4 else VOTER, f"a:{node}", "") for node in cluster.nodes]
    last = SimpleNamespace(phase2=phase2 or 0, highest=4, members=tuple(members), first_slot=1)
    engine = SimpleNamespace(
        leads=True,
        replica=cluster.replica(1),
        clock=lambda: cluster.local_s(1),
        machine=SimpleNamespace(members=[last]),
    )
    mesh, outcomes = FakeMesh(), []
    mesh.handshake = SimpleNamespace(client_endpoints={})
    changes = MemberChanges(configured(), engine, mesh, SimpleNamespace(commit_slot=1), proposals=None, supervisor=None)
    changes.request(request, is_dry_run=True, done=outcomes.append)
    (outcome,) = outcomes
    return outcome.message if isinstance(outcome, Refusal) else ""


@pytest.mark.parametrize(("fault", "bad"), [("is full", 3), ("hangs", 3), ("is full", 1)])
def test_a_change_is_refused_only_if_writes_would_then_need_the_bad_disk(fault, bad):
    cluster = cluster_with(fault, bad)
    for harmful in ChangeRequest(REMOVE, 2), ChangeRequest(QUORUM, 3):
        assert f"the disk of node {bad} {fault}" in refusal(cluster, harmful)
    for repair in ChangeRequest(REMOVE, bad), ChangeRequest(ADD, 0, "a:5", bad), ChangeRequest(PROMOTE, 4, "", bad):
        assert refusal(cluster, repair) == ""


def test_a_full_node_can_be_replaced_although_elections_need_its_promise():
    assert refusal(cluster_with("is full", 3, phase2=1), ChangeRequest(ADD, 0, "a:5", 3), phase2=1) == ""


def test_elections_must_not_come_to_depend_on_a_disk_that_hangs():
    assert "the disk of node 3 hangs" in refusal(cluster_with("hangs", 3), ChangeRequest(QUORUM, 1))


@pytest.mark.parametrize("fault", ["is full", "hangs"])
def test_a_learner_is_promoted_only_when_its_disk_works_again(fault):
    cluster = cluster_with(fault, 4)
    for _ in range(20):
        cluster.run_for(seconds=0.1)
        assert f"the disk of node 4 {fault}" in refusal(cluster, ChangeRequest(PROMOTE, 4))
    cluster.fill_disk(4, is_full=False)
    cluster.resume_syncs(4)
    cluster.run_for(seconds=2.0)
    assert refusal(cluster, ChangeRequest(PROMOTE, 4)) == ""


@pytest.mark.parametrize("bad", [1, 3, 4], ids=["its own", "a voter's", "a learner's"])
def test_an_embedded_replica_knows_which_disk_is_bad(bad):
    cluster = cluster_with("is full", bad)
    engine = SimpleNamespace(replica=cluster.replica(1), clock=lambda: cluster.local_s(1))
    resizer = Resizer(
        configured(), engine, Mock(), Mock(notes={}), Mock(), health=None, freshness=None, supervisor=None
    )
    assert [node for node in cluster.nodes if resizer._presence(Member(node, VOTER, "", "")).disk.is_bad] == [bad]
