"""Commands on keys, leases and locks.

Where to start reading: `keys`, then `range_command`, `ls_and_history`, `delete`, `watch`, `leases`, and `transactions`
with `txn` (their syntax). `lock_and_elect` runs a command under a lock, with `locked_subprocess` and `supervise`, and
with `scheduled_command` on a schedule. `jobs` and `queues` manage those. `lock_job_exclusion` keeps a lock and a job of
one name apart, and `lock_holders` shows and frees locks. `parent_processes` finds the holder that has started a
command. `wait_for_key` serves `get --wait`, and `watch_exec` with `subprocess_input` serves `watch --exec`. `orphans`
reaps what programs leave behind in a container.
"""
