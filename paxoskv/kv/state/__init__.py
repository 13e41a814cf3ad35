"""The parts of the replicated state, which `machine_state` holds together.

- Keys: `store`, with `range_queries`, `bulk_event_columns` and the `wait_queue_index` of locks.
- Clients: `leases`, and `sessions` with the `reply_cache` that answers retries.
- `initial_state` describes the state before the first command.
"""
