"""Version faults: nodes of two versions run side by side, and are upgraded one at a time under load."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from random import Random

from paxoskv import PaxoskvError, connect
from paxoskv.launcher.process import Build
from paxoskv.verification.testbed.node_versions import NEXT, tally
from paxoskv.verification.verifier.cluster_under_test import ANSWER_TIMEOUT_S, ClusterUnderTest
from paxoskv.verification.verifier.faults.base import Lane, fault
from paxoskv.verification.verifier.faults.processes import stop_in_order

KEY = b"tallies"
TRY_TIMEOUT_S = 1.0


@fault(
    "upgrade",
    "upgrade the nodes one at a time, downgrade one in between, and use a new feature",
    "R27 P35",
    Lane.NODES,
    hold_s=(0, 0),
)
async def _upgrade(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    old = stage.cluster.build
    if old == NEXT:  # an earlier injection has upgraded all nodes
        yield ""
        return
    first, *others = random.sample(stage.cluster.nodes, len(stage.cluster.nodes))
    for node, build in ((first, NEXT), (first, old), *((node, NEXT) for node in others)):
        await _run(stage, node, build)
        if await _uses_news(stage):
            stage.surprise(f"a command was carried out that node {first} or another one does not understand")
    await _run(stage, first, NEXT)
    stage.cluster.build = NEXT
    await _wait_for_news(stage)
    yield "all nodes"


async def _run(stage: ClusterUnderTest, node: int, build: Build) -> None:
    """Stop a node, and start it as another version."""
    await stop_in_order(stage, node)
    stage.cluster.member(node).build = build
    await stage.bring_back(node)


async def _uses_news(stage: ClusterUnderTest) -> bool:
    """Return whether a command of the next version was carried out."""
    try:
        async with connect(stage.cluster.endpoints, timeout_s=TRY_TIMEOUT_S) as kv:
            await tally(kv, KEY)
    except PaxoskvError:
        return False
    return True


async def _wait_for_news(stage: ClusterUnderTest) -> None:
    """Wait until such a command is executed, as it must be once all members are upgraded."""
    try:
        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            while not await _uses_news(stage):
                pass
    except TimeoutError:
        stage.surprise(f"{ANSWER_TIMEOUT_S:g} s after the last node was upgraded, the new feature is still refused")
