"""A client refuses nodes that were wiped and have kept their token, and follows its own cluster through any change."""

import shutil

import pytest

from paxoskv import aio
from paxoskv.client.transport.cluster_identity import ClusterIdentity
from paxoskv.errors import AnotherCluster, Unavailable
from paxoskv.net import protocol
from tests.client.fake import FakeStore
from tests.cluster.wire import wire
from tests.nodes import PATIENCE_S, Running, config_in, running

pytestmark = pytest.mark.core

FOUNDERS = {1: "a", 2: "b", 3: "c"}


@pytest.mark.parametrize(
    ("ours", "theirs", "error"),
    [
        pytest.param(FOUNDERS, FOUNDERS, None, id="the same members"),
        pytest.param(FOUNDERS, {3: "c", 4: "d", 5: "e"}, None, id="some were replaced"),
        pytest.param(FOUNDERS, {4: "d", 5: "e", 6: "f"}, None, id="all were replaced"),
        pytest.param({1: "a", 3: "c"}, {2: "b", 4: "d", 5: "e"}, None, id="one was never met"),
        pytest.param(FOUNDERS | {4: "d"}, FOUNDERS | {4: "x"}, None, id="two directories have claimed a number"),
        pytest.param(FOUNDERS, None, None, id="a node of the last release"),
        pytest.param(None, FOUNDERS, None, id="the first upgraded node"),
        pytest.param({}, FOUNDERS, None, id="the first node was new"),
        pytest.param(FOUNDERS, {1: "x", 2: "y"}, AnotherCluster, id="wiped"),
        pytest.param(FOUNDERS, {3: "x", 4: "y", 5: "z"}, AnotherCluster, id="wiped, and some were replaced"),
        pytest.param({4: "d", 5: "e", 6: "f"}, FOUNDERS, Unavailable, id="wiped, or removed long ago"),
        pytest.param(FOUNDERS, {}, Unavailable, id="a new directory"),
    ],
)
def test_a_node_is_judged_by_the_members_that_it_knows(ours, theirs, error):
    objection = ClusterIdentity("c1", ours).objection_to(ClusterIdentity("c1", theirs), "host:1")
    assert type(objection) is (error or type(None))


@pytest.mark.real_time
async def test_a_surviving_client_ends_no_lease_of_a_wiped_node(tmp_path, ports):
    config = config_in(tmp_path, ports)
    async with running(config) as node, aio.connect(config.listen_client, timeout_s=PATIENCE_S) as old:
        old_lease = await old.lease(3600).__aenter__()
        await node.end()
        node.start()
        await old.put("after a restart", "v")
        await node.end()
        shutil.rmtree(config.directory)
        async with (
            running(config),
            aio.connect(config.listen_client, timeout_s=PATIENCE_S) as new,
            new.lease(3600) as lease,
        ):
            assert lease.id == old_lease.id
            await new.put("held", "v", lease=lease)
            with pytest.raises(AnotherCluster, match="a new cluster with the old id"):
                await old.put("k", "v")
            await old_lease.__aexit__(None, None, None)
            assert (await new.get("held")).value == b"v"


@pytest.mark.real_time
async def test_a_node_that_has_taken_no_part_names_no_incarnation(tmp_path, ports):
    """It may be a member that was bootstrapped again by mistake, which would turn a client against the others."""
    config = config_in(tmp_path, ports, members=3)
    async with Running(config), wire(int(config.listen_client.rpartition(":")[2])) as connection:
        connection.send(protocol.MAGIC, protocol.PROTOCOL, protocol.CLIENT_FEATURES)
        assert (await connection.receive())[-2:] == (protocol.CLIENT_FEATURES, ())


async def test_a_client_that_came_before_the_first_leader_learns_the_members_later(node):
    node.incarnations = {}
    async with aio.connect(node.endpoint) as kv:
        node.tell(protocol.LEADER, node.number, node.endpoint, [], [(1, "old")])
        await kv.put("k", "v")
        node.incarnations, node.store = {1: "new"}, FakeStore()
        node.cut()
        with pytest.raises(AnotherCluster):
            await kv.get("k")


async def test_a_client_remembers_the_members_of_its_earlier_connections(node):
    node.incarnations = {1: "a"}
    async with aio.connect(node.endpoint) as kv:
        node.incarnations = {2: "b"}
        node.cut()
        await kv.put("k", "v")
        node.incarnations = {1: "x"}
        node.cut()
        with pytest.raises(AnotherCluster):
            await kv.get("k")


@pytest.mark.parametrize("incarnations", [1, [1], [[1]], [["1", "a"]], [[1, b"a"]]])
async def test_malformed_incarnations_end_the_connection(node, incarnations):
    async with aio.connect(node.endpoint) as kv:
        node.tell(protocol.LEADER, node.number, node.endpoint, [], incarnations)
        await kv.get("k")
        assert node.accepted == 2
