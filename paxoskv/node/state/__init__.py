"""The state as a whole: on disk, between nodes, and compared with the states of peers.

Where to start reading: `checkpointer`, with `disk_room` (space for the next checkpoint) and `receivers` (the peers that
copy a checkpoint). `loading` reads one at startup. `state_transfer` copies the state from a peer. `digests` and
`divergence` compare it with peers, and `scrubber` checks the files for damage. `health` collects what they have found.
`backups` copies the state for clients.
"""
