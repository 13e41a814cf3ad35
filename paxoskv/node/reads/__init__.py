"""Answers reads from the applied state, for every port.

Where to start reading: `executor` (when a read runs), then `view` (what a caller may read).

- `ls_and_history` lists folders, and the changes of keys.
- For recipes: `lock_holder_lookup`, `rival_lookup`, `job_lookup`, `queue_lookup`, and `lease_notifications` (tells a
  holder of a lost key). `queue_inspection` counts the items of one queue, and `queue_census` sums up all queues.
"""
