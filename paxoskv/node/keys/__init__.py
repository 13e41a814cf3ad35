"""Writes, reads and watches.

Where to start reading: `proposals`.

- Writes: `proposals` and `commit_delay` on the leader, `forwards` on a follower. With `commit_notices`, a follower
  learns early what was chosen.
- Reads: `reads`, `read_gates` (what a read waits for), `browsing` (folders, a key's history), `revision_times`.
- Watches: `watches` (scheduling), `watch_groups` (positions in the history), `watch_index` (lookup by key).
"""
