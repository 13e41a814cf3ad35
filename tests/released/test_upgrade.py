"""A cluster of the previous release is upgraded and downgraded under load, and nothing is lost or ends early (R27)."""

import pytest

import paxoskv
from paxoskv.launcher.process import THIS
from paxoskv.verification.testbed.cluster import Cluster
from paxoskv.verification.testbed.shim.library import Shim
from scripts.upgrade import COMMITS, PATIENCE_S, PREVIOUS_RELEASE, upgrade
from tests.released.history import earlier_release

pytestmark = [pytest.mark.long, pytest.mark.cluster]


async def test_locks_and_ttls_outlast_an_upgrade_and_a_downgrade(tmp_path):
    previous = earlier_release(PREVIOUS_RELEASE, tmp_path / "released")
    done = await upgrade(tmp_path, previous, nodes=3, pause_s=0.5)
    assert min(done[work] for work in ("write", "increment", "lock", "expire_key", "expire_lease")) > 1


async def restart(cluster, builds):
    """Kill all nodes, and start those that get a build."""
    for node in cluster.nodes:
        await cluster.kill(node)
    for node, build in builds.items():
        cluster.member(node).build = build
        await cluster.start(node)
    for node in builds:
        assert await cluster.wait_until_it_answers(node, PATIENCE_S)


async def lock_and_count(cluster):
    async with paxoskv.connect(cluster.endpoints, timeout_s=PATIENCE_S) as kv, paxoskv.Lock(kv, "name", ttl_s=600):
        await kv.incr("count")
        return (await kv.get("count")).entry.value


async def test_a_log_that_lacks_features_of_the_previous_release_gets_them_while_a_member_is_down(tmp_path):
    """P35. Afterward, the previous release still runs on every directory."""
    founder = earlier_release(COMMITS["0.3.0"], tmp_path / "founder")
    previous = earlier_release(PREVIOUS_RELEASE, tmp_path / "released")
    cluster = await Cluster.found(tmp_path, 3, Shim(tmp_path, "no disk faults are needed"), 0, build=founder)
    try:
        await restart(cluster, dict.fromkeys(cluster.nodes, founder))
        async with paxoskv.connect(cluster.endpoints, timeout_s=PATIENCE_S) as kv:
            await kv.put("count", "10")
        await restart(cluster, {1: THIS, 2: THIS})
        assert await lock_and_count(cluster) == b"11"
        await restart(cluster, {2: THIS, 3: previous})
        assert await lock_and_count(cluster) == b"12"
        await restart(cluster, dict.fromkeys(cluster.nodes, previous))
        assert await lock_and_count(cluster) == b"13"
    finally:
        await cluster.close()
