"""Exhaustive crash and corruption tests.

`kill_at_each_sync` kills a node at its k-th sync, for every k of a scripted run, and discards its unsynced data.
`bit_flips` corrupts every byte of every file of a stopped node. Both count the outcomes.

Where to start reading: `kill_at_each_sync` with `power_failure`, `bit_flips` with
`bit_flip_worker` (one corrupted byte).
"""
