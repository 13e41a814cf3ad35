"""The state as a whole: on disk, between nodes, and compared with the states of peers.

Where to start reading: `checkpointer`, with `checkpoint_schedule` (when a checkpoint is due) and `disk_space` (space
for it). `checkpoint_loading` reads a checkpoint at startup. `checkpoint_sender` and `checkpoint_transfer_pacing` give
one to a peer, and `state_transfer` copies one from a peer. `digests` and `divergence` compare the state with peers, and
`scrubber` checks the files for damage. `health` collects what they have found. `backups` copies the state for clients.
"""
