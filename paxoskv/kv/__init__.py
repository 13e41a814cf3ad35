"""The state machine: what the chosen log means, as a pure Python object.

A `Machine` takes the values of slots 1, 2, 3... and turns each command in them into a reply. Replicas that applied
the same log hold the same keys, the same sessions and the same digest, whatever their process, platform or hash seed.

- A slot's value is a batch: how much log time passes, then commands, each encoded by the client that sent it.
- A key holds a record `(value, created, modified, version, lease)`. Every command that changes a key moves the one
  revision counter by 1; a revision is never used again, so it serves as a fencing token (P27, P28).
- A write happens once: it names a session and a number in it, and the reply of the first execution is kept in the
  state until the client confirms it, so a retry after any failure gets the same reply (P25).
- Time is log time, which advances only by what the batches carry; a session idle for too long expires by it (P26).

It never does I/O, reads no clock, draws no random number, calls no `hash()` and iterates over no set. It never skips
what it cannot read: a batch or a command of a newer version raises, and the node stops (P35).

Where to start reading: `schema` (a class for every command), `commands` and `operations` (their numbers, and how
clients encode them), `gate` (what may enter the log), `machine` (applies it, exactly once), `execution` (what an
operation does), `change` (all of it or nothing, at one revision), `replies` (the answer). What
the state consists of: `store` and `records` (keys and what they hold), `leases`, `members` (who decides in the
cluster), `rights` (who may do what), `sessions` (who writes, expiry) and `kept_replies` (for retries), `history` (the
last changes, for watches and the past), `digest` (how replicas compare), `snapshot` (all of it, in pieces), `founding`
(what the log began with) and `milestones` (how it came here). Beside them: `queries` (reads of many keys), `limits`
(the bounds of everything), `weights` (how long a command takes), `access` (whether a user may run it).
"""
