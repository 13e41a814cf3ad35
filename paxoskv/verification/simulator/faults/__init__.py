"""The faults of a simulated cluster: one declaration per kind, by family.

`catalogue` holds the list; each family adds to it when it is imported, which happens here.

Where to start reading: `catalogue`, then by target: `links`, `bandwidth`, `partitions`, `processes`, `disks`,
`elections`, `members`, `rival_leaders`, `slowness`, `overload`, `wrong_states`, `client_duplicates` (late duplicates)
and `unknown_peers`. `follower_client` is a client for `slowness` and `overload`.
"""

from __future__ import annotations

from paxoskv.verification.simulator.faults import (
    bandwidth,
    client_duplicates,
    disks,
    elections,
    links,
    members,
    overload,
    partitions,
    processes,
    rival_leaders,
    slowness,
    unknown_peers,
    wrong_states,
)
from paxoskv.verification.simulator.faults.catalogue import CATALOGUE, Fault

__all__ = [
    "CATALOGUE",
    "Fault",
    "bandwidth",
    "client_duplicates",
    "disks",
    "elections",
    "links",
    "members",
    "overload",
    "partitions",
    "processes",
    "rival_leaders",
    "slowness",
    "unknown_peers",
    "wrong_states",
]
