"""Commands on keys, leases and queues.

Where to start reading: `keys`, then `range_command`, `ls_and_history`, `delete`, `watch`, `leases`, `queues`, and
`transactions` with `txn` (their syntax). `wait_for_key` serves `get --wait`, and `watch_exec` with `subprocess_input`
serves `watch --exec`. `queue_listings` has the tables of `queues`.
"""
