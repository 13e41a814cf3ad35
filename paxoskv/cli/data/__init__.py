"""Commands on keys, leases and locks.

Where to start reading: `keys`, then `ranges`, `browsing`, `delete`, `watch`, `leases`, and `transactions` with `txn`
(their syntax). `locks` runs a command under a lock, with `child` and `supervise`, and with `command_job` on a schedule.
`jobs` manages jobs. `lock_and_job` keeps a lock and a job of one name apart, and `holder_commands` shows and frees
locks. `ancestors` finds the holder that has started a command. `waiting` serves `get --wait`, and `piping` serves
`watch --exec`.
"""
