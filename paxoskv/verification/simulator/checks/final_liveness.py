"""The end of a run: a quorum is healed, the rest stays broken, and the cluster has to make progress (I11).

If faults have destroyed so many disks that no quorum is left, only safety is checked: no client may get a wrong answer.
Otherwise the programs have to complete operations, and nothing may be left waiting once they are quiet. Finally
everything is healed, and all nodes with intact disks have to catch up (I5, I9).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from random import Random

from paxoskv.node.replication import engine
from paxoskv.node.replication.engine import BACKLOG_BYTES_MAX
from paxoskv.storage.checkpoints import NEWEST, WRONG
from paxoskv.verification.simulator.checks.overdue_expiry import deadlines
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.machines.disk import ROOM_BYTES
from paxoskv.verification.simulator.machines.node import SimulatedNode
from paxoskv.verification.simulator.workloads.sessionless_clients import put_expiring

PROGRESS_S = 30.0
"""Every program must complete some operations within this time after the healing and after copying a state."""

STRANDED_S = 10.0
"""A program that has not heard of any healed node by then gets the current addresses. If any program is late by
then, the nodes also get their real limit on the backlog."""

QUIET_S = 20.0
"""Healed nodes must have no open requests this long after the last operation."""

LEVEL_S = 30.0
"""All nodes must have applied the same slots this long after everything was healed."""

TOLD_S = 20.0
"""Every watch must have received all its events within this time after that."""

EXPIRY_S = 20.0
"""Every lease and every key with a TTL must have ended within this time after that. None has more than 2 s."""

PUT_S = 1.0
"""The longest wait for the outcome of the last put."""

REJOIN_S = 60.0
"""Every machine that has lost its disk must have taken its place this long after everything was healed."""

LOOK_S = 0.1
SAFE_HALT_S = 3.0
OPERATIONS_MIN = 3


class FinalPhase:
    """What happens after the faults."""

    def __init__(self, scene: FaultTargets, rng: Random) -> None:
        self._scene = scene
        self._world = scene.world
        self._rng = rng

    def run(self) -> None:
        """Heal, wait, and judge. Raises: Violation."""
        self._demand_rejoins()
        core = self._choose_core()
        self._heal(core)
        if not core:
            self._world.tell("no quorum of intact disks is left, so progress is not required")
            self._world.run_until(self._world.now + SAFE_HALT_S)
            return
        self._world.tell(f"nodes {[node.node for node in core]} are healed, the others stay broken")
        self._demand_progress(core)
        self._demand_followers(core)
        self._demand_quiet(core)
        self._demand_level()
        self._demand_told()
        self._demand_expiry()

    def _demand_rejoins(self) -> None:
        """With everything healed, a machine that has lost its disk becomes a member again without an operator (P17)."""
        scene, unready = self._scene, self._scene.rejoins.unready
        if not unready:
            return
        for link in scene.network.links(scene.ids):
            link.set_bandwidth(0)
        _restore_backlog()
        self._heal(list(scene.cluster.nodes.values()))
        if not self._wait(REJOIN_S, lambda: not unready):
            roles = _roles(list(scene.cluster.nodes.values()))
            self._world.fail("P17", f"{REJOIN_S} s after everything was healed, no rejoin of {unready}; {roles}")

    def _demand_progress(self, core: list[SimulatedNode]) -> None:
        """Every program makes progress with only the healed nodes (I11)."""
        goals = {program: program.completed + OPERATIONS_MIN for program in self._scene.programs}
        for program in goals:
            program.go_on()

        stranded_s = self._world.now + STRANDED_S

        def has_progressed() -> bool:
            self._calm_leader(core)
            if self._world.now >= stranded_s:
                _restore_backlog()
                for program in (one for one, goal in goals.items() if one.completed < goal):
                    program.restart_if_stranded(node.node for node in core)
            return all(one.completed >= goal for one, goal in goals.items())

        if not self._wait(limit_s := PROGRESS_S + self._copy_s(core), has_progressed):
            late = {one.host: f"{one.completed - goals[one] + OPERATIONS_MIN} done" for one in goals}
            self._world.fail("I11", f"no progress within {limit_s:.1f} s after healing {_roles(core)}: {late}")

    def _copy_s(self, core: list[SimulatedNode]) -> float:
        """Return how long a checkpoint fills the narrowest link. The quorum may need a node that has to copy one."""
        size_bytes = max(len(node.disk.files.get(NEWEST, b"")) for node in core)
        rates = (link.mood.bytes_per_s for link in self._scene.network.links([node.node for node in core]))
        return max((size_bytes / rate for rate in rates if rate), default=0.0)

    def _calm_leader(self, core: list[SimulatedNode]) -> None:
        """End the losses and delays on the links of a leader that was not healed. Its cuts remain.

        The healed nodes keep a leader that they hear, however poor its links are. That is slow, but not a violation.
        """
        scene = self._scene
        if (leader := scene.leader()) is not None and leader not in core:
            hosts = [node.node for node in (leader, *core)] + [program.host for program in scene.programs]
            for link in scene.network.links(hosts):
                link.calm()

    def _demand_followers(self, core: list[SimulatedNode]) -> None:
        """A node that exchanges heartbeats with the leader follows it. Otherwise it could serve no client (I11)."""
        lost: list[int] = []

        def are_all_led() -> bool:
            leaders = {node.replica.leader for node in core if node.replica is not None} - {None}
            lost[:] = [node.node for node in core if not node.retired and not _is_led(node, leaders)]
            return not lost

        if not self._wait(PROGRESS_S, are_all_led):
            self._world.fail(
                "I11", f"{PROGRESS_S} s after clients made progress, nodes {lost} hear a leader but follow none"
            )

    def _demand_quiet(self, core: list[SimulatedNode]) -> None:
        """When programs ask for nothing more, nothing is left waiting on a healed node (I10)."""
        for program in self._scene.programs:
            program.quiet = True
            for onlooker in program.onlookers:
                onlooker.is_slow = False
        left: list[str] = []

        def is_quiet() -> bool:
            if any(program.is_busy for program in self._scene.programs):
                return False
            left[:] = [what for node in core if not node.retired for what in leftovers(node)]
            return not left

        if not self._wait(QUIET_S, is_quiet):
            self._world.fail("I10", f"{QUIET_S} s after the last operation there is still {left or 'an open one'}")

    def _demand_level(self) -> None:
        """With everything healed, every node that may take part catches up with the others.

        Bandwidth limits are lifted, because a node behind a narrow link may be too far behind to catch up in time.
        """
        scene = self._scene
        for link in scene.network.links(scene.ids):
            link.set_bandwidth(0)
        scene.cluster.exchange_all_back()
        everybody = [node for node in scene.cluster.nodes.values() if not node.retired]
        self._heal(everybody)
        trusted = [node for node in everybody if not node.disk.ruined]

        def is_level() -> bool:
            trusted[:] = [node for node in trusted if not node.retired]  # a node retires when it learns of its removal
            machines = [node.machine for node in trusted]
            slots = {machine.applied_slot for machine in machines if machine is not None}
            is_even = None not in machines and slots == {max(scene.judge.applied_slot, *slots)}
            # A leader applies each slot first, so the oracle has no digest yet by which to see that it is right again.
            right = {node.machine.digest() for node in trusted if node.machine and not node.disk.has_wrong_state}
            are_right = all(machine is not None and machine.digest() in right for machine in machines)
            return is_even and (are_right or not _can_tell(trusted))

        if not self._wait(LEVEL_S, is_level):
            slots = {node.node: node.machine.applied_slot if node.machine else "down" for node in trusted}
            wrong = [node.node for node in trusted if node.disk.has_wrong_state]
            told = f"{LEVEL_S} s after everything was healed nodes have applied {slots}, the state of {wrong} is wrong"
            self._world.fail("I11", f"{told}, {scene.judge.applied_slot} are chosen; {_roles(trusted)}")

    def _demand_told(self) -> None:
        """Every watch has received all its events (P29)."""
        sights = [one.sight for program in self._scene.programs for one in program.onlookers]
        if not self._wait(TOLD_S, lambda: all(sight.is_complete for sight in sights)):
            late = [f"{sight.wish} has events up to {sight.told}" for sight in sights if not sight.is_complete]
            newest = self._scene.judge.model.revision
            self._world.fail("P29", f"{TOLD_S} s after everything was healed, at revision {newest}: {late}")

    def _demand_expiry(self) -> None:
        """Keys with a TTL and leases that are not kept alive end, even in an idle cluster (I13).

        A last key is put for this. If it is refused, as by a full store, the others are still checked.
        """
        model = self._scene.judge.model
        outcomes = put_expiring(self._scene, ttl_ms=50)
        self._wait(PUT_S, lambda: bool(outcomes))
        if not self._wait(EXPIRY_S, lambda: not deadlines(model)):
            left = ", ".join(map(str, deadlines(model)))
            self._world.fail("I13", f"{EXPIRY_S} s after the last operation these have not expired: {left}")

    def _wait(self, seconds: float, done: Callable[[], bool]) -> bool:
        """Let time pass until `done` holds, checking it at intervals. Raises: Violation."""
        end = self._world.now + seconds
        while not done():
            if self._world.now >= end:
                return False
            self._world.run_until(min(end, self._world.now + LOOK_S))
        return True

    def _choose_core(self) -> list[SimulatedNode]:
        """Choose the nodes to heal; none if too few have an intact disk.

        If members change, a quorum of the latest ones is enough once they know all earlier slots. Until then, all nodes
        are needed.
        """
        nodes, electorate = list(self._scene.cluster.nodes.values()), self._scene.judge.model.electorate
        lost = [node for node in nodes if node.disk.ruined or node.disk.foreign]
        sound = [node for node in nodes if not node.retired and node not in lost]
        quorums = electorate.of(electorate.newest_slot, nodes[0].config.quorums)
        voters = [node for node in sound if node.node in quorums.members]
        need = quorums.larger
        if len(voters) < need:
            return []
        knowing = [node.node for node in voters if self._scene.durable_commit(node) >= electorate.newest_slot - 1]
        if electorate.may_change or (electorate.terms and not quorums.is_phase2(knowing)):
            return sound if len(lost) <= len(quorums.members) - need else []
        return self._rng.sample(voters, need)

    def _heal(self, core: list[SimulatedNode]) -> None:
        """Repair the nodes in `core`, the programs and the links between them, and nothing else."""
        scene, network = self._scene, self._scene.network
        hosts = [node.node for node in core] + [program.host for program in scene.programs]
        for link in network.links(hosts):
            link.calm()
            network.restore(link)
        for node in core:
            self._heal_node(node)
        for program in scene.programs:
            if program.process is not None:
                program.process.wake_up()
            program.start_again()
        for node in scene.cluster.nodes.values():
            node.disk.on_write = None
            if node.process is not None:
                node.process.release_timers()
            if node not in core:
                self._break(node)

    def _heal_node(self, node: SimulatedNode) -> None:
        disk = node.disk
        disk.full, disk.room, disk.failing, disk.sync_s = False, ROOM_BYTES, "", self._scene.sync_s
        disk.stop_lying()
        disk.resume()
        disk.hurry()
        node.clock_rate = 1.0
        if node.process is None:
            self._scene.cluster.start_again(node)
        else:
            node.process.set_clock(rate=1.0)
            node.process.wake_up()

    def _break(self, node: SimulatedNode) -> None:
        """Leave a node as it is, or give it a permanent fault."""
        network = self._scene.network
        to = [network.link(other, node.node) for other in self._scene.ids if other != node.node]
        frm = [network.link(node.node, other) for other in self._scene.ids if other != node.node]
        match self._rng.randrange(5):
            case 0:
                node.kill(reset=self._rng.random() < 0.5)
            case 1:
                self._scene.cut(to, "drop")
            case 2:
                self._scene.cut(frm, "drop")
            case 3:
                self._scene.cut(to + frm, "hold")
            case _:
                pass


def _can_tell(nodes: list[SimulatedNode]) -> bool:
    """Whether a majority of the current members, who may be fewer than all nodes, has the correct state (P49).

    A node that has recorded its state as wrong sends no digests, even if a restart has corrected the state.
    """
    voters = {voter for node in nodes if node.replica is not None for voter in node.replica.members}
    right = [node for node in nodes if node.node in voters and not node.disk.has_wrong_state]
    right = [node for node in right if WRONG not in node.disk.files]
    return len(right) > len(voters) // 2


def _restore_backlog() -> None:
    """Give the nodes their real limit on the bytes that wait for the disk.

    A seed may set it to 300 bytes. A follower then drops most of a burst of proposals, and takes only a few more each
    time that the leader repeats them. It still advances, but it may be slower than the writers.
    """
    engine.BACKLOG_BYTES_MAX = BACKLOG_BYTES_MAX


def _roles(nodes: list[SimulatedNode]) -> dict[int, str]:
    return {node.node: node.replica.role.value if node.replica else node.retired or "down" for node in nodes}


def _is_led(node: SimulatedNode, leaders: Collection[int | None]) -> bool:
    """Whether a node follows a leader, or cannot reach any leader that other nodes follow."""
    replica, process = node.replica, node.process
    if replica is None or process is None:
        return False
    now = process.clock.read()
    return replica.leader is not None or not any(leader and replica.hears(leader, now) for leader in leaders)


# Checks what a node holds: bounded amounts while it works (I10), and nothing once all clients are quiet


def excesses(node: SimulatedNode) -> Iterator[str]:
    """Yield a description of each bound that a serving node exceeds."""
    server, config = node.server, node.config
    if server is None or node.replica is None:
        return
    if (problem := server.checkpointer.problem) is not None:
        yield f"the journal grows without limit: {problem}"
    leader = node.replica._leader
    if leader is not None and len(leader._in_flight) > config.window:
        yield f"{len(leader._in_flight)} slots in flight, the window is {config.window}"
    service = server.service
    # Renewals may exceed both limits.
    bytes_max = config.bytes_in_flight_max * 9 // 8
    requests_max = 2 * config.requests_in_flight_max
    for name, holder in (("proposals", service.proposals), ("forwards", service.forwards)):
        if holder.bytes_in_flight > bytes_max:
            yield f"{holder.bytes_in_flight} bytes of {name} in flight, {bytes_max} are allowed"
    for stream in server._clients._streams:
        if stream._in_flight > requests_max + _ANSWERED_LATER:
            yield f"{stream._in_flight} requests of one connection, {requests_max} are allowed"


_ANSWERED_LATER = 1
"""A request beyond the limit is counted until it is refused."""


def leftovers(node: SimulatedNode) -> Iterator[str]:
    """Yield what still waits on a node, although no client waits for anything."""
    server = node.server
    if server is None:
        yield f"node {node.node} does not serve"
        return
    service = server.service
    if not service.proposals.is_idle or service.proposals.bytes_in_flight:
        yield f"node {node.node}: {service.proposals.bytes_in_flight} bytes of proposals in flight"
    if service.forwards._open or service.forwards.bytes_in_flight:
        yield f"node {node.node}: {len(service.forwards._open)} forwards in flight"
    if server.api.has_open_writes:
        yield f"node {node.node}: writes of callers without a session have no outcome"
    if service.gate._held:
        yield f"node {node.node}: {len(service.gate._held)} groups of reads held"
    if service.waits._open:
        yield f"node {node.node}: {len(service.waits._open)} reads wait for a revision"
    waiting = sum(stream._in_flight for stream in server._clients._streams)
    if waiting:
        yield f"node {node.node}: {waiting} requests of clients unanswered"
