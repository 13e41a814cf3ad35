"""Writes, reads and watches.

Where to start reading: `routing` and `proposals`.

- Writes: `routing`, then `proposals`, `queues`, `quota` and `commit_delay` on the leader, `forwards` on a follower.
  `early_renewals` saves leases a round trip. `headroom` stops the growth of the store if real memory runs short.
  `retry_times` tells refused writers when to come back.
- Reads: `reads`, `read_gates` (what a read waits for), `revision_times`.
- `retries` repeats writes and reads for callers that never do so themselves.
- Watches: `watches` (scheduling), `watch_groups` (positions in the history), `watch_unsynced` (catching up),
  `watch_index` (lookup by key).
"""
