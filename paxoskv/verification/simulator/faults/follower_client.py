"""A client that reaches only one follower, as behind NAT or a port forward, and whose calls must succeed (P72)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from paxoskv.client.client import Client
from paxoskv.errors import PaxoskvError
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.machines.cluster import CLIENT_PORT
from paxoskv.verification.simulator.machines.node import SimulatedNode

HOST = 91
TIMEOUT_S = 5.0
_LOOK_S = 0.05

Calls = Callable[[Client, SimulatedNode], Awaitable[None]]


async def through_a_follower(scene: FaultTargets, calls: Calls, fail: Callable[[str], None]) -> None:
    """Run `calls` with a client and its follower, and wait for their end. fail: ends the run with a reason.

    The client is a process on a host of its own, because the scene's other clients may reach every node.
    """
    leader = scene.leader()
    follower = next(node for node in scene.cluster.nodes.values() if node is not leader)
    others = [node for node in scene.ids if node != follower.node]
    hidden = [link for node in others for link in scene.network.links([HOST, node])]

    async def run() -> None:
        try:
            async with Client([f"127.0.0.1:{CLIENT_PORT + follower.node}"], TIMEOUT_S, 1024) as client:
                await calls(client, follower)
        except PaxoskvError as error:
            fail(f"a call through a follower failed: {error!r}")

    scene.cut(hidden, "hold")
    process = scene.demand(run(), HOST)
    while process in scene.demanding:  # noqa: ASYNC110 - the loops of two processes cannot share an event
        await asyncio.sleep(_LOOK_S)
    scene.restore(hidden)
