"""The connections between nodes, and who is accepted on them.

Where to start reading: `mesh` (sending), `dispatch` (receiving) and `messages`.

- Who may connect: `admission`, with `inbound` (the listening end of one connection).
- Links that lose packets: `mirror`.
- Identity: `handshake`, `founding_state_check` (initial states), `join_requests`.
- Other clusters and copies of a member: `split_brain_rules`, `split_brain_detection` (its questions and reports).
- What is known about members: `roster` (addresses), `announced_features`.
- Whether other machines can reach this node's ports at all: `loopback_warning`.
"""
