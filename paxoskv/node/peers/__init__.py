"""The connections between nodes, and who is accepted on them.

Where to start reading: `mesh`, with `messages` and `inbound` (the listening end).

- Identity: `handshake`, `founders` (initial states), `newcomers` (join requests).
- Other clusters and copies of a member: `rival_nodes` (the rule), `lookout` (its questions and reports).
- What is known about members: `roster` (addresses), `announcements` (features).
- Whether other machines can reach this node's ports at all: `loopback`.
"""
