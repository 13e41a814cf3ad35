"""What several recipes share.

Where to start reading: `leased_key` (a key under its own lease), then `wait_queue` (waiting in a line).

- Holding: `key_loss_detection` (noticing that a key was deleted), `acquisitions_by_caller` (sharing an object),
  `acquisition_log` (the DEBUG lines).
- Waiting: `waiter_lookup` (including etcd's clients), `rivals` (locks of other classes), `retry` (outages and
  timeouts).
- The user's work, for jobs, leaders and a queue's worker: `work` (calling it), `running` (telling it to stop),
  `endings` (what its ending means), `stoppable` (how jobs and a worker stop).
- `mirror` keeps a local copy of keys. `clock_periods` and `schedules` divide time in the same way on every host.
"""
