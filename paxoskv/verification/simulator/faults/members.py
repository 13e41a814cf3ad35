"""Faults that change the members while the cluster works. See `plans.changing_members` for the plans."""

from __future__ import annotations

from collections.abc import Collection
from random import Random

from paxoskv.kv.commands import change_members
from paxoskv.kv.members import LEARNER, VOTER, Member
from paxoskv.kv.validation import admit_own
from paxoskv.net import protocol
from paxoskv.node.request_types import Callback, Waiter
from paxoskv.node.server import Node
from paxoskv.paxos.ballot import NodeId
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.faults.catalogue import fault
from paxoskv.verification.simulator.machines.node import SimulatedNode
from paxoskv.verification.simulator.plans.changing_members import MEMBERS, REJOIN, REPLACEMENT


@fault(MEMBERS, "S33 P17", "the voters change, possibly with a different quorum size")
def members(scene: FaultTargets, rng: Random) -> None:
    """The leader proposes the change, and the log shows its outcome. Former voters stay, and may vote again later."""
    leader = scene.leader()
    if leader is not None:
        voters = rng.sample(scene.ids, rng.randint(1, len(scene.ids)))
        propose(scene, leader, voters, rng.choice((0, 0, rng.randint(1, len(voters)))))


@fault(REPLACEMENT, "S36 P17", "a new node replaces a permanently lost member")
def replacement(scene: FaultTargets, rng: Random) -> None:
    """A broken node is replaced if there is one. Otherwise a healthy one is, which may break down first."""
    nodes = list(scene.cluster.nodes.values())
    broken = [node for node in nodes if node.retired]
    old = rng.choice(broken or nodes)
    if not broken and rng.random() < 0.3 and scene.may_ruin(old, rng):
        old.kill(reset=False)
        old.retired = old.disk.ruined = "its machine has broken down"
    scene.replace(old, rng)


@fault(REJOIN, "S38 P3 P17", "a voter or a learner loses its disk, or gets it late, and rejoins by itself")
def rejoin(scene: FaultTargets, rng: Random) -> None:
    """Often the next disk is lost at the very moment when the node reports that it is ready."""
    if rng.random() < 0.2:
        scene.rejoins.add_learner(rng)
    late_s = rng.choice((None, None, None, 0.1, 0.4, 1.5))
    machine = scene.rejoins.lose_disk(scene.victim(rng), rng, late_s)
    if machine is not None and rng.random() < 0.4:
        machine.on_ready = lambda: scene.later(0.0, lambda: rejoin(scene, rng))


def propose(scene: FaultTargets, leader: SimulatedNode, voters: Collection[NodeId], phase2: int) -> bool:
    """Have a leader propose new voters; return whether it was asked. All other nodes become learners."""
    server = leader.server
    if server is None or leader.process is None:
        return False
    addresses = server._config.cluster
    named = [Member(node, VOTER if node in voters else LEARNER, addresses[node], "") for node in scene.ids]
    leader.process.report(lambda: _submit(scene, server, phase2, named))
    return True


def _submit(scene: FaultTargets, server: Node, phase2: int, named: list[Member]) -> None:
    """Propose the change, unless the situation has changed while the process was paused."""
    engine, asked = server.service.proposals._engine, scene.judge.model.electorate.asked
    if engine.leads and scene.anything_goes and {member.node for member in named} <= {*scene.ids}:
        follows = engine.machine.members[-1].slot if engine.machine.members else 0
        command = change_members(follows, phase2, named)
        asked[follows] += 1

        def on_answer(number: int, status: int, *_: object) -> None:
            asked[follows] -= status != protocol.OUTCOME_UNKNOWN  # otherwise it was applied, or never will be

        server.service.proposals.submit(admit_own(command), Waiter(Callback(on_answer)))
