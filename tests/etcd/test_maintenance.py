"""What a node tells etcd's clients about itself and its cluster."""

from unittest.mock import AsyncMock, Mock

from paxoskv.etcd import messages as m, methods
from paxoskv.kv.members import FORMER, LEARNER, VOTER
from paxoskv.node.api import NodeStatus
from paxoskv.node.peers.roster import Roster, RosterSnapshot
from tests.etcd.direct import ready
from tests.virtual_time import on_virtual_time

NOSPACE, CORRUPT = m.AlarmType.NOSPACE, m.AlarmType.CORRUPT
SERVING, NOT_SERVING = m.ServingStatus.SERVING, m.ServingStatus.NOT_SERVING


def with_members(node, *parts):
    members = tuple((number, part, f"host{number}:1", "") for number, part in enumerate(parts, 1))
    node.handshake.roster = Roster({1: "host1:1"}, RosterSnapshot(9, len(parts), members))


@on_virtual_time
async def test_members_are_listed_with_their_parts_and_the_urls_that_they_serve():
    node = await ready(etcd_url="https://one:2379")
    with_members(node, VOTER, FORMER, VOTER, LEARNER)
    node.handshake.etcd_urls = {1: "https://one:2379", 2: "https://two:2379", 3: ""}
    assert (await node(methods.MEMBER_LIST)).members == [
        m.Member(1, "node-1", ["https://host1:1"], ["https://one:2379"]),
        m.Member(3, "node-3", ["https://host3:1"]),
        m.Member(4, "node-4", ["https://host4:1"], isLearner=True),
    ]


@on_virtual_time
async def test_only_a_voter_can_be_made_the_leader():
    node, successors = await ready(), []
    with_members(node, VOTER, FORMER, VOTER, LEARNER)
    node.api.admin.transfer = lambda caller, successor, done: successors.append(successor) or done(None)
    for number in (0, 2, 4, 5):
        assert await node(methods.MOVE_LEADER, number) == "FAILED_PRECONDITION bad leader transferee"
    assert ((await node.begin(methods.MOVE_LEADER, 3)).outcome, successors) == ("OK", [3])


@on_virtual_time
async def test_the_status_has_the_slots_the_size_and_all_that_is_wrong():
    node = await ready()
    await node.put(b"k", value=bytes(5000))
    with_members(node, VOTER, LEARNER)
    status, slot = await node(methods.STATUS), node.machine.applied_slot
    assert (status.raftIndex, status.raftAppliedIndex, status.errors, status.isLearner) == (slot, slot, (), False)
    assert status.dbSize == status.dbSizeInUse == node.machine.usage().used_bytes
    with_members(node, LEARNER, VOTER)
    node.leadership.leader, node.api.status = None, lambda: NodeStatus(99, "why", True, [2], None)
    status = await node(methods.STATUS)
    assert (status.leader, status.raftIndex, status.raftAppliedIndex, status.isLearner) == (0, 99, slot, True)
    assert status.errors == ["etcdserver: no leader", "why", "memberID:2 alarm:NOSPACE ", "memberID:1 alarm:CORRUPT "]


@on_virtual_time
async def test_alarms_name_their_members_and_follow_only_their_causes():
    async def alarms(*request):
        return [(one.memberID, one.alarm) for one in (await node(methods.ALARM, *request)).alarms]

    node = await ready()
    node.lab.engine.disk_full, node.machine.is_short_of_memory, node.report["quota_node"] = True, True, 3
    node.lab.engine.distrust("a test")
    assert await alarms() == [(1, NOSPACE), (3, NOSPACE), (1, CORRUPT)]
    assert await alarms(m.AlarmAction.GET, 0, CORRUPT) == [(1, CORRUPT)]
    assert await alarms(m.AlarmAction.DEACTIVATE, 1, CORRUPT) == []
    assert (await node(methods.ALARM, m.AlarmAction.ACTIVATE)).startswith("UNIMPLEMENTED")


@on_virtual_time
async def test_a_node_without_a_leader_can_be_defragmented():
    node = await ready()
    node.lose_quorum()
    node.leadership.leader, node.api.admin.defragment = None, AsyncMock()
    assert ((await node.begin(methods.DEFRAGMENT)).outcome, node.api.admin.defragment.await_count) == ("OK", 1)


@on_virtual_time
async def test_hashes_differ_if_any_value_does(monkeypatch):
    """P49."""
    monkeypatch.setattr("paxoskv.kv.state.range_queries.PAGE_BYTES_MAX", 1)  # each key is a part of its own
    hashes = []
    for values in (b"11", b"11", b"21", b"12"):
        node = await ready()
        for key, value in zip((b"a", b"b"), values, strict=True):
            await node.put(key, value=bytes([value]))
        hashes.append([(await node(method)).hash for method in (methods.HASH, methods.HASH_KV)])
    assert hashes[0] == hashes[1]
    assert [len(set(of_method)) for of_method in zip(*hashes, strict=True)] == [3, 3]


@on_virtual_time
async def test_a_hash_of_keys_names_its_revision_and_the_compacted_one():
    async def revisions(*request):
        response = await node(methods.HASH_KV, *request)
        return response.header.revision, response.hash_revision, response.compact_revision

    node = await ready()
    await node.put(b"a", b"b", b"c")
    assert [await revisions(at) for at in (0, -1, 2)] == [(4, 4, -1), (4, 4, -1), (4, 2, -1)]
    await node(methods.COMPACT, 3)
    assert await revisions(3) == (4, 3, 3)
    assert "compacted" in await node(methods.HASH_KV, 2)
    assert "future" in await node(methods.HASH_KV, 5)


@on_virtual_time
async def test_a_node_is_healthy_for_grpc_once_it_has_been_current():
    node = await ready()
    freshness, node.api.freshness = node.api.freshness, Mock(age_ms=lambda: None)
    watch, other = [await node.begin(methods.HEALTH_WATCH, service) for service in ("", "other")]
    assert (await node(methods.HEALTH_CHECK)).status == NOT_SERVING
    assert [one.status for one in await watch.news()] == [NOT_SERVING]
    assert [one.status for one in await other.news()] == [m.ServingStatus.SERVICE_UNKNOWN]
    node.api.freshness = freshness
    assert ([one.status for one in await watch.news()], watch.is_open) == ([SERVING], True)
    assert await node(methods.HEALTH_CHECK, "other") == "NOT_FOUND unknown service"
