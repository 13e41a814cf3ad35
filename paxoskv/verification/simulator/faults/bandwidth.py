"""Links of limited bandwidth, and values that use much of it (P46). See `plans.large_values` for the plans."""

from __future__ import annotations

from random import Random

from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.faults.catalogue import fault
from paxoskv.verification.simulator.plans.large_values import BANDWIDTH

_VALUE_TAKES_S = (0.01, 0.08, 0.3, 1.0)
"""How long the largest value keeps a link busy: as long as 1 MiB does at 100, 12.5, 3 and 1 MB/s."""


@fault(BANDWIDTH, "S32 P46", "links between nodes have limited, unequal bandwidth, and values are large")
def bandwidth(scene: FaultTargets, rng: Random) -> None:
    """The limit remains after healing, because a link of 1 MB/s counts as healthy."""
    value_bytes = scene.cluster.nodes[scene.ids[0]].config.value_bytes_max
    takes_s, slow = rng.choice(_VALUE_TAKES_S), rng.choice(scene.ids)
    slow_takes_s = min(max(_VALUE_TAKES_S), takes_s * rng.choice((1, 3, 10)))
    for link in scene.network.links(scene.ids):
        link.set_bandwidth(value_bytes / (slow_takes_s if slow in (link.frm, link.to) else takes_s))
    for program in scene.programs:
        program.value_bytes = value_bytes
