"""Decides what a read waits for, by its mode: a confirmation, a lease or a revision, and then its turn to scan."""

from __future__ import annotations

from functools import partial

from paxoskv.internal.time_budget import Budget
from paxoskv.internal.untrusted_input import shown
from paxoskv.kv.state.range_queries import PAGE_KEYS_MAX
from paxoskv.net import protocol
from paxoskv.node.keys.read_barriers import ReadGate, RevisionWaits, Scan, Serve, queue_scan, serve_if_trusted
from paxoskv.node.replication.engine import Engine
from paxoskv.node.request_types import Waiter

LEASES_ARE_OFF = (
    "this cluster does not support lease reads: use linearizable or stale reads. Lease reads need a cluster created"
    " with lease_reads (--lease-reads), and clocks that stay within clock_drift_max"
)


class Reads:
    """Lets reads of the applied state wait until it is fresh enough for them."""

    def __init__(self, engine: Engine, gate: ReadGate, waits: RevisionWaits, scans: Budget) -> None:
        self._engine = engine
        self._gate = gate
        self._waits = waits
        self._queue_scan = partial(queue_scan, scans)

    def read(self, mode: int, least: int, serve: Serve, waiter: Waiter) -> None:
        """Call `serve(waiter)` when the state is fresh enough for `mode`, or fail the waiter."""
        if self._engine.distrusted is not None:
            # This node's state is wrong or is being replaced, so it serves no reads at all, not even stale ones.
            waiter.unavailable(self._engine.distrusted)
        elif mode == protocol.LINEARIZABLE:
            # This is the default. The gate holds the read until a quorum has confirmed the leader.
            self._gate.submit(serve, waiter)
        elif mode == protocol.STALE:
            serve_if_trusted(self._engine, serve, waiter)
        elif mode == protocol.LEASE_READ and self._engine.replica.grants_leases:
            self._gate.submit_leased(serve, waiter)
        elif mode == protocol.LEASE_READ:
            waiter.fail(protocol.BAD_REQUEST, LEASES_ARE_OFF, 0)
        elif mode == protocol.AT_LEAST:
            self._waits.submit(least, serve, waiter)
        else:
            waiter.fail(protocol.BAD_REQUEST, f"unknown read mode {shown(mode)}", 0)

    def without_lease(self, mode: int) -> int:
        """Return the mode for a read that may be answered later than a read lease lasts (P24)."""
        return protocol.LINEARIZABLE if mode == protocol.LEASE_READ and self._engine.replica.grants_leases else mode

    def scan(self, mode: int, least: int, scan: Scan, waiter: Waiter) -> None:
        """Queue a scan. It waits until its mode allows it, and then for its turn.

        A lease read waits in the opposite order, because the lease may not last until its turn (P24).
        """
        if mode == protocol.LEASE_READ:
            self._queue_scan(lambda waiter: self._scan_leased(scan, waiter), waiter)
        else:
            self.read(mode, least, lambda waiter: self._queue_scan(scan, waiter), waiter)

    def _scan_leased(self, scan: Scan, waiter: Waiter) -> int:
        self.read(protocol.LEASE_READ, 0, scan, waiter)
        return PAGE_KEYS_MAX
