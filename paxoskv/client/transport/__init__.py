"""Carries requests to a node and answers back, through every failure.

Where to start reading: `state` (the parts of an open client). A request passes through `session` (exactly once),
`channel` (sending and deadlines), `request` (retries), `navigator` (choosing a node) and `connection` with `login`.
Its reply passes through `answers`. `features` knows what the cluster supports, and `outage` whether it serves.
A write waits in `window` while too many others are open.

- In the background: `background` (tasks and cleanups), `keeper` (renews leases), `follower` (notices their lost keys),
  `watch_streams` (resumes watches).
- `probe` is a separate connection to one given node. `routes` lets an embedded client reach its nodes.
"""
