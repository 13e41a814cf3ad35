"""Every kind of fault that can be injected into a cluster of real processes, one declaration each.

`base` says what a fault is. The kinds: `processes`, `network`, `disks_and_clocks`, `files`, `malformed_input`,
`members`, `memory`, `upgrades`.
A kind that cannot be injected on a machine is reported as not run, with the reason, never as passed.
"""

from __future__ import annotations

from paxoskv.verification.verifier.faults import (
    disks_and_clocks,
    files,
    malformed_input,
    members,
    memory,
    network,
    processes,
    upgrades,
)
from paxoskv.verification.verifier.faults.base import DECLARED, Fault, Lane, Need

__all__ = ["FAULTS", "Fault", "Lane", "Need"]

_ORDER = [
    module.__name__
    for module in (processes, network, disks_and_clocks, files, malformed_input, members, memory, upgrades)
]

FAULTS = dict(sorted(DECLARED.items(), key=lambda item: _ORDER.index(item[1].inject.__module__)))
"""All kinds by name, in the order in which they are listed."""
