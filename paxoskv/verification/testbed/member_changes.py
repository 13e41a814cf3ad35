"""Adds nodes to a running cluster and removes them, together with their processes."""

from __future__ import annotations

from paxoskv.aio import Client, connect
from paxoskv.client.admin import members
from paxoskv.client.admin.members import ADD, PROMOTE, REMOVE
from paxoskv.errors import Unavailable
from paxoskv.launcher.ports import LOOPBACK
from paxoskv.verification.testbed.cluster import LATER_MAX, Cluster


async def add(cluster: Cluster, within_s: float, old: int = 0) -> int:
    """Start a new node, make it a voter once it has caught up, and return its number.

    within_s: the timeout of each step. old: the node that it replaces, which may be dead, or 0.
    Raises: ValueError if the cluster cannot take more nodes; PaxoskvError, and a node that was added stays a learner.
    """
    node = await add_learner(cluster, within_s, old)
    async with connect(cluster.endpoints, timeout_s=within_s) as kv:
        await _change(cluster, kv, within_s, PROMOTE, node, old)
    return node


async def add_learner(cluster: Cluster, within_s: float, old: int = 0) -> int:
    """Start a new node as a learner, and return its number once it has caught up. See `add`."""
    planned = cluster.next_address()
    if planned is None:
        raise ValueError(f"{LATER_MAX} nodes have joined this cluster, which is the limit: create a new cluster")
    node, addresses = planned
    async with connect(cluster.endpoints, timeout_s=within_s) as kv:
        await members.change(kv, ADD, node, f"{LOOPBACK}:{addresses.peer}", old)
    await cluster.let_in(node, addresses)
    await cluster.start(node)
    for wait in (cluster.wait_until_it_answers, cluster.wait_until_caught_up):
        if not await wait(node, within_s):
            words = cluster.member(node).last_words()
            raise Unavailable(f"node {node} has not caught up within {within_s:g} s: {words}")
    return node


async def remove(cluster: Cluster, node: int, within_s: float) -> None:
    """Remove a node, which may be dead, and wait until its process has ended. Raises: PaxoskvError."""
    async with connect(cluster.endpoints, timeout_s=within_s) as kv:
        await _change(cluster, kv, within_s, REMOVE, node, 0)


async def _change(cluster: Cluster, kv: Client, within_s: float, kind: int, node: int, old: int) -> None:
    """Make a change that may remove a node."""
    leaves = node if kind == REMOVE else old
    process = cluster.expect_end(leaves) if leaves else None
    try:
        await members.change(kv, kind, node, other=old)
        await members.settled(kv)
    except BaseException:
        if process is not None and process.runs:
            cluster.expect_life(process)
        raise
    if not leaves:
        return
    if process is not None:
        try:
            await process.wait(within_s)
        except TimeoutError:  # it is paused or cut off, and cannot learn of its removal
            await process.kill()
    cluster.let_go(leaves)
