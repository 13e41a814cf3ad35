"""The deterministic state machine that applies the chosen log.

A `Machine` takes the values of slots 1, 2, 3... and turns each command in them into a reply. Replicas that applied
the same log hold the same keys, the same sessions and the same digest, whatever their process, platform or hash seed.

- A slot's value is a batch: the elapsed log time, followed by commands as their clients encoded them.
- A key has a record `(value, created, modified, version, lease)`. Every command that changes keys increments the
  revision. Revisions are never reused, so they serve as fencing tokens (P27, P28).
- A write has a session and a sequence number. Its reply stays in the state until the client acknowledges it, so a retry
  gets the same reply and does not run again (P25).
- Log time advances only through batches. Idle sessions expire by log time (P26).

This package does no I/O, reads no clock, uses no randomness, never calls `hash()` and never iterates over a set. It
never skips a batch or command that it cannot read. It raises an error, and the node stops (P35).

Where to start reading: `schema` (one class per command), `commands` and `operations` (their numbers and encoding),
`gate` (which commands may enter the log), `machine` (applies each command once).

- Running a command: `access` (permission checks), `execution`, `change` (atomicity), `bulk` (large deletes), `replies`.
- The `state`: `store` and `records` (keys), `leases`, `members`, `rights` (users and roles), `sessions`, `kept_replies`
  (for retries), `history` and `segments` (recent changes), `deletions` and `gaps` (what is known of older ones).
- Saving and comparing states: `snapshot`, `walk`, `digest`, `founding` (the initial state), `milestones` (earlier
  digests).
- For reads of locks: `line_orders` (the blockers of a waiter in a long line).
- Also: `queries` (range reads), `lines` (the keys and rules of locks), `holder_info` (their description),
  `jobs`, `job_runs`, `job_reports`, `backup_job`, `limits`, `quota` (the estimated memory of the state),
  `weights` and `growth` (the estimated time and memory of a command), `words` (commands for a person to read).
"""
