"""Faults of the applied state: failing memory, or a bug that only some replicas have."""

from __future__ import annotations

from random import Random

from paxoskv.storage.checkpoints import WRONG
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.faults.catalogue import fault
from paxoskv.verification.simulator.machines.node import SimulatedNode

LOOK_S = 0.1
KILL_LOOK_S = 0.002
"""A node often has a correct state again a few milliseconds after it has recorded that its own is wrong."""


@fault("wrong state", "S34", "a node's applied state diverges from the others", per_minute=6)
def wrong_state(scene: FaultTargets, rng: Random) -> None:
    """The digest changes at once. The values change when the node has noticed, because it must not answer after that.

    Only a minority has a wrong state at a time. Otherwise the nodes could not know which state is correct. A node that
    has recorded its state as wrong counts until it has loaded another one, even if a restart has corrected its own.
    """
    node = scene.victim(rng)
    nodes = list(scene.cluster.nodes.values())
    wrong = sum(other.disk.has_wrong_state or WRONG in other.disk.files for other in nodes if other is not node) + 1
    if node.machine is None or node.disk.foreign or wrong > (len(nodes) - 1) // 2:
        return
    node.disk.has_wrong_state = True
    node.machine._applied_digest ^= 1 << rng.randrange(64)
    scene.later(LOOK_S, lambda: _spoil_once_noticed(scene, node))
    if rng.random() < 0.3:
        _restart_once_noticed(scene, node)


def _restart_once_noticed(scene: FaultTargets, node: SimulatedNode) -> None:
    """Kill the node before it has replaced its state. Its next process must not trust the checkpoints (P49)."""
    if WRONG in node.disk.files:
        node.kill()
        scene.later(LOOK_S, lambda: scene.cluster.start_again(node))
    elif node.disk.has_wrong_state:
        scene.later(KILL_LOOK_S, lambda: _restart_once_noticed(scene, node))


def _spoil_once_noticed(scene: FaultTargets, node: SimulatedNode) -> None:
    """Make every value wrong, so that the judge notices any answer. A node that loads a state has no values."""
    if not node.disk.has_wrong_state:
        return
    if node.server is not None and WRONG in node.disk.files and not node.server.engine.is_loading:
        store = node.server.engine.machine._store
        for key in list(store.keys_between(b"", b"")):
            store.put(key, b"what nobody has written")
    scene.later(LOOK_S, lambda: _spoil_once_noticed(scene, node))
