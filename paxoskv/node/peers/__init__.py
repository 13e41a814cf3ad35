"""The connections between nodes, and who is accepted on them.

Where to start reading: `mesh`, with `messages` and `inbound` (the listening end).

- Identity: `handshake`, `founding_state_check` (initial states), `join_requests`.
- Other clusters and copies of a member: `split_brain_rules`, `split_brain_detection` (its questions and reports).
- What is known about members: `roster` (addresses), `announced_features`.
- Whether other machines can reach this node's ports at all: `loopback_warning`.
"""
