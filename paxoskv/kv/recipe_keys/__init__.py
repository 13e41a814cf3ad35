"""The keys and records of recipes, which clients write and nodes report.

Where to start reading: `wait_queues` (the keys of locks, and whose turn it is).

- Locks: `lock_classes` (which ones refuse each other) and `lock_holders` (their description).
- Jobs: `jobs`, `job_runs`, `job_reports` and `backup_job`.
- Queues: `queue_keys` and `queue_reports`.
"""
