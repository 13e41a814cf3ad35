"""Nodes that keep their identity but lose their state end a client's watches. A node that is behind does not."""

from __future__ import annotations

import asyncio

import pytest

import paxoskv
from paxoskv import aio, testing
from paxoskv.net import protocol
from tests.client import serving
from tests.client.fake import FakeNode, refuse
from tests.client.mishaps import PATIENCE_S, found_again, put_and_see
from tests.support import eventually

pytestmark = pytest.mark.core


@pytest.mark.parametrize("refused_reads", [0, 100])
async def test_the_watch_ends_and_other_calls_go_on_in_a_new_session(node: FakeNode, refused_reads: int) -> None:
    async with aio.connect(node.endpoint) as old, old.watch("k") as watch:
        lease = await old.lease(3600).__aenter__()
        await put_and_see(old, watch, 30)
        found_again(node)
        node.plan["sync"].extend([refuse(protocol.UNAVAILABLE)] * refused_reads)
        async with aio.connect(node.endpoint) as new:
            for _ in range(3):
                await new.put("theirs", "v")
            with pytest.raises(paxoskv.AnotherCluster, match="old copies of their directories"):
                await watch.next(PATIENCE_S)
            await old.put("ours", "v")
            assert (await new.get("ours")).value == b"v"
            assert {session for _, session, *_ in node.store.applied} == {1, 2}
        writes = len(node.received("write"))
        with pytest.raises(paxoskv.LeaseLost):
            await lease.__aexit__(None, None, None)
        assert len(node.received("write")) == writes, "a revocation would end another client's lease of that number"
        async with old.watch("k") as again:
            node.cut()
            await put_and_see(old, again, 2)


async def test_a_lease_is_lost_as_soon_as_the_client_knows_that_the_cluster_was_founded_again(
    node: FakeNode, kv: aio.Client
) -> None:
    """A renewal would not show it: the new cluster may have given the number to another client."""
    async with kv.watch("k") as watch:
        lease = await kv.lease(3600).__aenter__()
        await put_and_see(kv, watch, 30)
        assert not lease.lost.is_set()
        found_again(node)
        with pytest.raises(paxoskv.AnotherCluster):
            await watch.next(PATIENCE_S)
        assert lease.lost.is_set()
        with pytest.raises(paxoskv.LeaseLost):
            await lease.__aexit__(None, None, None)


async def test_a_busy_new_cluster_is_noticed_before_it_has_caught_up(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as old, old.watch("k") as watch:
        await put_and_see(old, watch, 30)
        found_again(node)
        with pytest.raises(paxoskv.AnotherCluster):
            await watch.next(0.5)


async def test_a_node_that_is_behind_ends_no_watch(node: FakeNode) -> None:
    def resume_behind(connection, request) -> None:
        connection.watches[request[1]] = serving.FakeWatch(*request[2:])
        connection.send(request[1], protocol.OK, serving.BALLOT, 1, 1)

    async with aio.connect(node.endpoint) as kv, kv.watch("k") as watch:
        await put_and_see(kv, watch, 5)
        reads = len(node.received("sync"))
        node.plan["watch"].append(resume_behind)
        node.cut()
        await eventually(lambda: len(node.received("sync")) > reads)
        await put_and_see(kv, watch, 2)
    assert node.store.session_count == 1


async def test_a_watch_of_a_future_revision_is_resumed(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv, kv.watch("k", revision=3) as watch:
        node.cut()
        await asyncio.sleep(3)
        await kv.put("other", "v")
        await kv.put("other", "v")
        await put_and_see(kv, watch, 1)


@pytest.mark.real_time
@pytest.mark.long
async def test_restarts_and_failovers_end_no_watch() -> None:
    async with testing.cluster() as cluster, cluster.client(timeout_s=PATIENCE_S) as kv, kv.watch("k") as watch:
        for everybody in (False, True, False, True):
            await put_and_see(kv, watch, 20)
            victims = cluster.nodes if everybody else [await cluster.leader()]
            for victim in victims:
                await cluster.kill(victim)
            await asyncio.gather(*map(cluster.restart, victims))
        await put_and_see(kv, watch, 20)
