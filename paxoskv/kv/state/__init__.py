"""The parts of the replicated state, which `machine_state` holds together.

- Keys: `store`, with `sorted_keys`, `range_queries`, `bulk_event_columns`, the `wait_queue_index` of locks, and the
  `recipe_index` of jobs and queues, which has their `free_items` and `setbacks`.
- Clients: `leases`, and `sessions` with the `reply_cache` that answers retries.
- `initial_state` describes the state before the first command, and `pending_raise` marks one that was restored.
"""
