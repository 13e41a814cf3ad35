"""Fills nodes that have little memory. None may run out of it, and other programs must not suffer."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from random import Random

from paxoskv import Lock, connect
from paxoskv.errors import PaxoskvError
from paxoskv.launcher.process import THIS
from paxoskv.verification.testbed import member_changes
from paxoskv.verification.testbed.node_versions import NEXT
from paxoskv.verification.testbed.quota_exhaustion import (
    LARGE_VALUES,
    LEASE_TTL_S,
    PREFIX,
    WAYS,
    FillMethod,
    Written,
    empty,
    write_forever,
)
from paxoskv.verification.verifier import large_reply_workload
from paxoskv.verification.verifier.cluster_under_test import CATCH_UP_TIMEOUT_S, ClusterUnderTest
from paxoskv.verification.verifier.faults.base import Lane, fault, in_background
from paxoskv.verification.verifier.lock_holding_client import KEY, VALUE, Suffered, bystander

MEMORY_BYTES = 300 << 20
"""The least memory whose default quota fits beside the 200 MiB that the manual plans for the node itself."""
ALONE_S = 30.0
"""If a writer has not filled the store by then, large values fill the rest while it continues."""
FULL_S = 5.0
"""The store is full for this long before a node is killed."""
READING_S = 3.0
"""Clients read and watch the store for this long, both before and after it is emptied."""
LOCK_TTL_S = 30.0


@fault(
    "memory",
    "writers fill nodes with a memory limit in six ways, while members are killed and one is replaced",
    "P60 P33",
    Lane.NODES,
    is_long=True,
)
async def _memory(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    cluster = stage.cluster
    if not cluster.room or not cluster.minority or cluster.build not in (THIS, NEXT):
        yield ""
        return
    cluster.memory_bytes = MEMORY_BYTES
    for node in cluster.nodes:
        await _restart(stage, node)
    name, replacing = "taking a lock", random.choice(list(WAYS))
    try:
        async with (
            connect(cluster.endpoints, timeout_s=CATCH_UP_TIMEOUT_S) as kv,
            Lock(kv, "memory", ttl_s=LOCK_TTL_S) as lock,
        ):
            await kv.put(KEY, VALUE)
            for number, (name, way) in enumerate(WAYS.items()):
                await _fill(stage, way, random, replaces=name == replacing)
                await _empty(stage, way, number)
                await kv.guarded(lock.guard).put(PREFIX, name)
    except (PaxoskvError, TimeoutError, Suffered) as error:
        stage.surprise(f"with a memory limit, during {name}: {type(error).__name__}: {error}")
    yield f"{MEMORY_BYTES >> 20} MiB, a node replaced during {replacing}"
    cluster.memory_bytes = None


async def _fill(stage: ClusterUnderTest, way: FillMethod, random: Random, replaces: bool) -> None:
    """Fill the store, and kill or replace a node while the writers go on. Raises: PaxoskvError."""
    cluster, is_full = stage.cluster, asyncio.Event()
    async with in_background(write_forever(cluster.endpoints, way, is_full, stage.churn.writes)):
        with suppress(TimeoutError):
            await asyncio.wait_for(is_full.wait(), ALONE_S)
        async with in_background(write_forever(cluster.endpoints, LARGE_VALUES, is_full, stage.churn.writes)):
            await asyncio.wait_for(is_full.wait(), CATCH_UP_TIMEOUT_S)
            await asyncio.sleep(FULL_S)
            await _all_catch_up(stage)
            victim = stage.victim(random)
            if replaces:
                await cluster.kill(victim)
                await member_changes.add(cluster, CATCH_UP_TIMEOUT_S, victim)
            else:
                await _restart(stage, victim)


async def _empty(stage: ClusterUnderTest, way: FillMethod, number: int) -> None:
    """Empty the store while clients read and watch it through every port. Raises: PaxoskvError, Suffered."""
    cluster = stage.cluster
    async with connect(cluster.endpoints, timeout_s=CATCH_UP_TIMEOUT_S) as kv:  # it has no session yet
        revision = (await kv.sync()).revision + 1
        # Other huge answers wait for a slow watcher, so every second round goes without one.
        slow = () if number % 2 else large_reply_workload.slow_watchers(cluster, revision)
        async with in_background(*slow, *large_reply_workload.readers(cluster, revision)), bystander(cluster.endpoints):
            await asyncio.sleep(READING_S)
            stage.churn.quota_bytes = quota_bytes = (await kv.status())["quota_bytes"]
            first = (await kv.sync()).revision + 1
            # The last overwrite of each writer was cancelled, and may have taken effect without an answer.
            unanswered = Written(1, old_bytes=way.writers * way.written.old_bytes)
            stage.churn.writes.append((range(revision - way.writers, first), unanswered))
            await large_reply_workload.delete(cluster, number)
            await empty(kv)
            deleting = range(first, (await kv.sync()).revision + 1)
            stage.churn.writes.append((deleting, Written(1, old_bytes=quota_bytes)))
            await asyncio.sleep(READING_S)
            await kv.put(PREFIX, bytes(1 << 20))
            await kv.revoke((await kv.grant(LEASE_TTL_S)).lease)
    await _all_catch_up(stage)


async def _all_catch_up(stage: ClusterUnderTest) -> None:
    """A node that is far behind cannot vote, so killing another one would leave no quorum."""
    for node in stage.cluster.nodes:
        await stage.bring_up_to_date(node)


async def _restart(stage: ClusterUnderTest, node: int) -> None:
    await stage.cluster.kill(node)
    await stage.bring_back(node)
    await stage.bring_up_to_date(node)
