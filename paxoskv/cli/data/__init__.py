"""Commands on keys and leases.

Where to start reading: `keys`, then `range_command`, `ls_and_history`, `delete`, `watch`, `leases`, and `transactions`
with `txn` (their syntax). `wait_for_key` serves `get --wait`, and `watch_exec` with `subprocess_input` serves
`watch --exec`.
"""
