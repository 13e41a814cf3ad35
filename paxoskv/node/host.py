"""What a node needs of its machine: a clock that no time of day moves (P30), and enough file descriptors (H7, R24).

A node that runs out of descriptors cannot be reached by its peers, nor open its own files.
"""

from __future__ import annotations

import logging
import os
import resource
import time
from collections.abc import Callable

from paxoskv.node.exits import USAGE, NodeFailure

RESERVED = 96
"""For the journal, the logs, the event loop, the peers, strangers on the peer port, and some requests over HTTP."""
SPARE = 56
"""So many of them are for the peers and for the node itself: no client gets one, on whatever port."""
SPARE_OF_PEERS = 24
"""So many are for the node itself: whoever connects as a peer gets none of them."""
CONNECTIONS_MIN = 8

log = logging.getLogger(__name__)


def boottime() -> float:
    """Return seconds since boot, those included in which the machine was suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def clock_for(leases: bool) -> Callable[[], float]:
    """Return the clock of a node.

    leases: its clock has to go on while the machine is suspended, or its lease would outlast that (P24).
    Raises: NodeFailure, if the system has no such clock.
    """
    if not leases:
        return time.monotonic
    if not hasattr(time, "CLOCK_BOOTTIME"):
        raise NodeFailure(
            USAGE,
            "lease_reads needs a clock that keeps running while the machine is suspended (CLOCK_BOOTTIME), which this"
            " system does not have: create the cluster without it",
        )
    return boottime


def room_for(connections: int) -> int:
    """Raise this process's limit as far as needed and permitted; return how many of `connections` fit below it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = connections + RESERVED
    if soft == resource.RLIM_INFINITY or soft >= needed:
        return connections
    limit = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
    if limit > soft:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    fitting = max(CONNECTIONS_MIN, limit - RESERVED)
    if fitting < connections:
        log.warning(
            "the limit of open files allows fewer clients than configured: raise it (ulimit -n)",
            extra={"connections_max": connections, "fitting": fitting, "open_files_max": limit},
        )
    return min(connections, fitting)


def has_files_left(spare: int = SPARE) -> bool:
    """Whether a stranger may have another file descriptor, and `spare` are left (R24).

    The system gives the lowest free number, so the next one tells how many are taken.
    """
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    try:
        number = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return False
    os.close(number)
    return limit == resource.RLIM_INFINITY or number < limit - spare
