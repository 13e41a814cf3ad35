"""Real clients of etcd against three processes whose leader is killed."""

import asyncio
import subprocess
import sys

import aiohttp
import pytest

from paxoskv.etcd import methods
from paxoskv.grpc.status import Code, RpcError
from tests.cluster.clusters import Cluster
from tests.etcd.conftest import Etcd, dial, error_of
from tests.support import LOOPBACK, eventually

pytestmark = pytest.mark.cluster

# The clients run in processes of their own: gRPC starts threads, and other tests of this process fork.
AETCD = """
import asyncio, sys, aetcd
async def main():
    async with aetcd.Client("127.0.0.1", int(sys.argv[1])) as client:
        lease, watch = await client.lease(60), await client.watch(b"grpc")
        ended = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
        count = 0
        while not ended.done():
            await asyncio.gather(*(client.put(b"grpc", b"v", lease) for _ in range(8)))
            count += 8
            assert (await client.get(b"grpc")).version == count
            if count == 8:
                print("writing", flush=True)
        assert (await lease.refresh()).TTL == 60
        events = aiter(watch)
        assert [(await anext(events)).kv.version for _ in range(count)] == list(range(1, count + 1))
        await watch.cancel()
asyncio.run(main())
"""
ETCD3GW = """
import select, sys, etcd3gw
client = etcd3gw.client("127.0.0.1", int(sys.argv[1]))
with client.lock("job", 60) as lock:
    assert client.create("json", "0")
    print("writing", flush=True)
    count = 0
    while not select.select([sys.stdin], [], [], 0)[0]:
        assert client.replace("json", str(count), str(count + 1))
        count += 1
    assert lock.is_acquired() and lock.refresh() == 60 and len(client.members()) == 3
"""


def address(node):
    return f"{LOOPBACK}:{node.client_port + 200}"


@pytest.fixture
async def cluster(tmp_path, ports):
    cluster = Cluster(tmp_path, ports, 3)
    for node in cluster:
        node.flags += ["--listen-http", address(node)]
    async with cluster:
        yield cluster


async def test_clients_on_followers_notice_nothing_when_the_leader_is_killed(cluster):
    followers = await cluster.followers()
    programs = [
        await asyncio.create_subprocess_exec(
            sys.executable, "-c", code, address(node).partition(":")[2], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        for code, node in zip((AETCD, ETCD3GW), followers, strict=True)
    ]
    try:
        assert [await one.stdout.readline() for one in programs] == [b"writing\n"] * 2
        cluster.kill(*(node.number for node in cluster if node not in followers))
        await cluster.leader()
    finally:
        for one in programs:
            one.stdin.close()
            await one.communicate()
    assert [one.returncode for one in programs] == [0, 0]


async def moves_leader(etcd, successor):
    """Try once. On a busy machine, another node may be elected before the successor."""
    try:
        await etcd(methods.MOVE_LEADER, successor)
    except RpcError as error:
        if error.code != Code.UNAVAILABLE:
            raise
        return False
    return (await etcd(methods.STATUS)).leader == successor


async def test_a_follower_with_and_without_a_quorum(cluster):
    follower, other = await cluster.followers()
    async with await dial(address(follower)) as channel, await dial(address(other)) as elsewhere:
        etcd = Etcd(channel)
        for number in range(20):
            revision = await etcd.put(b"k", b"%d" % number)
            reader = (
                etcd(methods.RANGE, b"k", serializable=True) if number % 2 else Etcd(elsewhere)(methods.RANGE, b"k")
            )
            assert (await reader).kvs[0].mod_revision == revision

        async def lists_all():  # the two followers may not have met yet
            members = (await etcd(methods.MEMBER_LIST)).members
            return [one.clientURLs for one in members] == [[f"http://{address(node)}"] for node in cluster]

        await eventually(lists_all, 60.0)
        before = await etcd(methods.STATUS)
        successor = next(node.number for node in cluster if node.number not in (follower.number, before.leader))
        await eventually(lambda: moves_leader(etcd, successor), 60.0)
        assert (await etcd(methods.RANGE, b"k")).header.raft_term > before.raftTerm

        channel.metadata[b"hasleader"] = b"true"
        with etcd.watch(b"k") as stream:
            await stream.receive()
            await etcd.put(b"last")
            cluster.kill(*(node.number for node in cluster if node is not follower))
            assert await error_of(stream.receive()) == await error_of(etcd.put(b"k")) == "UNAVAILABLE no leader"
        channel.metadata.clear()
        assert await etcd.keys(serializable=True) == [b"k", b"last"], "it has applied what it acknowledged"


async def test_a_restarted_node_catches_up_before_its_first_serializable_read(cluster):
    follower, other = await cluster.followers()
    for node, key in (follower, b"a"), (other, b"b"):
        async with await dial(address(node)) as channel:
            await Etcd(channel).put(key)
            await Etcd(channel).put(key)
        node.kill()
    (last,) = (node for node in cluster if node.runs)
    last.pause()
    follower.start()
    await follower.serves()
    async with await dial(address(follower)) as channel, aiohttp.ClientSession(f"http://{address(follower)}") as http:
        async with http.post("/v3/maintenance/status") as status:
            assert "leader" not in await status.json()
        keys = asyncio.create_task(Etcd(channel).keys(serializable=True))
        await asyncio.sleep(0)
        assert not channel.has_settings, "Go's client must not choose this node yet"
        last.resume()
        assert await keys == [b"a", b"b"]
