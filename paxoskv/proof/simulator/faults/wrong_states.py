"""Faults of what nodes make of the log: memory that fails, or a bug that not every replica has."""

from __future__ import annotations

from random import Random

from paxoskv.proof.simulator.faults.catalogue import fault
from paxoskv.proof.simulator.node import SimulatedNode
from paxoskv.proof.simulator.scene import Scene
from paxoskv.storage.checkpoints import WRONG

LOOK_S = 0.1


@fault("wrong state", "S34", "a node's applied state diverges from the others", per_minute=6)
def wrong_state(scene: Scene, rng: Random) -> None:
    """Its digest shows it at once, its answers only when the node has noticed: from then on it must not give any.

    A minority has a wrong state at a time, or the right one could not be told from it.
    """
    node = scene.victim(rng)
    nodes = list(scene.cluster.nodes.values())
    wrong = sum(other.disk.has_wrong_state for other in nodes if other is not node) + 1
    if node.machine is None or node.disk.foreign or wrong > (len(nodes) - 1) // 2:
        return
    node.disk.has_wrong_state = True
    node.machine._history ^= 1 << rng.randrange(64)
    scene.later(LOOK_S, lambda: _spoil_once_noticed(scene, node))


def _spoil_once_noticed(scene: Scene, node: SimulatedNode) -> None:
    """Make every value wrong, so that any answer would tell."""
    if not node.disk.has_wrong_state:
        return
    if node.machine is not None and WRONG in node.disk.files:
        store = node.machine._store
        for key in list(store.keys_between(b"", b"")):
            store.put(key, b"what nobody has written")
    scene.later(LOOK_S, lambda: _spoil_once_noticed(scene, node))
