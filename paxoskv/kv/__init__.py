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

Where to start reading: `command_schema` (one class per command), `commands` and `operations` (their numbers and
encoding), `validation` (which commands may enter the log), `state_machine` (applies each command once).

- `apply` runs one command on the `state`, which holds the keys, leases and sessions.
- `history` keeps recent changes, and `snapshots` saves the whole state. Replicas compare states by their `digest`.
- `estimates` predicts the time and memory of a command, and `log_entry_formatting` describes one for a person.

Clients use these modules too:

- `key_records`, `replies`, `limits`, `quota_usage`, `members` and `permissions`.
- `recipe_keys`: the keys and records of locks, jobs and queues. `queues`: what the operations on a queue do.
"""
