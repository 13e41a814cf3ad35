"""Steps that several scenarios build from those of `tests.paxos.world`."""

from __future__ import annotations

from math import inf

from paxoskv.paxos.messages import Message
from tests.paxos.world import TICK_S, Cluster, Packet


def run_and_record(cluster: Cluster, *kinds: type[Message], seconds: float) -> list[Packet]:
    """Let time pass, and deliver all messages. Return those of `kinds`."""
    recorded = []
    for _ in range(round(seconds / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers()
        while cluster.wire:
            packet = cluster.wire.pop(0)
            if isinstance(packet.message, kinds):
                recorded.append(packet)
            cluster.deliver_packet(packet)
    return recorded


def run_and_drop(cluster: Cluster, kind: type[Message], *, seconds: float, only_first: float = inf) -> list[Packet]:
    """Let time pass, drop the messages of `kind`, and deliver all others. Return the dropped ones."""
    dropped: list[Packet] = []
    for _ in range(round(seconds / TICK_S)):
        cluster.now += TICK_S
        cluster.run_timers()
        while cluster.wire:
            packet = cluster.wire.pop(0)
            if isinstance(packet.message, kind) and len(dropped) < only_first:
                dropped.append(packet)
            else:
                cluster.deliver_packet(packet)
    return dropped


def assert_all_nodes_caught_up(cluster: Cluster) -> None:
    commit_slots = cluster.commit_slots()
    assert len(set(commit_slots.values())) == 1, f"the commit slots differ: {commit_slots}"
