"""Membership faults: nodes are added and removed under load, some are killed meanwhile, and some lose their disks."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from random import Random

from paxoskv.errors import PaxoskvError
from paxoskv.launcher.process import THIS
from paxoskv.verification.testbed import member_changes
from paxoskv.verification.testbed.node_versions import NEXT
from paxoskv.verification.verifier.cluster_under_test import CATCH_UP_TIMEOUT_S, ClusterUnderTest
from paxoskv.verification.verifier.faults.base import Lane, fault

NEWCOMERS = 3
"""The new nodes that one such fault needs."""

FOUNDERS_KEPT = 2
"""Faults in files need founders, because a node that joined asks to join again if its directory is empty."""


@fault(
    "members",
    "add two nodes, replace a dead one, remove two, kill others in between",
    "S33 P17",
    Lane.NODES,
    is_long=True,
)
async def _members(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    if stage.cluster.room < NEWCOMERS:  # numbers are not reused, and this run has used them up
        yield ""
        return
    before = stage.cluster.nodes
    for _ in range(2):
        await _change(stage, partial(member_changes.add, stage.cluster, CATCH_UP_TIMEOUT_S))
        await _kill_and_start(stage, random)
    yield f"nodes {before}, then {stage.cluster.nodes}"
    dead = stage.victim(random)
    await stage.cluster.kill(dead)
    await _change(stage, partial(member_changes.add, stage.cluster, CATCH_UP_TIMEOUT_S, dead))
    while len(stage.cluster.nodes) > len(before):
        leaving = stage.victim(random)
        if not await _change(stage, partial(member_changes.remove, stage.cluster, leaving, CATCH_UP_TIMEOUT_S)):
            return
        await _kill_and_start(stage, random)


@fault("rejoin", "a voter loses its disk and rejoins; another is killed once it is ready", "S38 P3 P17", Lane.NODES)
async def _rejoin(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    cluster = stage.cluster
    spared = cluster.founders if len(cluster.founders) <= FOUNDERS_KEPT else []
    if not _can_rejoin(stage, newcomers=1) or not cluster.minority:
        yield ""
        return
    old = stage.victim(random, stage.others(*spared))
    new = await _lose_disk(stage, old, "voter")
    if new is None:
        yield f"node {old}, in vain"
        return
    other = stage.victim(random, stage.others(new))
    await cluster.kill(other)
    yield f"node {old} as node {new}, then node {other} killed"
    await stage.bring_back(other)


@fault("rejoin-learner", "a learner is added, loses its disk, rejoins, and is removed", "S38 P3 P17", Lane.NODES)
async def _rejoin_learner(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    old = stage.cluster.next_number
    adding = partial(member_changes.add_learner, stage.cluster, CATCH_UP_TIMEOUT_S)
    if not _can_rejoin(stage, newcomers=2) or not await _change(stage, adding):
        yield ""
        return
    new = await _lose_disk(stage, old, "learner")
    yield f"node {old}, in vain" if new is None else f"node {old} as node {new}"
    await _change(stage, partial(member_changes.remove, stage.cluster, new or old, CATCH_UP_TIMEOUT_S))


def _can_rejoin(stage: ClusterUnderTest, newcomers: int) -> bool:
    """Return whether enough numbers are left, and the nodes report when they have rejoined."""
    return stage.cluster.room >= newcomers and stage.cluster.build in (THIS, NEXT)


async def _lose_disk(stage: ClusterUnderTest, old: int, part: str) -> int | None:
    """Start a node's machine on an empty directory, and return its new number as soon as it is ready.

    If it does not get there, that is a surprise, and the old disk is put back.
    """
    cluster, new = stage.cluster, stage.cluster.next_number
    lost = cluster.member(old)
    await cluster.kill(old)
    await cluster.let_in(new, lost.addresses, rejoins=True)
    cluster.let_go(old)
    await cluster.start(new)
    status = await cluster.member(new).wait_for(CATCH_UP_TIMEOUT_S, lambda status: status["predecessor"] is None)
    if status is None:
        stage.surprise(f"node {old} has not rejoined after it lost its disk: {cluster.member(new).last_words()}")
        await cluster.kill(new)
        cluster.let_go(new)
        lost.was_removed = False
        await stage.bring_back(old)
        return None
    parts = {member["node"]: member["part"] for member in status["members"]}
    if status["node"] != new or parts.get(new) != part or old in parts:
        stage.surprise(f"node {status['node']} is ready in the place of {part} {old}, but the members are {parts}")
    return new


async def _kill_and_start(stage: ClusterUnderTest, random: Random) -> None:
    node = stage.victim(random)
    await stage.cluster.kill(node)
    await stage.bring_back(node)
    await stage.bring_up_to_date(node)


async def _change(stage: ClusterUnderTest, change: Callable[[], Awaitable[object]]) -> bool:
    """Make a change, and return whether it succeeded. A failure is a surprise."""
    try:
        await change()
    except PaxoskvError as error:
        stage.surprise(f"the members do not change: {error}")
        return False
    return True
