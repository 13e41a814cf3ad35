"""A client refuses nodes that were wiped and have kept their token, and follows its own cluster through any change."""

import asyncio
import shutil

import pytest

from paxoskv import Lock, aio
from paxoskv.client.transport.cluster_identity import ClusterIdentity
from paxoskv.client.transport.session_numbers import Leftover, Session
from paxoskv.errors import AnotherCluster, LeaseLost, Unavailable
from paxoskv.launcher.nodes import try_status
from paxoskv.net import protocol
from paxoskv.node.config import NodeConfig
from tests.client.fake import FakeStore
from tests.client.mishaps import found_again, put_and_see
from tests.cluster.wire import wire
from tests.nodes import PATIENCE_S, Running, config_in, running
from tests.support import LOOPBACK, eventually

pytestmark = pytest.mark.core

FOUNDERS = {1: "a", 2: "b", 3: "c"}


@pytest.mark.parametrize(
    ("ours", "theirs", "error"),
    [
        pytest.param(FOUNDERS, FOUNDERS, None, id="the same members"),
        pytest.param(FOUNDERS, {3: "c", 4: "d", 5: "e"}, None, id="some were replaced"),
        pytest.param(FOUNDERS, {4: "d", 5: "e", 6: "f"}, None, id="all were replaced"),
        pytest.param({1: "a", 2: "", 3: "c"}, {2: "b"}, None, id="only one remains, which was never met"),
        pytest.param({1: "a", 2: "", 3: "c"}, {1: "x", 2: "", 3: "z"}, AnotherCluster, id="wiped, and one never ran"),
        pytest.param(FOUNDERS | {4: "d"}, FOUNDERS | {4: "x"}, None, id="two directories have claimed a number"),
        pytest.param(FOUNDERS, None, None, id="a node of the last release"),
        pytest.param(None, FOUNDERS, None, id="the first upgraded node"),
        pytest.param({}, FOUNDERS, None, id="the first node was new"),
        pytest.param(FOUNDERS, {1: "x", 2: "y"}, AnotherCluster, id="wiped"),
        pytest.param(FOUNDERS, {3: "x", 4: "y", 5: "z"}, AnotherCluster, id="wiped, and some were replaced"),
        pytest.param({4: "d", 5: "e", 6: "f"}, FOUNDERS, Unavailable, id="wiped, or removed long ago"),
        pytest.param({3: "c"}, {1: "x", 2: "y", 3: ""}, Unavailable, id="wiped after a shrink to the last"),
        pytest.param({1: "a"}, {1: "", 2: "y", 3: "z"}, Unavailable, id="wiped after a shrink to the first"),
        pytest.param({3: "", 4: "d", 5: "e"}, FOUNDERS, Unavailable, id="wiped, and the last founder was never met"),
        pytest.param(FOUNDERS, {}, Unavailable, id="a new directory"),
    ],
)
def test_a_node_is_judged_by_the_members_that_it_knows(ours, theirs, error):
    objection = ClusterIdentity("c1", ours).objection_to(ClusterIdentity("c1", theirs), "host:1")
    assert type(objection) is (error or type(None))


def test_a_node_that_has_not_met_a_member_makes_no_client_forget_it():
    known = ClusterIdentity("c1", {1: "a", 2: ""}).extended_by(ClusterIdentity("c1", {1: "", 2: "b", 3: ""}))
    assert known.incarnations == {1: "a", 2: "b", 3: ""}


@pytest.mark.parametrize(("later", "is_ended"), [({}, True), ({3: "", 4: "d"}, True), ({1: "x"}, False)])
def test_an_old_session_is_ended_unless_its_cluster_is_certainly_gone(later, is_ended):
    leftover = Leftover(ClusterIdentity("c1", FOUNDERS), id=1, slot=1, command=b"")
    assert leftover.precedes(Session(2, ClusterIdentity("c1", later), slot=2)) == is_ended


def wipe(node):
    node.incarnations, node.store = {1: "new"}, FakeStore()
    node.cut()


async def welcome_of(config):
    async with wire(int(config.listen_client.rpartition(":")[2])) as connection:
        connection.send(protocol.MAGIC, protocol.PROTOCOL, protocol.CLIENT_FEATURES)
        return await connection.receive()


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
            with pytest.raises(LeaseLost, match="another cluster has replaced its own"):
                await old_lease.__aexit__(None, None, None)
            assert (await new.get("held")).value == b"v"


@pytest.mark.real_time
async def test_a_node_that_has_taken_no_part_names_no_incarnation(tmp_path, ports):
    """It may be a member that was bootstrapped again by mistake, which would turn a client against the others."""
    config = config_in(tmp_path, ports, members=3)
    async with Running(config):
        *_, features, incarnations = await welcome_of(config)
        assert (protocol.INCARNATIONS in features, incarnations) == (True, ())


@pytest.mark.real_time
async def test_a_node_that_has_taken_part_names_all_members_even_without_a_leader(tmp_path, ports):
    first = config_in(tmp_path, ports, members=3)
    second = NodeConfig(
        node=2,
        directory=tmp_path / "second",
        cluster=first.cluster,
        listen_client=f"{LOOPBACK}:{ports.take(1)[0]}",
        bootstrap=True,
    )
    async with Running(first), Running(second), aio.connect(first.listen_client, timeout_s=PATIENCE_S) as kv:
        await kv.put("k", "v")
        await eventually(lambda: has_key(first), PATIENCE_S)
    async with Running(first):
        *_, leader, _, _, _, members = await welcome_of(first)
    assert (leader, [(node, len(incarnation)) for node, incarnation in members]) == (0, [(1, 32), (2, 32), (3, 0)])


async def has_key(config):
    return (await try_status(config.listen_client, PATIENCE_S))["keys"] == 1


async def test_a_holder_learns_of_a_wipe_before_its_lease_would_expire(node):
    """The new cluster grants the same lock to others at once."""
    node.incarnations = {1: "old"}
    async with aio.connect(node.endpoint) as kv:
        lock = Lock(kv, "job", ttl_s=3600)
        await lock.acquire()
        await asyncio.sleep(5)
        wipe(node)
        async with asyncio.timeout(60):
            await lock.lost.wait()
        with pytest.raises(LeaseLost, match="another cluster has replaced its own"):
            lock.check()


@pytest.mark.parametrize("member", [1, 2], ids=["the founder", "its replacement"])
async def test_a_client_that_is_opened_again_revokes_no_lease_of_its_earlier_cluster(node, member):
    node.incarnations = {member: "old"}
    async with aio.connect(node.endpoint) as kv:
        old_lease = await kv.lease(3600).__aenter__()
        wipe(node)
        await kv.close()
        await kv.open()
        async with kv.lease(3600) as lease:
            assert lease.id == old_lease.id
            await kv.put("held", "v", lease=lease)
            assert not await old_lease.end()
            assert (await kv.get("held")).value == b"v"


async def test_a_client_that_is_opened_again_revokes_no_earlier_lease_in_an_old_copy(node):
    async with aio.connect(node.endpoint) as kv:
        old_lease = await kv.lease(3600).__aenter__()
        await node.stop()
        await kv.close()
        await node.start()
        await kv.open()
        async with kv.watch("k") as watch:
            await put_and_see(kv, watch, 30)
            found_again(node)
            with pytest.raises(AnotherCluster):
                await watch.next(PATIENCE_S)
        async with aio.connect(node.endpoint) as other, other.lease(3600) as lease:
            assert lease.id == old_lease.id
            await other.put("held", "v", lease=lease)
            assert not await old_lease.end()
            assert (await other.get("held")).value == b"v"


@pytest.mark.parametrize("has_expired", [False, True], ids=["revoked", "found expired"])
@pytest.mark.parametrize("reopenings", [1, 2])
async def test_leaving_the_block_of_a_lease_that_closing_has_ended_writes_nothing(node, reopenings, has_expired):
    """No watch runs, so nothing tells the client that the nodes have started from old copies."""
    async with aio.connect(node.endpoint) as kv:
        old_lease = await kv.lease(3600).__aenter__()
        if has_expired:
            node.store.pass_time(3601)
        await kv.close()
        found_again(node)
        async with aio.connect(node.endpoint) as other, other.lease(3600) as lease:
            assert lease.id == old_lease.id
            await other.put("held", "v", lease=lease)
            for _ in range(reopenings):
                await kv.close()
                await kv.open()
            writes = len(node.received("write"))
            with pytest.raises(LeaseLost, match="its client was closed"):
                await old_lease.__aexit__(None, None, None)
            await kv.close()
            assert len(node.received("write")) == writes
            assert (await other.get("held")).value == b"v"


async def test_a_client_that_is_opened_again_revokes_a_lease_that_closing_has_left(node):
    node.incarnations = {1: "old"}
    async with aio.connect(node.endpoint, wait=False) as kv:
        lease = await kv.lease(3600).__aenter__()
        await kv.put("held", "v", lease=lease)
        await node.stop()
        await kv.close()
        await node.start()
        await kv.open()
        await lease.end()
        await eventually(lambda: is_gone(kv, "held"))


async def test_a_lease_is_still_revoked_after_another_cluster_has_answered_for_a_while(node):
    async with aio.connect(node.endpoint) as kv:
        lease = await kv.lease(3600).__aenter__()
        await kv.put("held", "v", lease=lease)
        node.cluster = "c2"
        node.cut()
        with pytest.raises(AnotherCluster):
            await kv.get("held")
        node.cluster = "c1"
        await lease.end()
        await eventually(lambda: is_gone(kv, "held"))


async def is_gone(kv, key):
    return not await kv.get(key)


async def test_a_lock_that_outlasts_its_client_is_not_released_in_a_wiped_cluster(node):
    node.incarnations = {1: "old"}
    kv = await aio.connect(node.endpoint).open()
    with pytest.raises(LeaseLost):  # noqa: PT012
        async with Lock(kv, "job"):
            await kv.close()
            wipe(node)
            node.payloads.clear()
    assert not node.payloads


async def test_no_backup_is_taken_from_a_wiped_cluster(node, tmp_path):
    node.incarnations = {1: "old"}
    async with aio.connect(node.endpoint) as kv:
        wipe(node)
        with pytest.raises(AnotherCluster):
            await kv.backup(tmp_path / "backup.db")


async def test_a_client_that_came_before_the_first_leader_learns_the_members_later(node):
    node.incarnations = {}
    async with aio.connect(node.endpoint) as kv:
        node.tell(protocol.LEADER, node.number, node.endpoint, [], [(1, "old")])
        await kv.put("k", "v")
        wipe(node)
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
