"""Commands on locks, elections, jobs and queues, and the programs that run under them.

Where to start reading: `lock_and_elect` runs a command under a lock, with `locked_subprocess` and `supervise`, and with
`scheduled_command` on a schedule. `jobs` manages those. `lock_job_exclusion` keeps a lock and a job of one name apart,
and `lock_holders` shows and frees locks. `parent_processes` finds the holder that has started a command. `orphans`
reaps what programs leave behind in a container.

`queues` counts, lists and changes the items of queues, and `queue_listings` has its tables.
"""
