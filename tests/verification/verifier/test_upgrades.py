"""Nodes of two versions side by side: what only the newer one knows waits, and ends nobody (R27, P35)."""

from __future__ import annotations

from random import Random

import pytest

from paxoskv import connect
from paxoskv.launcher.process import THIS
from paxoskv.verification.testbed.node_versions import NEXT, tally
from paxoskv.verification.verifier.faults import FAULTS
from paxoskv.verification.verifier.faults.upgrades import KEY
from tests.support import eventually
from tests.verification.verifier.conftest import Live

pytestmark = [pytest.mark.cluster, pytest.mark.asyncio(loop_scope="module")]


async def test_a_new_feature_waits_until_the_last_node_is_upgraded(live: Live) -> None:
    """Then it works, also with a member away; one that goes back to the old version is told so, and harms nobody."""
    cluster = live.cluster
    async with FAULTS["upgrade"].inject(live.stage, Random(1)) as hit:
        assert hit == "all nodes"
    assert live.stage.surprises == []
    assert {cluster.member(node).build for node in cluster.nodes} == {NEXT}
    await live.is_sound()

    away, leader, _ = cluster.nodes
    await cluster.kill(away)
    await cluster.terminate(leader)  # whoever leads now, or soon, may not have heard the one that is away
    await live.stage.bring_back(leader)
    async with connect(cluster.endpoints, timeout_s=20) as kv:
        before = await tally(kv, KEY)
        assert await tally(kv, KEY) == before + 1

    cluster.member(away).build = THIS
    process = await cluster.start(away, may_end=True)
    words = ("runs a version that does not understand", "requires a newer version")
    await eventually(lambda: any(word in process.output() for word in words), 30, "a word about its version")
