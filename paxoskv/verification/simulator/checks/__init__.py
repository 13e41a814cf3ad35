"""The checks that decide whether a run has passed.

Where to start reading: `oracle` (votes, disks and state machines), `judge` (replies to clients), `ending` (progress
after healing).

- Leases: `clock_gains` (how early one may end), `expiry` (how late).
- Reads: `read_watch` (what a read waits for).
"""
