"""The connections between nodes, and who is accepted on them.

Where to start reading: `mesh`, with `peer_events` (messages), `inbound` (the listening end) and `redial` (dead links).

- Identity: `handshake`, `founders` (initial states), `liveness` (copies of a member), `newcomers` (join requests).
- What is known about members: `roster` (addresses), `announcements` (features).
"""
