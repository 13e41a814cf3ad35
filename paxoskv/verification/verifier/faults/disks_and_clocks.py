"""Faults that the shim injects into one node: slow, hanging and failing syncs, failing writes, wrong clocks."""

from __future__ import annotations

import asyncio
import errno
import time
from collections.abc import AsyncIterator, Callable
from random import Random

from paxoskv import PaxoskvError, connect
from paxoskv.node.runtime.exits import JOURNAL_FAILED
from paxoskv.verification.testbed.shim.library import Page
from paxoskv.verification.verifier.cluster_under_test import CATCH_UP_TIMEOUT_S, ClusterUnderTest
from paxoskv.verification.verifier.expiry_checks import Skew
from paxoskv.verification.verifier.faults.base import Lane, Need, fault, in_background
from paxoskv.verification.verifier.status_accuracy import FALSE_CALM_S

SHIM = (Need.SHIM,)

STEPS_S = (-86_400.0, -3_600.0, -1.0, 1.0, 3_600.0, 86_400.0)
STEP_INTERVAL_S = 0.2
RATES = (0.5, 0.9, 1.1, 2.0)


@fault(
    "slow-fsync", "every sync of a node takes 20 to 500 ms more", "R10 S18 P18", Lane.NODES, needs=SHIM, hold_s=(1, 3)
)
async def _slow_fsync(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node, delay_ms = stage.victim(random), random.choice((20, 100, 500))
    page = page_of(stage, node)
    page.sync(delay_ms=delay_ms)
    yield f"node {node}, {delay_ms} ms"
    page.sync()


@fault(
    "slow-fsync-kill",
    "every sync of all nodes takes 250 ms to 2 s more, and the leader is killed meanwhile",
    "R10 R1 P18 P19",
    Lane.NODES,
    needs=SHIM,
    is_long=True,
)
async def _slow_fsync_kill(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    cluster, delay_ms = stage.cluster, random.choice((250, 500, 2000))
    for node in cluster.nodes:
        page_of(stage, node).sync(delay_ms=delay_ms)
    await asyncio.sleep(random.uniform(1, 3))
    await cluster.kill(victim := stage.leader_or_any(random))
    try:
        if cluster.minority:
            async with connect(cluster.endpoints, timeout_s=CATCH_UP_TIMEOUT_S) as kv:
                await kv.sync()
    except PaxoskvError as error:
        stage.surprise(f"with syncs of {delay_ms} ms, node {victim} got no successor: {error}")
    yield f"node {victim}, {delay_ms} ms"
    for node in cluster.nodes:
        page_of(stage, node).sync()
    await stage.bring_back(victim)


@fault(
    "hung-fsync", "the syncs of a node do not return until later", "R10 S18 P18", Lane.NODES, needs=SHIM, hold_s=(1, 4)
)
async def _hung_fsync(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    page = page_of(stage, node)
    page.sync(hangs=True)
    yield f"node {node}"
    page.sync()


@fault(
    "hung-disks",
    "the syncs of one or more nodes, up to all, hang for so long that `status` has to tell whether writes succeed",
    "R10 S18 P18",
    Lane.NODES,
    needs=SHIM,
    is_long=True,
)
async def _hung_disks(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    first = stage.victim(random)
    nodes = sorted([first, *random.sample(stage.others(first), random.randrange(len(stage.cluster.nodes)))])
    for node in nodes:
        page_of(stage, node).sync(hangs=True)
    await asyncio.sleep(FALSE_CALM_S + 3)
    yield f"nodes {nodes}"
    for node in nodes:
        page_of(stage, node).sync()


@fault(
    "fsync-error",
    "a node's syncs fail with EIO, and it must exit",
    "R8 S16 P6",
    Lane.NODES,
    needs=SHIM,
    hold_s=(0, 1),
)
async def _fsync_error(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    await _fail_until_it_ends(stage, node, lambda page: page.sync(errno=errno.EIO), "its syncs fail")
    yield f"node {node}"
    await stage.bring_back(node)


@fault(
    "write-error",
    "a node's writes fail with EIO, and it must exit",
    "R9 S16 P6",
    Lane.NODES,
    needs=SHIM,
    hold_s=(0, 1),
)
async def _write_error(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    await _fail_until_it_ends(stage, node, lambda page: page.fail_writes(errno.EIO), "its writes fail")
    yield f"node {node}"
    await stage.bring_back(node)


@fault(
    "disk-full",
    "a node's disk or quota is full for a while",
    "R11 S17 P9",
    Lane.NODES,
    needs=SHIM,
    hold_s=(1, 3),
)
async def _disk_full(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    page = page_of(stage, node)
    page.fail_writes(random.choice((errno.ENOSPC, errno.EDQUOT)))
    yield f"node {node}"
    page.fail_writes(0)
    await stage.bring_up_to_date(node)


@fault(
    "disk-full-all",
    "all disks are full for a while",
    "R11 S17 P9",
    Lane.NODES,
    needs=SHIM,
    hold_s=(0.5, 2),
)
async def _disk_full_all(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    pages = [page_of(stage, node) for node in stage.cluster.nodes]
    for page in pages:
        page.fail_writes(errno.ENOSPC)
    yield "all nodes"
    for page in pages:
        page.fail_writes(0)
    for node in stage.cluster.nodes:
        await stage.bring_up_to_date(node)


def page_of(stage: ClusterUnderTest, node: int) -> Page:
    """Return a node's page. Only faults that need the shim may call this."""
    page = stage.cluster.member(node).page
    assert page is not None, "a fault that needs the library was injected without it"
    return page


async def _fail_until_it_ends(stage: ClusterUnderTest, node: int, order: Callable[[Page], None], why: str) -> None:
    """Make the disk fail until the node exits, as it must. A node that wrote nothing meanwhile need not exit."""
    page = page_of(stage, node)
    process = stage.cluster.expect_end(node)
    if process is None:
        return
    before = page.counters
    order(page)
    try:
        ended = await stage.ends(node, process, JOURNAL_FAILED, why)
    finally:
        page.heal()
    after = page.counters
    if not ended and (before.syncs_failed, before.writes_failed) != (after.syncs_failed, after.writes_failed):
        stage.surprise(f"node {node} keeps running although {why}: it must exit with code {JOURNAL_FAILED}")
    await stage.cluster.kill(node)


# Faults of one node's clocks, injected through the shim (P30)


@fault(
    "clock-step",
    "a node's wall clock jumps back and forth, by up to a day",
    "R23 S20 P30",
    Lane.NODES,
    needs=(Need.SHIM,),
    hold_s=(1, 2),
)
async def _clock_step(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    page = page_of(stage, node)

    async def loop() -> None:
        while True:
            page.step_wall_clock(random.choice(STEPS_S))
            await asyncio.sleep(STEP_INTERVAL_S)

    try:
        async with in_background(loop()):
            yield f"node {node}"
    finally:
        page.step_wall_clock(0.0)


@fault(
    "clock-skew",
    "all clocks of a node run at half to twice their speed",
    "R23 S20 P24",
    Lane.NODES,
    needs=(Need.SHIM,),
    hold_s=(1.5, 4),
)
async def _clock_skew(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node, rate = stage.victim(random), random.choice(RATES)
    page, began_s = page_of(stage, node), time.monotonic()
    page.set_rate(rate)
    yield f"node {node}, {rate:g} times"
    page.set_rate(1.0)
    stage.skews.append(Skew(began_s, time.monotonic(), rate))
