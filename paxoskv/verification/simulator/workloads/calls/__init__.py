"""The random calls of simulated clients. Every invocation and reply is reported to the judge.

Each kind of check has its own keys. a to h are put, deleted and compared individually. n* are only incremented, and t*
only appended to. m* are accounts whose total every transaction preserves. x* are for any combination of calls.
l* are the line of a lock, w* are a queue, and q* fill a small quota.

To add a kind of call, write a function in one of these modules and list it in the table at the module's end.

Where to start reading: `context` (what one call works with), `single_keys`, `advanced_writes`, `reads`, `leases`,
`locks`, `queues`, `quota`.
"""

from __future__ import annotations

from paxoskv.verification.simulator.workloads.calls import (
    advanced_writes,
    leases,
    locks,
    queues,
    quota,
    reads,
    single_keys,
)
from paxoskv.verification.simulator.workloads.calls.context import Call, CallContext

READS = single_keys.READS | reads.READS | leases.READS
WRITES = single_keys.WRITES | advanced_writes.WRITES | leases.WRITES


def draw(
    context: CallContext,
    reads_share: float,
    locks_share: float = 0.0,
    fills_share: float = 0.0,
    queues_share: float = 0.0,
) -> Call:
    """Choose a call.

    locks_share, fills_share, queues_share: of those in `locks`, `quota` and `queues`. reads_share: of the others.
    """
    share = context.rng.random() if locks_share or fills_share or queues_share else 1.0
    if share < locks_share + fills_share:
        kinds = locks.WRITES if share < locks_share else quota.WRITES
    elif share < locks_share + fills_share + queues_share:
        kinds = queues.WRITES
    else:
        kinds = READS if context.rng.random() < reads_share else WRITES
    return context.rng.choices(list(kinds), list(kinds.values()))[0]


__all__ = ["CallContext", "draw"]
