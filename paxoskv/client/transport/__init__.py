"""Carries requests to a node and answers back, through every failure.

Where to start reading: `state` (the parts of an open client). A request passes through `session` with
`session_numbers` (exactly once), `request_multiplexer` (sending and deadlines), `request` (retries),
`endpoint_selection` (choosing a node) and `connection` with `login` and `client_name`. Its reply passes through
`reply_validation`. `cluster_features` knows what the cluster supports, and `outage_detection` whether it serves. A
write waits in `write_window` while too many others are open.

- In the background: `background_tasks` (tasks and cleanups), `lease_keepalive` (renews leases), `hold_limit` (ends
  those that are held too long), `lease_notifications` (notices their lost keys), `watch_streams` (resumes watches), and
  `background_warnings` (logs for all of them).
- `handover` lets a closing client wait for the terms of `Election.lead`, and `leases_in_use` keeps it from freeing what
  running work still uses.
- `probe` is a separate connection to one given node. `routes` lets an embedded client reach its nodes.
"""
