"""The hardest cases of `tests.paxos.progress` on real processes, because the node adds to the core (P68)."""

import asyncio
import errno
import json
import sys
from contextlib import asynccontextmanager, suppress

import pytest

from paxoskv import Unavailable, connect
from paxoskv.diagnosis.survey import Survey
from paxoskv.verification.testbed.links.link_faults import Disturbance
from tests.paxos.progress import FULL, GOOD, HUNG, Case
from tests.support import eventually
from tests.verification.verifier.conftest import live_cluster

pytestmark = [pytest.mark.cluster, pytest.mark.long]

CHAIN = ((1, 4), (1, 5), (2, 3), (2, 4), (2, 5), (3, 5))
"""These cuts leave the chain 2, 1, 3, 4, 5."""
CASES = {
    "the leader needs a hung follower": Case((GOOD, HUNG, GOOD, GOOD, GOOD), ((4, 1), (1, 5))),
    "the able node is two links from a full leader": Case((FULL, GOOD, GOOD, GOOD, GOOD), CHAIN),
    "a full leader is far from the others, and deaf to one": Case((FULL, GOOD, GOOD), ((3, 1),), trip_s=0.3),
}


@asynccontextmanager
async def living_through(case, root):
    async with live_cluster(root, len(case.disks)) as live:
        if live.shim_trouble:
            pytest.skip(live.shim_trouble)
        cluster = live.cluster

        async def leads():
            async with connect(cluster.endpoints, timeout_s=30) as kv:
                with suppress(Unavailable):  # Node 1 may still be connecting to the leader, so its answer is lost.
                    await kv.transfer(1)
            return await cluster.wait_for_leader(30) == 1

        await eventually(leads, 60, "node 1 leads")
        directions = [(one, other) for one in cluster.nodes for other in cluster.nodes if one != other]
        await cluster.network.disturb(directions, Disturbance(delay_ms=500 * case.trip_s))
        await live.progresses()
        await cluster.network.disturb(case.cuts, Disturbance(cut=True))

        async def are_cuts_noticed():
            rows = await cluster.statuses()
            views = [(Survey((rows[one],)), other) for cut in case.cuts for one, other in (cut, cut[::-1]) if rows[one]]
            return all(rows.values()) and not any(
                view.reaches(member) for view, other in views for member in view.members if member.node == other
            )

        await eventually(are_cuts_noticed, 60, "nodes that have noticed the cuts")
        for node in case.having(FULL):
            cluster.member(node).page.fail_writes(errno.ENOSPC)
        for node in case.having(HUNG):
            cluster.member(node).page.sync(hangs=True)
        yield live
        await live.is_sound()


async def run(command, cluster):
    """Return the exit code and the document of a command that asks the nodes directly."""
    endpoints = ",".join(f"127.0.0.1:{cluster.member(node).addresses.client}" for node in cluster.nodes)
    words = "-m", "paxoskv", command, "--endpoints", endpoints, "-o", "json"
    process = await asyncio.create_subprocess_exec(sys.executable, *words, stdout=asyncio.subprocess.PIPE)
    output, _ = await process.communicate()
    return process.returncode, json.loads(output)


@pytest.mark.parametrize("name", CASES)
async def test_writes_go_on_under_another_leader_and_status_says_so(name, tmp_path):
    async with living_through(CASES[name], tmp_path) as live:

        async def has_another_leader():
            code, status = await run("status", live.cluster)
            return code == 0 and status["leader"] != 1

        await eventually(has_another_leader, 60, "another leader")
        await live.progresses()


@pytest.mark.parametrize(
    "case",
    [Case((FULL, GOOD, GOOD), ((2, 3),)), Case((GOOD, FULL, GOOD), ((1, 3),)), Case((GOOD, HUNG, GOOD), ((1, 3),))],
    ids=["full leader", "full follower", "hung follower"],
)
async def test_while_no_node_is_able_reads_go_on_and_status_and_doctor_say_that_writes_fail(case, tmp_path):
    assert not case.is_solvable
    async with living_through(case, tmp_path) as live:

        async def is_reported():
            return (await run("status", live.cluster))[0] == 3

        await eventually(is_reported, 60, "a status that says that writes fail")
        code, diagnosis = await run("doctor", live.cluster)
        assert code != 0
        assert any("disk" in problem["what"] for problem in diagnosis["problems"])
        async with connect(live.cluster.endpoints, timeout_s=30) as kv:
            assert await kv.get("key") is not None
