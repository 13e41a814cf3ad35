"""Replaces a member with a new node and removes its machine, as an operator would (P17).

The operator uses the production client, and switches a machine off as soon as the cluster reports that it is no longer
needed. The new node joins in the usual way. Some new nodes use the address of a member that has lost its disk. The
leader then finishes the replacement, perhaps together with the operator.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from random import Random

from paxoskv.client.admin import members
from paxoskv.client.admin.members import ADD, PROMOTE, REMOVE
from paxoskv.client.client import Client
from paxoskv.errors import OutcomeUnknown, Overloaded, Unavailable
from paxoskv.proof.simulator.cluster import CLIENT_PORT, Cluster
from paxoskv.proof.simulator.electorate import Electorate
from paxoskv.proof.simulator.network import Network
from paxoskv.proof.simulator.node import SimulatedNode
from paxoskv.proof.simulator.process import Process
from paxoskv.proof.simulator.users import OPERATOR, PROGRAM
from paxoskv.proof.simulator.world import World

TIMEOUT_S = 1.0


class Replacement:
    """Replaces `old` with a new node. `old` may be down, or may have lost its disk."""

    def __init__(
        self,
        world: World,
        network: Network,
        cluster: Cluster,
        electorate: Electorate,
        old: SimulatedNode,
        rng: Random,
    ) -> None:
        self._cluster = cluster
        self._electorate = electorate
        self._old = old
        self._is_at_old_address = bool(old.retired) and not old.is_up and rng.random() < 0.75
        self._new = cluster.let_in(old.config.listen_peer if self._is_at_old_address else "")
        self._rng = rng
        self._left: set[int] = set()
        self._world = world
        if network.users:
            network.users[OPERATOR] = PROGRAM
        self._process = Process(world, network, OPERATOR, "operator")
        self._process.on_exit = self._on_exit
        electorate.is_replacing = True
        self._process.start(self._main())

    @property
    def is_over(self) -> bool:
        """Whether the machine is gone."""
        return not self._process.alive

    def end(self) -> None:
        """Stop the operator. A new node that has not joined yet is removed."""
        self._process.die()
        if self._new.node in self._cluster.nodes and self._new.joined is None:
            self._cluster.vanish(self._new)

    def _on_exit(self, error: BaseException | None) -> None:
        self._process.die()
        if error is not None:
            self._world.fail("bug", f"the operator ended: {error!r}")

    async def _main(self) -> None:
        old, new = self._old.node, self._new.node
        await self._do(lambda kv: members.change(kv, ADD, new, self._new.config.listen_peer, old))
        if not await self._promote(old, new):
            await self._do(lambda kv: members.change(kv, REMOVE, new))
        await self._do(self._see_who_is_left)
        self._electorate.is_replacing = False
        for leaving in (self._old, self._new):
            if leaving.node not in self._left:
                self._let_go(leaving)

    async def _see_who_is_left(self, kv: Client) -> None:
        """Wait until the members have settled. The leader may have replaced a node that died soon after."""
        self._left = {member.node for member in (await members.settled(kv)).members if member.part != "removed"}

    def _let_go(self, leaving: SimulatedNode) -> None:
        if leaving is self._old and leaving.disk.ruined:
            leaving.disk.marks.hit("member with a lost disk replaced")
        if leaving is self._old and self._is_at_old_address:
            leaving.disk.marks.hit("member replaced at its own address")
        self._cluster.vanish(leaving)

    async def _promote(self, old: int, new: int) -> bool:
        """Make the new node a voter as soon as possible; return False if it loses its disk first."""
        while not self._new.disk.ruined:
            if await self._try(lambda kv: members.change(kv, PROMOTE, new, other=old)):
                return True
        return False

    async def _do(self, step: Callable[[Client], Awaitable[object]]) -> None:
        while not await self._try(step):
            pass

    async def _try(self, step: Callable[[Client], Awaitable[object]]) -> bool:
        """Try one step; return whether it succeeded. Every step may be repeated."""
        endpoints = [f"127.0.0.1:{CLIENT_PORT + node}" for node in self._cluster.ids]
        self._rng.shuffle(endpoints)
        try:
            async with Client(endpoints, TIMEOUT_S, max_in_flight=8) as client:
                await step(client)
                return True
        except (Unavailable, OutcomeUnknown, Overloaded):
            await asyncio.sleep(self._rng.uniform(0.02, 0.2))
            return False
