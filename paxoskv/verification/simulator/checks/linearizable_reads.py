"""Checks each linearizable read as a core releases it (P23).

The judge sees a stale read only if a write happens to complete at the wrong moment. These checks need no such luck.
"""

from __future__ import annotations

from paxoskv.paxos.ballot import NodeId, Slot
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.messages import Heartbeat, Message
from paxoskv.paxos.replica import Replica
from paxoskv.verification.simulator.world import World


class ReadCheck:
    """A read must see each slot that a node knew to be chosen when it began, and must wait until a leader is heard."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._known_slot = 0
        self._heartbeats = 0
        self._open: dict[tuple[NodeId, int], tuple[Slot, int]] = {}  # the two numbers above when each read began

    def on_read(self, replica: Replica, token: int) -> None:
        """A read begins."""
        self._open[replica.node, token] = self._known_slot, self._heartbeats

    def on_message(self, sender: NodeId, message: Message) -> None:
        """A core hears a message."""
        self._heartbeats += type(message) is Heartbeat and message.ballot.node == sender

    def on_step(self, replica: Replica, out: Effects) -> None:
        """A core has made a step. If it is a quorum by itself, that counts as a heartbeat."""
        node, commit_slot = replica.node, replica.log.commit_slot
        self._known_slot = max(self._known_slot, commit_slot)
        self._heartbeats += replica.quorums.phase2 == 1
        for token in out.reads_ready:
            known_slot, heartbeats = self._open.pop((node, token))
            if commit_slot < known_slot:
                self._world.fail("P23", f"node {node} reads slot {commit_slot}, but {known_slot} was chosen before")
            if heartbeats == self._heartbeats:
                self._world.fail("P23", f"node {node} answers a read, but no leader was heard since it began")
