"""Writes and reads.

Where to start reading: `write_routing` and `proposals`.

- Writes: `write_routing`, then `proposals`, `proposal_queues`, `quota` and `commit_delay` on the leader,
  `write_forwarding` on a follower. `pipelined_lease_time` saves leases a round trip. `memory_pressure` stops the growth
  of the store if real memory runs short. `retry_after` tells refused writers when to come back.
  `lease_changes` knows the writes that a renewal must not pass. `restore_raise` makes the first write of a
  restored cluster.
- Reads: `reads`, `read_barriers` (what a read waits for), `revision_times`.
- `failover_retries` repeats writes and reads for callers that never do so themselves.
- Queues: `queue_waiters` wakes a consumer for each item, and `queue_moves` knows which queues stand still.
"""
