"""Membership faults: nodes are added and removed under load, and some are killed meanwhile."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from random import Random

from paxoskv.errors import PaxoskvError
from paxoskv.proof.testbed import changes
from paxoskv.proof.verifier.faults.base import Lane, fault
from paxoskv.proof.verifier.stage import CATCH_UP_TIMEOUT_S, Stage

NEWCOMERS = 3
"""The new nodes that one such fault needs."""


@fault(
    "members",
    "add two nodes, replace a dead one, remove two, kill others in between",
    "S33 P17",
    Lane.NODES,
    is_long=True,
)
async def _members(stage: Stage, random: Random) -> AsyncIterator[str]:
    if stage.cluster.room < NEWCOMERS:  # numbers are not reused, and this run has used them up
        yield ""
        return
    before = stage.cluster.nodes
    for _ in range(2):
        await _change(stage, partial(changes.add, stage.cluster, CATCH_UP_TIMEOUT_S))
        await _kill_and_start(stage, random)
    yield f"nodes {before}, then {stage.cluster.nodes}"
    dead = stage.victim(random)
    await stage.cluster.kill(dead)
    await _change(stage, partial(changes.add, stage.cluster, CATCH_UP_TIMEOUT_S, dead))
    while len(stage.cluster.nodes) > len(before):
        leaving = stage.victim(random)
        if not await _change(stage, partial(changes.remove, stage.cluster, leaving, CATCH_UP_TIMEOUT_S)):
            return
        await _kill_and_start(stage, random)


async def _kill_and_start(stage: Stage, random: Random) -> None:
    node = stage.victim(random)
    await stage.cluster.kill(node)
    await stage.bring_back(node)
    await stage.bring_up_to_date(node)


async def _change(stage: Stage, change: Callable[[], Awaitable[object]]) -> bool:
    """Make a change, and return whether it succeeded. A failure is a surprise."""
    try:
        await change()
    except PaxoskvError as error:
        stage.surprise(f"the members do not change: {error}")
        return False
    return True
