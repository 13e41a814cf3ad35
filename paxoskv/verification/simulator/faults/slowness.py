"""Long or stalling links and slow or uneven disks, with a client that demands progress while they last (I14)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from itertools import count
from random import Random
from statistics import median

from paxoskv.client.client import Client
from paxoskv.errors import PaxoskvError
from paxoskv.net.protocol import UNAVAILABLE, WRITE
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.faults.catalogue import fault
from paxoskv.verification.simulator.faults.follower_client import Calls, through_a_follower
from paxoskv.verification.simulator.machines.cluster import CLIENT_PORT
from paxoskv.verification.simulator.machines.disk import ROOM_BYTES
from paxoskv.verification.simulator.machines.node import SimulatedNode
from paxoskv.verification.simulator.plans.plan import FaultEvent, Plan

SLOWNESS = "slowness"
ROUND_TRIPS_S = (0.0, 0.002, 0.03, 0.15)
SYNCS_S = (0.0, 0.0, 0.25, 0.5, 1.0, 2.0)
WEATHERS = ("lost packets", "full queues", "uneven syncs")
WEATHER_S, CALM_S = 15, 12.0
OUTAGE_TRIPS_S = (None, 0.15, 0.3, 0.5)
"""The round trips during an outage beside a full disk. None stands for a run without one."""
OUTAGE_STEP_S, RECOVERY_S = 3.0, 20.0
BURST_PUTS, BURST_VALUE_BYTES, BURST_BYTES_PER_S = 40, 50_000, 2e6
"""Small puts through a follower, which are several times as much as its link to the leader queues."""
CALLS = 12
SLACK_S = 0.015
DEFAULT_TIMEOUT_S = 5.0
QUEUED_ROUND_TRIPS = 30
"""If a seed allows only one command per round trip, a call may have to wait for a command of every other task."""


def slow_plan(usual: Plan) -> Plan:
    """Return a run with default settings and only this fault. Every third seed has its usual faults, on long links."""
    if usual.seed % 3 == 0:
        base_s = usual.settings["election_timeout_s"] / 10
        timeout_s = usual.habits["timeout_s"] + QUEUED_ROUND_TRIPS * 2 * base_s
        return replace(usual, mood={**usual.mood, "base_s": base_s}, habits={**usual.habits, "timeout_s": timeout_s})
    events = (FaultEvent(1.0, SLOWNESS, usual.ending),)
    return Plan(usual.seed, usual.nodes, safety_s=2.0, programs=1, habits={"operations_max": 0}, events=events)


@fault(SLOWNESS, "S3 S18 I14", "links are long, disks are slow, and progress is demanded; only if named alone")
def slowness(scene: FaultTargets, rng: Random) -> None:
    """Nothing may fail or be elected. Then one leader is killed, and the next one may be cut off beside a full disk."""
    scene.demand(_Demands(scene, rng).run())


class _Demands:
    """A client that knows how long its calls may take."""

    def __init__(self, scene: FaultTargets, rng: Random) -> None:
        self._scene = scene
        self._rng = rng
        self._trip_s, self._sync_s = rng.choice(ROUND_TRIPS_S), rng.choice(SYNCS_S)
        self._numbers = count()

    async def run(self) -> None:
        scene = self._scene
        for link in scene.network.links(scene.ids):
            link.mood = replace(link.mood, base_s=self._trip_s / 2)
        try:
            async with Client([f"127.0.0.1:{CLIENT_PORT + node}" for node in scene.ids], 60.0, 64) as client:
                await self._serve_in(self._rng.choice(WEATHERS), client)
                await self._through_a_follower(self._burst, "a burst")
                await self._serve_slowly(client)
                await self._fail_over(client)
                if trip_s := self._rng.choice(OUTAGE_TRIPS_S):
                    await self._outlast_outage(trip_s, client)
        except PaxoskvError as error:
            self._demand(False, f"a call failed: {error!r}")
        for disk in scene.cluster.disks.values():
            disk.throttle_s = 0.0

    async def _serve_in(self, weather: str, client: Client) -> None:
        """Work beside a lease while delays vary. A queue needs a second to fill, as when a download begins."""
        scene, rng = self._scene, self._rng
        moods = {link: link.mood for link in scene.network.links(scene.ids)}
        async with client.lease(), asyncio.TaskGroup() as calls:
            await asyncio.sleep(2.0)
            ballots = self._promises()
            calls.create_task(self._through_a_follower(self._keep_calling, weather))
            for tenth in range(10 * WEATHER_S):
                for link, mood in moods.items():
                    if weather == "lost packets":
                        link.mood = replace(mood, stall=0.05, stall_s=0.05 + 2 * self._trip_s)
                    elif weather == "full queues":
                        link.mood = replace(mood, base_s=mood.base_s + min(0.025 * tenth, rng.uniform(0.2, 0.3)))
                for disk in scene.cluster.disks.values() if weather == "uneven syncs" else ():
                    disk.throttle_s = min(rng.expovariate(1 / 0.3), 2.0)
                calls.create_task(self._call_within(self._put(client) if tenth % 2 else client.get("~key"), weather))
                await asyncio.sleep(0.1)
            for link, mood in moods.items():
                link.mood = mood
            for disk in scene.cluster.disks.values():
                disk.throttle_s = 0.0
        self._demand(self._promises() == ballots, f"there was an election during {weather}")
        await asyncio.sleep(CALM_S)

    async def _through_a_follower(self, calls: Calls, during: str) -> None:
        await through_a_follower(self._scene, calls, lambda why: self._demand(False, f"during {during}, {why}"))

    async def _keep_calling(self, client: Client, _: SimulatedNode) -> None:
        end_s = self._scene.world.now + WEATHER_S
        async with client.lease():
            while self._scene.world.now < end_s:
                await client.put("~forwarded", f"~forwarded{next(self._numbers)}")
                await client.get("~forwarded")
                await asyncio.sleep(0.5)

    async def _burst(self, client: Client, follower: SimulatedNode) -> None:
        """Fill the narrow link to the leader with small puts. Each has to cross it only once (P72)."""
        assert follower.server is not None, "no node has been killed yet"
        links, peers = self._scene.network.links(self._scene.ids), follower.server.mesh.links.values()
        for link in links:
            link.set_bandwidth(BURST_BYTES_PER_S)
        before = sum(peer.traffic.sent_bytes for peer in peers)
        refused = follower.server.service.counts.refused
        refused_before = refused[WRITE, UNAVAILABLE]
        values = [(b"~burst%d" % number).ljust(BURST_VALUE_BYTES, b".") for number in range(BURST_PUTS)]
        await asyncio.gather(*(client.put("~forwarded", value) for value in values))
        copies = (sum(peer.traffic.sent_bytes for peer in peers) - before) / BURST_VALUE_BYTES
        self._demand(copies < BURST_PUTS + 1, f"a follower has sent {copies:.0f} values for {BURST_PUTS} puts")
        self._demand(refused[WRITE, UNAVAILABLE] == refused_before, "a follower has taken a full link for an outage")
        await client.delete("~forwarded")
        for link in links:
            link.set_bandwidth(0)

    async def _call_within(self, call: Awaitable[object], weather: str) -> None:
        try:
            await asyncio.wait_for(call, DEFAULT_TIMEOUT_S)
        except (PaxoskvError, TimeoutError) as error:
            self._demand(False, f"a call failed during {weather}: {error!r}")

    async def _serve_slowly(self, client: Client) -> None:
        """Work beside a lease with the default TTL. A write may wait for a sync that is under way, but no read may."""
        scene, trip_s = self._scene, 1.2 * self._trip_s
        async with client.lease(), client.lease(60) as lease:
            await asyncio.sleep(self._rng.uniform(4.0, 8.0))
            ballots = self._promises()
            for disk in scene.cluster.disks.values():
                disk.throttle_s = self._sync_s * self._rng.uniform(0.8, 1.0)
            write_s = 2.1 * (self._sync_s + self._trip_s) if self._sync_s else trip_s
            await asyncio.gather(
                *(self._time("a put", lambda: self._put(client), write_s) for _ in range(3)),
                *(self._time("a get", lambda: client.get("~key"), trip_s) for _ in range(2)),
                self._time("a renewal", lambda: client.keep_alive(lease.id), write_s),
            )
            self._demand(self._promises() == ballots, "there was an election")

    async def _time(self, what: str, call: Callable[[], Awaitable[object]], allowed_s: float) -> None:
        world, times_s = self._scene.world, []
        for _ in range(CALLS):
            await asyncio.sleep(self._rng.uniform(0, allowed_s / 2))
            began_s = world.now
            await call()
            times_s.append(world.now - began_s)
        self._demand(median(times_s) <= allowed_s + SLACK_S, f"{what} usually takes {median(times_s):.3f} s")
        self._demand(max(times_s) <= 3 * (allowed_s + SLACK_S), f"{what} took {max(times_s):.3f} s")

    async def _fail_over(self, client: Client) -> None:
        world, leader = self._scene.world, self._scene.leader()
        assert leader is not None, "a call has just succeeded"
        leader.kill()
        began_s = world.now
        await self._put(client)
        took_s = world.now - began_s
        self._demand(took_s <= 1.0 + 10 * (self._trip_s + self._sync_s), f"a failover took {took_s:.1f} s")

    async def _outlast_outage(self, trip_s: float, client: Client) -> None:
        """Cut the leader off for a while, beside a follower that is behind because its disk is full (P68).

        That follower loses the leader first, so it is already asking for consent when the others can give it.
        """
        scene, network = self._scene, self._scene.network
        for node in scene.cluster.nodes.values():
            node.disk.throttle_s = 0.0
            scene.cluster.start_again(node)
        for tenth in range(1, 11):
            for link in network.links(scene.ids):
                link.mood = replace(link.mood, base_s=max(link.mood.base_s, trip_s / 2 * tenth / 10))
            await asyncio.sleep(OUTAGE_STEP_S / 10)
        await self._put(client)
        leader = scene.leader()
        assert leader is not None, "a call has just succeeded"
        followers = [node for node in scene.cluster.nodes.values() if node is not leader]
        if len(followers) < 2:  # A quorum would need the full disk.
            return
        full = self._rng.choice(followers)
        full.disk.room = 0
        await asyncio.sleep(OUTAGE_STEP_S)
        await self._put(client)
        for nodes in [full], followers:
            scene.cut([link for node in nodes for link in network.links([leader.node, node.node])], "drop")
            await asyncio.sleep(OUTAGE_STEP_S)
        await self._recover(client.get("~key"), f"no read during an outage beside a full disk, {trip_s} s apart")
        scene.restore(network.links(scene.ids))
        await self._recover(self._put(client), f"no write after an outage beside a full disk, {trip_s} s apart")
        full.disk.room = ROOM_BYTES

    async def _recover(self, call: Awaitable[object], otherwise: str) -> None:
        try:
            await asyncio.wait_for(call, RECOVERY_S)
        except TimeoutError:
            self._demand(False, otherwise)

    async def _put(self, client: Client) -> None:
        await client.put("~key", f"~{self._rng.getrandbits(64)}")  # the model knows a write by its value

    def _promises(self) -> list[object]:
        return [node.replica and node.replica.promised for node in self._scene.cluster.nodes.values()]

    def _demand(self, holds: bool, otherwise: str) -> None:
        if not holds:
            self._scene.world.fail("I14", f"round trips of {self._trip_s} s, syncs of {self._sync_s} s: {otherwise}")
