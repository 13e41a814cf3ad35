"""Keeps a client's leases alive, and decides when they are lost.

Where to start reading: `kept_lease` (what the client knows of one), `keepalive` (renews them), `notifications` (notices
their lost keys), `hold_limit` (ends those that are held too long), and `background_warnings` (logs for all of them).

`handover` lets a closing client wait for the terms of `Election.lead`, and `leases_in_use` keeps it from freeing what
running work still uses. `grantor` keeps it from revoking a lease in another cluster.
"""
