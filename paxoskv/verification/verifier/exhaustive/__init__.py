"""Exhaustive crash and corruption tests.

`syncs` kills a node at its k-th sync, for every k of a scripted run, and discards its unsynced data. `flips` corrupts
every byte of every file of a stopped node. Both count the outcomes.

Where to start reading: `syncs` with `crash` (simulates a power failure), `flips` with `flip` (one corrupted byte).
"""
