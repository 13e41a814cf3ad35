"""Checks throughout a run that a leader ends leases and keys on time, also if no client writes (I13).

Time is read from the leader's own clock, and at its own ticks. Pauses, late timers and wrong clocks thus need no
exemption. Neither do slow disks and links, because the leader only has to propose, and only while no slot is open.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from paxoskv.node.replication.log_time import ALLOWANCE_S, ALLOWANCE_SHARE, OUTAGE_S
from paxoskv.node.server import Node
from paxoskv.paxos.ballot import Ballot, NodeId
from paxoskv.paxos.replica import Replica
from paxoskv.verification.simulator.machines.cluster import Cluster
from paxoskv.verification.simulator.reference.model import Model
from paxoskv.verification.simulator.reference.model_operations import DEADLINES, EXPIRES_BY_ITSELF
from paxoskv.verification.simulator.tracing.rare_events import Marks
from paxoskv.verification.simulator.world import World

ROUNDING_S = 0.002
"""Log time has whole milliseconds, and a TTL ends in the one after its deadline."""

IDLE_TICKS_MAX = 3
"""A leader proposes at its first idle tick after a deadline, unless that tick brings other work."""


class Deadline(NamedTuple):
    """The last log time at which a lease or a key is alive. A slot ends the smallest deadline first."""

    at_ms: int
    lease: int = 0
    key: bytes = b""

    def __str__(self) -> str:
        return f"lease {self.lease}" if self.lease else f"key {self.key!r}"


def deadlines(model: Model) -> list[Deadline]:
    """Return those of all leases, and of all keys with a TTL."""
    leases = [Deadline(one.expires_ms, lease=lease) for lease, one in model.leases.alive.items()]
    keys = [(key, record[4]) for key, record in model._keys.items() if record[4] in DEADLINES]
    return leases + [Deadline(deadline - EXPIRES_BY_ITSELF, key=key) for key, deadline in keys]


@dataclass(slots=True)
class _Wait:
    """A leadership waits for the earliest deadline. All times are on the leader's clock.

    left_s: the log time up to the deadline at `began_s`. ticked_s: the last tick.
    was_alone: the leader has been without a quorum since that tick.
    stalled_s: all time between ticks with a long slot or without a quorum. stall_s: that of the present stall.
    idle_ticks: those at which the leader should have proposed.
    """

    ballot: Ballot
    deadline: Deadline
    left_s: float
    began_s: float
    ticked_s: float
    was_alone: bool = False
    stalled_s: float = 0.0
    stall_s: float = 0.0
    longest_stall_s: float = 0.0
    idle_ticks: int = 0

    def on_tick(self, now: float, had_long_slot: bool) -> None:
        """Count the time since the last tick. A long slot begins a new stall, somewhere within that time."""
        stalled_s = now - self.ticked_s if had_long_slot or self.was_alone else 0.0
        self.stalled_s += stalled_s
        self.longest_stall_s = max(self.longest_stall_s, self.stall_s + stalled_s)
        self.stall_s = self.stall_s + stalled_s if self.was_alone and not had_long_slot else stalled_s
        self.ticked_s, self.was_alone = now, False

    @property
    def late_s(self) -> float:
        """How long the deadline has passed, without the stalls that log time may leave out (P18)."""
        waited_s = self.ticked_s - self.began_s
        excused_s = min(self.stalled_s, ALLOWANCE_S + ALLOWANCE_SHARE * waited_s + self.longest_stall_s)
        return waited_s - excused_s - self.left_s - ROUNDING_S


class ExpiryCheck:
    """Follows each leader while it waits for the earliest deadline."""

    def __init__(self, world: World, cluster: Cluster, model: Model, marks: Marks) -> None:
        self._world = world
        self._cluster = cluster
        self._model = model
        self._marks = marks
        self._waits: dict[NodeId, _Wait] = {}

    def on_message(self, replica: Replica) -> None:
        """A core is about to hear a message, which may end a time without a quorum, or begin a leadership."""
        if replica._leader is None:  # after a change of members, it may lead anew under its ballot before its next tick
            self._waits.pop(replica.node, None)
        wait = self._waits.get(replica.node)
        if wait is not None and (process := self._cluster.nodes[replica.node].process) is not None:
            wait.was_alone |= not replica.is_in_touch(process.clock.read())

    def on_tick(self, replica: Replica, now: float) -> None:
        """A core has had its tick, and the proposals of its node have theirs next."""
        wait, server = self._waits.pop(replica.node, None), self._counting_server(replica)
        deadline = None if server is None else min(deadlines(self._model), default=None)
        if server is None or deadline is None:
            return
        is_alone = not replica.is_in_touch(now)
        if wait is not None and (wait.ballot, wait.deadline) == (replica.ballot, deadline):
            wait.was_alone |= is_alone
            wait.on_tick(now, had_long_slot=server.service.engine.long_slot_s > wait.ticked_s)
            if wait.longest_stall_s > OUTAGE_S:  # as after a failover, the next tick begins a new wait
                return
            self._waits[replica.node] = wait
            if wait.late_s > 0 and server.service.proposals.is_idle and _is_idle(replica):
                self._on_idle_tick(replica.node, wait)
        elif not is_alone:
            left_s = (deadline.at_ms - self._model.now_ms) / 1000
            self._waits[replica.node] = _Wait(replica.ballot, deadline, left_s, began_s=now, ticked_s=now)

    def _counting_server(self, replica: Replica) -> Node | None:
        """Return the node of a core if it leads, has the newest state, and lets log time run (P9, P30)."""
        if replica._leader is None or replica.starved_by:
            return None
        node = self._cluster.nodes[replica.node]
        server, machine = node.server, node.machine
        if server is None or machine is None or node.disk.has_wrong_state:
            return None
        is_newest = machine.applied_slot == self._model.applied_slot
        return server if is_newest and server.service.proposals._log_clock.is_running else None

    def _on_idle_tick(self, node: NodeId, wait: _Wait) -> None:
        self._marks.hit("idle leader meets a deadline")
        wait.idle_ticks += 1
        if wait.idle_ticks > IDLE_TICKS_MAX:
            late = f"{wait.deadline} should have expired {wait.late_s:.3f} s ago"
            self._world.fail("I13", f"{late}, but node {node} has let {wait.idle_ticks} ticks pass as an idle leader")


def _is_idle(leader: Replica) -> bool:
    """Whether a leader may propose a batch that carries time."""
    return leader.can_propose() and leader.log.commit_slot + 1 == leader.next_slot
