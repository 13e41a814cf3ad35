"""What only nodes say to each other, and the connections on which they say it.

Where to start reading: `handshake` with `names` (the peer's certificate), then `link` (outgoing, to one peer).

- Messages: `paxos_codec`, `founding_messages` (before a cluster exists), `join_request_messages` (a replica asks to be
  added), `split_brain_messages` (whether two nodes belong together).
- Sending: `one_shot_request` (one question), `flow_control` (for large values), `transfer_send_window` (keeps a long
  link busy).
"""
