"""Programs put ten times as many large values as the cluster can take, while they and a neighbour hold locks (I15)."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from functools import partial
from itertools import count
from random import Random

from paxoskv.client.client import Client
from paxoskv.errors import OutcomeUnknown, Overloaded, PaxoskvError, Unavailable
from paxoskv.kv import operations
from paxoskv.kv.limits import LARGE_BYTES
from paxoskv.verification.simulator.fault_context import DEMANDING_HOST, FaultTargets
from paxoskv.verification.simulator.faults.catalogue import fault
from paxoskv.verification.simulator.faults.follower_client import through_a_follower
from paxoskv.verification.simulator.machines.cluster import CLIENT_PORT
from paxoskv.verification.simulator.machines.node import SimulatedNode
from paxoskv.verification.simulator.plans.large_values import UPLOAD_BYTES, WAITING_WRITE_BYTES, scaled_knobs
from paxoskv.verification.simulator.plans.plan import FaultEvent, Plan

OVERLOAD = "overload"
SCALE = 64
"""All sizes are this many times smaller than real ones, as in `plans.large_values`."""
VALUE_BYTES = 1_000_000 // SCALE
PUTS_PER_S = 15
"""What the links between the nodes can carry."""
BURST_S, TIMEOUT_S, LOCK_TTL_S = 8.0, 5.0, 3.0
USUAL_WRITERS, USUAL_S = 6, 2.0
RATE_SHARE_MIN, COPIES_MAX = 0.7, 2.5


def overload_plan(usual: Plan) -> Plan:
    """Return a run with only this fault, on nodes with the buffers of a small, a medium or a large machine."""
    buffer_bytes = ((8, 20, 64)[usual.seed % 3] << 20) // SCALE
    return Plan(
        usual.seed,
        usual.nodes,
        safety_s=2.0,
        forced={"bytes_in_flight_max": buffer_bytes},
        knobs={**scaled_knobs(SCALE), WAITING_WRITE_BYTES: LARGE_BYTES // SCALE, UPLOAD_BYTES: buffer_bytes},
        programs=1,
        habits={"operations_max": 0},
        events=(FaultEvent(1.5, OVERLOAD, usual.ending),),
    )


@fault(OVERLOAD, "P33 I15", "a burst of large puts must not lower their rate or end a lock; only if named alone")
def overload(scene: FaultTargets, rng: Random) -> None:
    """In some runs the clients cannot reach the leader, so that followers forward all writes."""
    for link in scene.network.links(scene.ids):
        link.set_bandwidth(PUTS_PER_S * VALUE_BYTES)
    if rng.random() < 0.5 and (leader := scene.leader()):
        scene.cut(scene.network.links([DEMANDING_HOST, leader.node]), "hold")
    scene.demand(_Burst(scene, rng).run())


class _Burst:
    """Starts puts at a fixed rate, however many are still open."""

    def __init__(self, scene: FaultTargets, rng: Random) -> None:
        self._scene = scene
        self._rng = rng
        self._done = 0
        self._numbers = count()

    async def run(self) -> None:
        try:
            async with AsyncExitStack() as stack:
                _neighbour, *writers = [await self._holder(stack, at) for at in range(self._rng.choice((2, 4, 9)))]
                await self._overload(writers, await self._usual_rate(writers))
        except PaxoskvError as error:
            self._demand(False, f"a program could not keep its lock: {error!r}")

    async def _holder(self, stack: AsyncExitStack, number: int) -> Client:
        endpoints = [f"127.0.0.1:{CLIENT_PORT + node}" for node in self._scene.ids]
        self._rng.shuffle(endpoints)
        client = await stack.enter_async_context(Client(endpoints, TIMEOUT_S, 1024))
        # A lock is a key with a lease. `Lock` cannot be used here, because the model knows a write by its value.
        lease = await stack.enter_async_context(client.lease(LOCK_TTL_S))
        await client.put(f"~lock{number}", f"~holder{number}", lease=lease)
        return client

    async def _usual_rate(self, writers: list[Client]) -> float:
        """Return the puts per second of just enough writers to keep the cluster busy."""
        world, done = self._scene.world, 0
        from_s = world.now + USUAL_S / 2

        async def repeat() -> None:
            nonlocal done
            while world.now < from_s + USUAL_S:
                await self._put(self._rng.choice(writers))
                done += from_s <= world.now < from_s + USUAL_S

        await asyncio.gather(*(repeat() for _ in range(USUAL_WRITERS)))
        return done / USUAL_S

    async def _overload(self, writers: list[Client], usual_rate: float) -> None:
        world, done_before, bytes_before = self._scene.world, self._done, self._received_bytes()
        began_s = world.now
        async with asyncio.TaskGroup() as puts:
            puts.create_task(through_a_follower(self._scene, self._work_beside, partial(self._demand, False)))
            while world.now < began_s + BURST_S:
                puts.create_task(self._put(self._rng.choice(writers)))
                await asyncio.sleep(0.1 / PUTS_PER_S)
            share = (self._done - done_before) / BURST_S / usual_rate
        self._demand(share >= RATE_SHARE_MIN, f"puts succeeded at {share:.2f} of the usual rate")
        copies = (self._received_bytes() - bytes_before) / VALUE_BYTES / max(1, self._done - done_before)
        self._demand(copies <= COPIES_MAX, f"{copies:.1f} values were sent for each successful put")

    async def _work_beside(self, client: Client, _: SimulatedNode) -> None:
        """Hold a lock during the burst, and make small puts that need it."""
        end_s = self._scene.world.now + BURST_S
        async with client.lease(LOCK_TTL_S) as lease:
            while self._scene.world.now < end_s:
                await client.put("~forwarded", f"~forwarded{next(self._numbers)}", lease=lease)
                await asyncio.sleep(0.5)

    async def _put(self, client: Client) -> None:
        judge, value = self._scene.judge, (b"~%d" % next(self._numbers)).ljust(VALUE_BYTES, b".")
        op = judge.attempt("write", b"~key", value, operations.put(b"~key", value))
        try:
            await client.put("~key", value)
            self._done += 1
        except OutcomeUnknown as error:
            judge.lose(op, str(error))
        except (Unavailable, Overloaded) as error:
            judge.fail(op, str(error))

    def _received_bytes(self) -> int:
        """Return what all nodes have received from clients."""
        nodes = self._scene.cluster.nodes.values()
        return sum(node.server.service.counts.traffic.received_bytes for node in nodes if node.server)

    def _demand(self, holds: bool, otherwise: str) -> None:
        if not holds:
            self._scene.world.fail("I15", f"at ten times the load that the cluster can take, {otherwise}")
