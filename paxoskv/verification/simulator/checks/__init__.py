"""The checks that decide whether a run has passed.

Where to start reading: `safety_invariants` (votes, disks and state machines), `client_replies`,
`final_liveness` (progress after healing).

- Leases: `clock_drift_allowance` (how early one may end), `overdue_expiry` (how late).
- Reads: `linearizable_reads` (what a read waits for).
"""
