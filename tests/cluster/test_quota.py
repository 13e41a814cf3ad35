"""Nodes with little memory: the smallest one sets the quota, and one that runs out says so."""

import asyncio
import sys
from itertools import count
from subprocess import PIPE

import pytest

from paxoskv import QuotaExceeded
from paxoskv.diagnosis import problems, quota, survey
from paxoskv.node.runtime.exits import OUT_OF_MEMORY
from tests.cluster.clusters import Cluster
from tests.security import with_tls_in_long_runs
from tests.support import eventually

VALUE = bytes(100_000)


async def test_the_smallest_quota_applies_while_its_node_is_down_and_a_larger_state_opens_whole(tmp_path, ports):
    async with Cluster(tmp_path, ports) as cluster, cluster.connect() as kv:
        for at in range(20):
            await kv.put(f"k{at}", VALUE)
        await cluster.agreement()
        cluster.kill(3)
        cluster[3].start("--quota-bytes", "1000000")

        async def all_are_full():
            return all([(await node.status()).get("quota_exceeded") for node in cluster])

        await cluster.all_serve()
        await eventually(all_are_full)
        await cluster.agreement()
        assert (await cluster[3].status())["keys"] == 20
        for node in cluster:  # an orderly stop, so that the announcement has been saved
            await node.stop()
        cluster.start(1, 2)
        await cluster.leader([1, 2])
        async with cluster.connect() as new:
            with pytest.raises(QuotaExceeded, match=r"1\.0 MB that node 3 sets"):
                await new.put("new", "")
            seen = await survey.ask_all([cluster[1].endpoint], 60)
            assert problems.verdict(seen, problems.problems(seen)) == "The store is full"
            await new.delete_range("k")
            await new.put("new", "")


@pytest.mark.linux
@with_tls_in_long_runs
async def test_a_node_whose_quota_exceeds_its_memory_refuses_growth_and_exits_only_if_its_data_do_not_fit(
    security, tmp_path, ports
):
    cluster = security.applied_to(Cluster(tmp_path, ports, count=1, flags=("--quota-bytes", str(1 << 30))))
    cluster[1].through = ["sh", "-c", 'ulimit -d 450000 && exec "$@"', "sh"]
    async with cluster, cluster.connect() as kv:
        with pytest.raises(QuotaExceeded, match=r"quota of 94\.2 MB that node 1 sets"):  # noqa: PT012
            for at in count():
                await kv.put(f"k{at}", VALUE * 5)
        assert (await kv.get("k0")).value == VALUE * 5
        await cluster[1].stop()
        cluster[1].through = ["sh", "-c", 'ulimit -d 110000 && exec "$@"', "sh"]
        cluster[1].start()
        assert await cluster[1].ended() == OUT_OF_MEMORY
        assert "out of memory" in cluster[1].tail()


@pytest.mark.linux
async def test_a_quota_that_is_set_is_bounded_by_the_memory_of_a_voter_even_while_it_is_down(tmp_path, ports):
    cluster = Cluster(tmp_path, ports, flags=("--quota-bytes", "1000000"))
    cluster[3].through = ["sh", "-c", 'ulimit -d 200000 && exec "$@"', "sh"]
    async with cluster:
        await cluster.agreement()
        words = "--endpoints", cluster[1].endpoint, "--timeout", "60", "limit", "set", "quota_bytes", "50MB"
        command = await asyncio.create_subprocess_exec(sys.executable, "-m", "paxoskv", *words, stdout=PIPE)
        said, _ = await command.communicate()
        assert said == b"quota_bytes is now 50,000,000, but 25,600,000 applies until the voters have more memory\n"
        [problem] = quota.problems(await survey.ask_all([cluster[1].endpoint], 60))
        assert problem.what == "The quota of 50.0 MB is more than the memory of node 3 holds"
        for node in cluster:
            await node.stop()
        cluster.start(1, 2)
        await cluster.leader([1, 2])

        async def applies(quota_bytes):
            return (await cluster[1].status()).get("quota_bytes") == quota_bytes

        await eventually(lambda: applies(25_600_000))
        cluster[3].through = []
        cluster.start(3)
        await eventually(lambda: applies(50_000_000))
