"""One run: build what a plan describes, inject faults for a while, heal a quorum, and require progress."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from paxoskv.kv.replies import Reply
from paxoskv.kv.state_machine import Machine
from paxoskv.node.config import NodeConfig
from paxoskv.paxos.ballot import NO_BALLOT, NodeId, Slot, Value
from paxoskv.paxos.effects import Effects, Note
from paxoskv.paxos.messages import Heartbeat, HeartbeatAck, Message
from paxoskv.paxos.replica import Replica
from paxoskv.storage.journal import Journal
from paxoskv.verification.simulator.checks.client_replies import Judge
from paxoskv.verification.simulator.checks.final_liveness import FinalPhase, excesses
from paxoskv.verification.simulator.checks.linearizable_reads import ReadCheck
from paxoskv.verification.simulator.checks.overdue_expiry import ExpiryCheck
from paxoskv.verification.simulator.checks.safety_invariants import Oracle
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.faults import CATALOGUE
from paxoskv.verification.simulator.machines.cluster import PEER_PORT, Cluster
from paxoskv.verification.simulator.machines.links import LinkFaults
from paxoskv.verification.simulator.machines.network import Network
from paxoskv.verification.simulator.machines.node import SimulatedNode, Watcher
from paxoskv.verification.simulator.plans import knobs
from paxoskv.verification.simulator.plans.large_values import StableLeaderCheck
from paxoskv.verification.simulator.plans.plan import Plan
from paxoskv.verification.simulator.plans.quota import QuotaCheck
from paxoskv.verification.simulator.plans.random_plans import ALL, draw
from paxoskv.verification.simulator.plans.read_leases import LeaderLeaseCheck
from paxoskv.verification.simulator.reference.model import Model
from paxoskv.verification.simulator.tracing import trace
from paxoskv.verification.simulator.tracing.event_recorder import Cuts, EventRecorder
from paxoskv.verification.simulator.tracing.rare_event_detection import RareEventDetector
from paxoskv.verification.simulator.tracing.rare_events import Marks
from paxoskv.verification.simulator.tracing.trace import in_words
from paxoskv.verification.simulator.workloads.client import Program, WorkloadMix
from paxoskv.verification.simulator.workloads.restricted_users import PROGRAM, Users
from paxoskv.verification.simulator.workloads.rolling_deploys import Orchestrator
from paxoskv.verification.simulator.workloads.sessionless_clients import Sessionless
from paxoskv.verification.simulator.world import Violation, World

PROGRAM_HOST = 100
BOUNDS_S = 0.1
LEASE_TTL_S_MIN = 0.05
"""Runs are short, and leases have to expire within them."""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one run.

    violation: what went wrong, "" if nothing; rule: the broken rule. messages: received by cores and by clients.
    operations: of clients that ended in success. faults: how often each kind was injected.
    """

    seed: int
    violation: str
    rule: str
    messages: int
    events: int
    operations: int
    simulated_s: float
    wall_s: float
    trace_hash: str
    faults: Counter[str] = field(default_factory=Counter)
    marks: Counter[str] = field(default_factory=Counter)

    @property
    def passed(self) -> bool:
        """Whether nothing went wrong."""
        return not self.violation


def run_seed(
    seed: int,
    nodes: int | None = None,
    kinds: Sequence[str] = ALL,
    story: Callable[[float, str], None] | None = None,
) -> Result:
    """Run one seed from its beginning to its end. Never raises for what it finds: that is in the result."""
    return run_plan(draw(seed, nodes, kinds), story)


def run_plan(
    plan: Plan, story: Callable[[float, str], None] | None = None, chronicle: EventRecorder | None = None
) -> Result:
    """Run a plan. `story` receives the trace line by line, with the simulated time.

    chronicle: records all events until a quorum is healed.
    """
    began_s = time.perf_counter()
    world = World(plan.seed)
    if story is not None:
        world.listen(story)
    with ExitStack() as stack:
        stack.enter_context(knobs.turned(plan.knobs, plan.limits, world))
        run = Run(plan, world, chronicle)
        stack.enter_context(trace.kept(world, run.marks))
        stack.callback(run.tear_down)
        violation = run.live()
    return run.result(violation, time.perf_counter() - began_s)


def _is_news(replica: Replica, message: Message) -> bool:
    """Whether a message belongs in the trace. Most heartbeats carry nothing new."""
    if isinstance(message, Heartbeat):
        return message.commit_slot > replica.log.commit_slot or not message.connected
    return not isinstance(message, HeartbeatAck) or message.promised > message.ballot > NO_BALLOT


class Run(Watcher):
    """The parts of one run. It passes what the cores do to the oracle and to the other observers."""

    def __init__(self, plan: Plan, world: World, chronicle: EventRecorder | None = None) -> None:
        self._chronicle = chronicle
        self.marks = Marks()
        self._plan = plan
        self._world = world
        self._faults: Counter[str] = Counter()
        configs = [node_config(plan, node) for node in range(1, plan.nodes + 1)]
        self._network = network = Network(world, LinkFaults(**plan.mood), plan.kernel_bytes, self.marks)
        self._model = Model(configs[0].kv_limits)
        self._oracle = Oracle(world, configs[0].quorums, self._model)
        self._sightings = RareEventDetector(self.marks, configs[0], self._oracle)
        self._leases = leases = LeaderLeaseCheck(world, self.marks)
        self._reads = ReadCheck(world)
        self._reign = StableLeaderCheck(world, plan)
        self._notes: dict[NodeId, Note] = {}
        self._cluster = cluster = Cluster(world, network, configs, self, self.marks, plan.turn_s)
        self._expiry = ExpiryCheck(world, cluster, self._model, self.marks)
        leases.cluster = cluster
        leases.let_drift(world.rng("clocks"))
        self._oracle.disks = cluster.disks
        cluster.on_node = self._equip
        for node in cluster.nodes.values():
            self._equip(node)
            if plan.upgraded:
                node.disk.inherit()
        self._judge = Judge(world, self._model, self.marks)
        if "quota_bytes" in plan.limits:
            self._judge.quota = QuotaCheck(world, self._model, self.marks, cluster.slowest_slot)
        habits = WorkloadMix(**plan.habits)
        hosts = range(PROGRAM_HOST, PROGRAM_HOST + plan.programs)
        self._programs = [Program(world, network, host, cluster.nodes, habits, self._judge) for host in hosts]
        self._users = Users(world, network, cluster.nodes, hosts, self._judge) if plan.users else None
        self._scene = FaultTargets(world, network, cluster, self._programs, self._judge, plan.sync_s)

    def _equip(self, node: SimulatedNode) -> None:
        node.disk.sync_s = self._plan.sync_s
        node.on_recovered = self._on_recovered
        if self._chronicle is not None:
            node.on_life = self._chronicle.on_life

    def live(self) -> Violation | None:
        """Run the plan; return the violation, if there is one."""
        world = self._world
        if self._chronicle is not None:
            self._chronicle.open(self._cluster.ids, lambda: world.now, self._cuts)
        self._cluster.start()
        for program in self._programs:
            program.start()
        if self._users is not None:
            self._users.start()
        if self._plan.sessionless:
            Sessionless(self._scene, PROGRAM if self._plan.users else None).next()
        for number, event in enumerate(self._plan.events):
            world.at(event.at_s, self._injection(number))
        world.after(BOUNDS_S, self._check_bounds)
        try:
            if self._plan.replacements:
                Orchestrator(self._scene, world.rng("orchestrator")).run(self._plan.replacements)
            world.run_until(max(world.now, self._plan.safety_s))
            while self._scene.demanding:
                world.run_until(world.now + BOUNDS_S)
            self._scene.end_faults()
            if self._users is not None:
                self._users.end()
            if self._chronicle is not None:
                self._chronicle.close()
            FinalPhase(self._scene, Random(self._plan.ending)).run()
            for program in self._programs:  # without a quorum, operations are still open, and may have been applied
                program.kill()
            self._judge.finish()
        except Violation as violation:
            return violation
        return world.violation

    def _cuts(self) -> Cuts:
        links = self._network.links(self._cluster.ids)
        return frozenset((link.frm, link.to) for link in links if link.cut)

    def _check_bounds(self) -> None:
        """Check the bounds of every node at intervals (I10)."""
        for node in self._cluster.nodes.values():
            for excess in excesses(node):
                self._world.fail("I10", f"node {node.node}: {excess}")
        self._world.after(BOUNDS_S, self._check_bounds)

    def tear_down(self) -> None:
        """End every process, so that nothing of this run is left to be collected in the middle of the next one."""
        if self._users is not None:
            self._users.end()
        for program in self._programs:
            program.kill()
        for process in self._scene.demanding:
            process.die()
        self._scene.rejoins.close()
        self._cluster.close()

    def result(self, violation: Violation | None, wall_s: float) -> Result:
        """Return the figures of the run."""
        self._count_model()
        return Result(
            seed=self._plan.seed,
            violation=str(violation or ""),
            rule=violation.rule if violation else "",
            messages=self._oracle.messages + 2 * self._judge.done,
            events=self._world.events,
            operations=self._judge.done,
            simulated_s=self._world.now,
            wall_s=wall_s,
            trace_hash=self._world.trace_hash(),
            faults=self._faults,
            marks=self.marks.hits,
        )

    def _injection(self, number: int) -> Callable[[], None]:
        event = self._plan.events[number]

        def inject() -> None:
            self._faults[event.kind] += 1
            fault = CATALOGUE[event.kind]
            self._world.tell(f"FAULT {event.kind}: {fault.text}")
            if self._chronicle is not None:
                self._chronicle.on_fault(event.kind, fault.text, tuple(fault.ids.split()))
            fault.inject(self._scene, Random(event.seed))

        return inject

    def on_message(self, replica: Replica, sender: NodeId, message: Message) -> None:
        if self._world.telling and sender != replica.node and _is_news(replica, message):
            self._world.tell(f"{sender} -> {replica.node}  {in_words(message)}")
        if self._chronicle is not None:
            self._chronicle.on_message(replica, sender, message)
        self._sightings.on_message(replica, sender, message)
        self._oracle.on_message(replica, sender, message)
        self._expiry.on_message(replica)
        self._reads.on_message(sender, message)

    def on_read(self, replica: Replica, token: int) -> None:
        self._reads.on_read(replica, token)

    def on_step(self, replica: Replica, out: Effects, now: float) -> None:
        for note in out.notes:
            if self._world.telling and note != self._notes.get(replica.node):  # some are repeated at every tick
                self._notes[replica.node] = note
                self._world.tell(f"  node {replica.node}: {'; '.join(filter(None, note))}")
        if self._chronicle is not None:
            self._chronicle.on_step(replica, out)
        self._oracle.on_step(replica, out)
        self._sightings.on_step(replica, out, now)
        self._leases.on_step(replica)
        self._reads.on_step(replica, out)
        self._reign.on_step(replica, out)

    def on_tick(self, replica: Replica, now: float) -> None:
        self._expiry.on_tick(replica, now)

    def on_applied(self, node: NodeId, slot: Slot, value: Value, replies: list[Reply], machine: Machine) -> None:
        self._oracle.on_applied(node, slot, value, replies, machine)
        self._sightings.on_applied(replies)
        if self._judge.quota is not None:
            self._judge.quota.on_applied(slot, None if self._cluster.disks[node].has_wrong_state else machine)

    def on_state(self, node: NodeId, machine: Machine) -> None:
        self._oracle.on_state(node, machine)

    def on_trimmed(self, node: NodeId, machine: Machine) -> None:
        self._oracle.note_history(node, machine)

    def on_lease_asked(self, replica: Replica, holds: bool) -> None:
        self._leases.on_lease_asked(replica, holds)

    def _on_recovered(self, node: SimulatedNode, journal: Journal) -> None:
        """A node has read its journal."""
        recovered = journal.recovered
        self._sightings.on_start(node.node)
        self._oracle.on_recovered(node.node, node.life, recovered)
        if recovered.known_slot < self._oracle.applied.get(node.node, 0):
            self.marks.hit("restart forgets a commit")
        if journal._is_skimmed:
            self.marks.hit("restart with a skimmed journal")
        if recovered.open_votes:
            self.marks.hit("restart with open votes")
        if recovered.faulty:
            self.marks.hit("restart with a faulty slot")

    def _count_model(self) -> None:
        """Marks that the model has counted."""
        model, judge = self._model, self._judge
        counts = {
            "retry answered from the kept reply": model.repeats,
            "late copy refused": model.late,
            "retry of a transaction answered from the kept reply": model.txn_repeats,
            "transaction refused": model.refused,
            "lease keeps its remainder under a new leader": model.resumed,
            "members changed": len(model.electorate.terms),
            "key expired by itself": model.lapsed,
            "revision raised": len(model.jumps) - 1,
            "write beside overdue keys": model.beside_overdue,
            "lease expired": len(model.leases.expiries),
            "session expired": model.expired,
            "session closed by the leader": model.closed,
            "outcome unknown": judge.unknown,
            "write refused": judge.failed,
        }
        self.marks.hits.update({mark: count for mark, count in counts.items() if count})


def node_config(plan: Plan, node: int) -> NodeConfig:
    """Return the configuration of a node. Raises: ConfigError if the settings do not go together."""
    members = {number: f"127.0.0.1:{PEER_PORT + number}" for number in range(1, plan.nodes + 1)}
    settings = {"lease_ttl_s_min": LEASE_TTL_S_MIN, **plan.settings}
    config = NodeConfig(node=node, directory=Path("/simulated"), cluster=members, **settings)
    for name, value in plan.forced.items():
        object.__setattr__(config, name, value)  # bypasses validation: bounds must hold at any size
    return config
