"""Runs with large values on links of limited bandwidth, and the check that the leader survives them (P46, S32).

Everything is scaled down, so that such a run costs no more than others. Values, bandwidths and all byte constants of
the production code are 16 or 64 times smaller than real ones. What matters is how long a value keeps a link busy: 1 MiB
takes 10 ms at 100 MB/s, and a second at 1 MB/s.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from importlib import import_module
from random import Random

from paxoskv.paxos.ballot import NO_BALLOT
from paxoskv.paxos.effects import Effects
from paxoskv.paxos.replica import Replica, Role
from paxoskv.verification.simulator.plans.knobs import TICK
from paxoskv.verification.simulator.plans.plan import FaultEvent, Plan
from paxoskv.verification.simulator.world import World

BANDWIDTH = "bandwidth"
"""The name of the fault. It is drawn here, because it needs a special plan."""

SHARE = 0.1
"""The share of the eligible runs that get the fault."""
SHARE_ALONE = 0.4
"""The share of those runs that have no other fault."""

OPERATIONS_MAX = 400
"""For all clients together. Operations are costly: every value travels to every node in dozens of pieces."""

SETTLED_S = 2.0
"""Until this time, the first leaders may outbid each other."""

VALUE_BYTES_MAX = 1 << 20
_SCALES = (16, 16, 64)
SCALED = (
    "paxoskv.client.transport.session.TINY_BYTES",
    "paxoskv.client.transport.write_window.LARGE_BYTES",
    "paxoskv.net.in_flight_writes_limit.BYTES_MIN",
    "paxoskv.net.in_flight_writes_limit.BYTES_START",
    "paxoskv.net.in_flight_writes_limit.BYTES_MAX",
    "paxoskv.net.peers.flow_control.PIECE_BYTES",
    "paxoskv.net.peers.flow_control.WHOLE_BYTES_MAX",
    "paxoskv.net.peers.flow_control.WINDOW_BYTES_MIN",
    "paxoskv.net.peers.flow_control.WINDOW_BYTES_START",
    "paxoskv.net.peers.flow_control.WINDOW_BYTES_MAX",
    "paxoskv.net.peers.flow_control.MARKED_BYTES_MIN",
    "paxoskv.net.peers.transfer_send_window.AHEAD_BYTES_MAX",
    "paxoskv.node.keys.write_forwarding.LARGE_BYTES",
    "paxoskv.node.keys.proposals.PIPELINED_BYTES",
    "paxoskv.node.keys.proposals.LARGE_BYTES",
    "paxoskv.node.keys.proposal_queues.LARGE_BATCH_BYTES",
    "paxoskv.node.keys.proposal_queues.LARGE_BACKLOG_BYTES",
    "paxoskv.node.keys.retry_after.LARGE_BYTES",
    "paxoskv.node.replication.catch_up.PART_BYTES_MAX",
    "paxoskv.node.replication.engine.BACKLOG_BYTES_MAX",
    "paxoskv.node.state.checkpoint_schedule.GROWTH_BYTES_MIN",
    "paxoskv.node.state.checkpoint_sender.PART_BYTES_MAX",
    "paxoskv.paxos.acceptor.PART_BYTES_MAX",
    "paxoskv.paxos.acceptor.NAMED_BYTES_MIN",
    "paxoskv.paxos.leader.NAMED_BYTES_MIN",
    "paxoskv.paxos.learner.PART_BYTES_MAX",
    "paxoskv.paxos.log.TAIL_BYTES_MAX",
    "paxoskv.paxos.log.OPEN_BYTES_MAX",
)
WAITING_WRITE_BYTES = "paxoskv.node.client_port.clients.LARGE_BYTES"
UPLOAD_BYTES = "paxoskv.internal.upload_budget.BYTES_MAX"
"""Runs with overload scale these two as well, or no write would ever wait for room at a node's port."""


def perhaps_with_bulk(plan: Plan, kinds: Sequence[str]) -> Plan:
    """Return the plan, with large values for a share of the seeds, or for all if no other fault was requested."""
    rng = Random(f"{plan.seed}/bulk")
    is_wanted = tuple(kinds) == (BANDWIDTH,)
    if BANDWIDTH not in kinds or (rng.random() >= SHARE and not is_wanted):
        return plan
    return with_bulk(plan, rng, is_alone=is_wanted or rng.random() < SHARE_ALONE)


def with_bulk(plan: Plan, rng: Random, is_alone: bool) -> Plan:
    """Return the plan with large values and clients that write many. is_alone: there are no other faults."""
    scale = rng.choice(_SCALES)
    limit = VALUE_BYTES_MAX // scale
    scaled = scaled_knobs(scale)
    load = {
        "workers": max(1, rng.choice((4, 16)) // plan.programs),
        "think_s": rng.choice((0.02, 0.2)),
        "timeout_s": 5.0,
        "operations_max": OPERATIONS_MAX // plan.programs,
    }
    begin = FaultEvent(0.0, BANDWIDTH, rng.getrandbits(32))
    plan = replace(
        plan,
        settings={**plan.settings, "value_bytes_max": limit, "batch_bytes_max": limit},
        forced={},
        limits={},
        kernel_bytes=rng.choice((4_000, 1 << 16)),
        habits={**plan.habits, **load},
    )
    if not is_alone:
        changes = [_change(plan, rng) for _ in range(rng.randrange(4))]
        return replace(plan, knobs={**scaled, **plan.knobs}, events=(begin, *sorted([*plan.events, *changes])))
    timeout_s = max(0.4, plan.settings["election_timeout_s"])
    times = {"election_timeout_s": timeout_s, "heartbeat_s": timeout_s / 8, "election_jitter_s": timeout_s / 2}
    knobs = {**scaled, TICK: plan.knobs[TICK]}
    return replace(plan, settings={**plan.settings, **times}, knobs=knobs, events=(begin,))


def scaled_knobs(scale: int) -> dict[str, int]:
    """Return the byte constants of the production code, divided by `scale`."""
    return {name: max(1, _real(name) // scale) for name in SCALED}


def _change(plan: Plan, rng: Random) -> FaultEvent:
    """Return an event that changes the bandwidth of the links."""
    return FaultEvent(round(rng.random() * plan.safety_s, 6), BANDWIDTH, rng.getrandbits(32))


def _real(name: str) -> int:
    module, _, constant = name.rpartition(".")
    value: int = getattr(import_module(module), constant)
    return value


class StableLeaderCheck:
    """Checks that the leader does not change in a run whose only faults are narrow links and large values."""

    def __init__(self, world: World, plan: Plan) -> None:
        self._world = world
        self._until_s = plan.safety_s if [event.kind for event in plan.events] == [BANDWIDTH] else 0.0
        self._ballot = NO_BALLOT

    def on_step(self, replica: Replica, out: Effects) -> None:
        """A core has made a step."""
        if out.role_changed and replica.role is Role.LEADER and replica.ballot != self._ballot:
            if SETTLED_S < self._world.now < self._until_s:
                self._world.fail(
                    "P46", f"the leadership {self._ballot} was lost only because of load: next is {replica.ballot}"
                )
            self._ballot = replica.ballot
