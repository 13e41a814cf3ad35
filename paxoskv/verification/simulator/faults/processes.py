"""Faults of processes and their clocks."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random

from paxoskv.node.replication.engine import LONG_SLOT_S
from paxoskv.storage.checkpoints import DRAFT, FETCHED
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.faults.catalogue import fault
from paxoskv.verification.simulator.machines.node import SimulatedNode
from paxoskv.verification.simulator.machines.process import Process
from paxoskv.verification.simulator.plans.slow_commands import LONG_SLOTS
from paxoskv.verification.simulator.workloads.sessionless_clients import put_expiring

WORK_STEP_S = 0.02
"""A long slot calls its pulse this often."""


def _restart_later(scene: FaultTargets, node: SimulatedNode, delay_s: float) -> None:
    scene.later(delay_s, lambda: scene.cluster.start_again(node))


def _kill_and_restart(scene: FaultTargets, rng: Random, node: SimulatedNode, reset: bool = True) -> None:
    node.kill(reset)
    _restart_later(scene, node, rng.choice((0.01, 0.2, 1.0, 4.0)))


@fault("kill", "S8", "SIGKILL; started again after a while", per_minute=30)
def kill(scene: FaultTargets, rng: Random) -> None:
    """What was not durable is lost."""
    _kill_and_restart(scene, rng, scene.victim(rng))


@fault("power loss", "S8", "a machine loses power, so connections are neither closed nor refused")
def power_loss(scene: FaultTargets, rng: Random) -> None:
    """Peers notice it only by the silence (R22)."""
    _kill_and_restart(scene, rng, scene.victim(rng), reset=False)


@fault("kill loop", "S9", "one node is killed again and again, every 200 ms or so", per_minute=6)
def kill_loop(scene: FaultTargets, rng: Random) -> None:
    """It never gets far."""
    node = scene.victim(rng)
    for turn in range(rng.randrange(3, 12)):
        at_s = turn * rng.uniform(0.05, 0.3)
        scene.later(at_s, node.kill)
        _restart_later(scene, node, at_s + 0.01)


@fault("kill all", "S9", "all nodes are killed at once", per_minute=6)
def kill_all(scene: FaultTargets, rng: Random) -> None:
    """All acknowledged writes must be on the disks."""
    reset = rng.random() < 0.5
    for node in scene.cluster.nodes.values():
        _kill_and_restart(scene, rng, node, reset)


@fault("kill in a write", "S10", "a node is killed in the middle of its next transaction", per_minute=40)
def kill_in_a_write(scene: FaultTargets, rng: Random) -> None:
    """The transaction may or may not be durable. It was not acknowledged in either case.

    Some kills wait for a checkpoint that is being written or received, which few would meet by chance.
    """
    node = scene.victim(rng)
    countdown = rng.randrange(1, 4)
    waits_for_checkpoint = rng.random() < 0.3

    def strike() -> None:
        nonlocal countdown
        if waits_for_checkpoint and not {DRAFT, FETCHED} & {*node.disk.loose, *node.disk.files}:
            return
        countdown -= 1
        if not countdown and scene.anything_goes:
            node.disk.on_write = None
            _kill_and_restart(scene, rng, node)

    node.disk.on_write = strike


@fault("terminate", "P37", "SIGTERM: the node finishes what it has begun and hands leadership over")
def terminate(scene: FaultTargets, rng: Random) -> None:
    """Started again when it has ended."""
    scene.victim(rng).terminate()


@fault("pause", "S19", "SIGSTOP for 1 ms to 60 s", per_minute=30)
def pause(scene: FaultTargets, rng: Random) -> None:
    """The node wakes up with an outdated view of the cluster."""
    process = scene.process(rng)
    if process is not None:
        process.pause(rng.choice((0.001, 0.05, 0.3, 1.0, 4.0, 60.0)))


@fault("stall", "S21", "one turn of the event loop takes up to 2 s", per_minute=30)
def stall(scene: FaultTargets, rng: Random) -> None:
    """The turn's messages leave at its end, but are based on the state at its beginning."""
    process = scene.process(rng)
    if process is not None:
        process.stall_s = rng.choice((0.02, 0.3, 0.9, 2.0))


@fault(LONG_SLOTS, "S21", "each slot with commands takes up to 1.2 s to apply, once or for seconds")
def long_slots(scene: FaultTargets, rng: Random) -> None:
    """Mostly on all nodes, since they apply the same commands. A key has to expire meanwhile (I13)."""
    put_expiring(scene, ttl_ms=2000)
    slot_s, until_s = rng.choice((0.1, 0.3, 0.3, 0.6, 1.2)), scene.world.now + rng.choice((0.2, 1.0, 3.0, 8.0))

    def work(node: SimulatedNode, process: Process, pulse: Callable[[], None]) -> None:
        if not scene.anything_goes or max(scene.world.now, process.clock.worked_until) > until_s:
            return
        if slot_s > LONG_SLOT_S and node is scene.leader():
            scene.judge.marks.hit("long slot of a leader")
        for _ in range(round(slot_s / WORK_STEP_S)):
            process.work(WORK_STEP_S)
            pulse()

    for node in scene.cluster.nodes.values() if rng.random() < 0.7 else [scene.victim(rng)]:
        if node.machine is not None and node.process is not None:
            node.machine.work = partial(work, node, node.process)


@fault("late timers", "S21", "timers do not run for a while, messages do")
def late_timers(scene: FaultTargets, rng: Random) -> None:
    """The node does not notice that time has passed."""
    process = scene.process(rng)
    if process is not None:
        process.loop.hold_timers(True)
        scene.later(rng.choice((0.2, 1.0, 2.0)), lambda: process.release_timers())


@fault("zombie leader", "S19", "a leader is cut off from its peers, and does not notice that time passes")
def zombie_leader(scene: FaultTargets, rng: Random) -> None:
    """A client that mostly reads still reaches it. Only a heartbeat round can show that its state is stale (P23)."""
    _make_zombie(scene, rng, scene.leader() or scene.victim(rng))


@fault("zombie clock", "S20", "a leader is cut off from its peers, and its clock stands still", per_minute=10)
def zombie_clock(scene: FaultTargets, rng: Random) -> None:
    """No time passes for this leader, as in a virtual machine whose host stops its clock."""
    node = scene.leader() or scene.victim(rng)
    _set_rate(node, 0.0)
    _make_zombie(scene, rng, node)
    scene.later(rng.choice((1.0, 3.0)), lambda: _set_rate(node, 1.0))


def _make_zombie(scene: FaultTargets, rng: Random, node: SimulatedNode) -> None:
    process, network = node.process, scene.network
    if process is None:
        return
    links = [link for link in network.links(scene.ids) if node.node in (link.frm, link.to)]
    scene.cut(links, rng.choice(("hold", "drop")))
    reader = max(scene.programs, key=lambda program: program.reads)
    strayed = [program.host for program in scene.programs if program is not reader]
    client_links = [link for host in strayed for link in (network.link(host, node.node), network.link(node.node, host))]
    scene.cut(client_links, "reset")
    process.loop.hold_timers(True)
    seconds = rng.choice((1.0, 2.0, 4.0))
    scene.later(seconds, lambda: scene.restore(links + client_links))
    scene.later(seconds * rng.uniform(0.8, 1.2), process.release_timers)


@fault("pause a client", "S19", "a client is paused, or is killed and started again", per_minute=10)
def pause_client(scene: FaultTargets, rng: Random) -> None:
    """What it had open has an unknown outcome."""
    program = rng.choice(scene.programs)
    if rng.random() < 0.5:
        program.kill()
        scene.later(rng.choice((0.01, 0.5)), program.start_again)
    elif program.process is not None:
        program.process.pause(rng.choice((0.3, 1.5, 4.0)))


@fault("clock rate", "S20", "a monotonic clock runs fast or slow", per_minute=10)
def clock_rate(scene: FaultTargets, rng: Random) -> None:
    """From half to twice the speed, until it is corrected."""
    node = scene.victim(rng)
    _set_rate(node, rng.choice((0.5, 0.9, 1.1, 1.5, 2.0)))
    scene.later(rng.choice((1.0, 5.0)), lambda: _set_rate(node, 1.0))


@fault("clock drift", "P24", "a monotonic clock runs fast or slow, within the drift that leases allow", per_minute=20)
def clock_drift(scene: FaultTargets, rng: Random) -> None:
    """The clock drifts as far as the bound allows, until the next such fault."""
    node = scene.victim(rng)
    drift_max = node.config.clock_drift_max
    _set_rate(node, 1 + rng.choice((-drift_max, 0.0, drift_max)))


@fault("clock stops", "S20", "a monotonic clock stands still", per_minute=10)
def clock_stops(scene: FaultTargets, rng: Random) -> None:
    """Nothing becomes due on this node."""
    node = scene.victim(rng)
    _set_rate(node, 0.0)
    scene.later(rng.choice((0.3, 1.5)), lambda: _set_rate(node, 1.0))


@fault("clock jumps", "S20", "a monotonic clock jumps ahead, as after a suspended machine", per_minute=10)
def clock_jumps(scene: FaultTargets, rng: Random) -> None:
    """By up to an hour: everything becomes due at once."""
    process = scene.process(rng)
    if process is not None:
        process.set_clock(ahead_s=rng.choice((0.5, 10.0, 3600.0)))


def _set_rate(node: SimulatedNode, rate: float) -> None:
    node.clock_rate = rate
    if node.process is not None:
        node.process.set_clock(rate=rate)


@fault("duel", "S22", "all nodes believe that the leader is gone, at the same moment", per_minute=15)
def duel(scene: FaultTargets, rng: Random) -> None:
    """Simultaneous attempts must end soon (P19)."""
    for node in scene.cluster.nodes.values():
        if node.process is not None and rng.random() < 0.8:
            node.process.set_clock(ahead_s=1.0)
