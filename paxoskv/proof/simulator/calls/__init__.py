"""The random calls of simulated clients. Every invocation and reply is reported to the judge.

Each kind of check has its own keys. a to h are put, deleted and compared individually. n* are only incremented, and t*
only appended to. m* are accounts whose total every transaction preserves. x* are for any combination of calls.

To add a kind of call, write a function in one of these modules and list it in the table at the module's end.

Where to start reading: `desk` (the context of one call), `plain` (single keys), `writes`, `reads`, `leases`.
"""

from __future__ import annotations

from paxoskv.proof.simulator.calls import leases, plain, reads, writes
from paxoskv.proof.simulator.calls.desk import Call, Desk

READS = plain.READS | reads.READS | leases.READS
WRITES = plain.WRITES | writes.WRITES | leases.WRITES


def draw(desk: Desk, reads_share: float) -> Call:
    """Choose a call. reads_share: of those that change nothing."""
    kinds = READS if desk.rng.random() < reads_share else WRITES
    return desk.rng.choices(list(kinds), list(kinds.values()))[0]


__all__ = ["Desk", "draw"]
