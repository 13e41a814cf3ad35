"""The connections between nodes, and who is accepted on them.

Where to start reading: `mesh`, with `messages` and `inbound` (the listening end).

- Identity: `handshake`, `founders` (initial states), `newcomers` (join requests).
- What is known about members: `roster` (addresses), `announcements` (features).
"""
