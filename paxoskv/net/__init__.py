"""The network layer: frames, the client and peer protocols, and connections.

It transports and validates messages, and makes no decisions about them.

Where to start reading: `frames` (message boundaries), then `protocol` (client messages).

- Peer messages: `peer_handshake`, `founding_messages` (before a cluster exists), `join_request_messages` (a replica
  asks to be added), `split_brain_messages` (whether two nodes belong together), `paxos_codec`, `wire_error_strings`
  (words of refusals that others parse).
- `peer_names` checks the certificates of peers.
- Clients: `client_identity` (what a hello says of its program), `client_reports` (lists and blocks of clients).
- Validation: `field_validation`, `fast_decoding` (a fast path for common messages).
- Connections: `stream` (either side), `peer_link` (outgoing, to one peer), `one_shot_request` (one question),
  `dialling`, `addresses`, `flow_control` (for large values), `transfer_send_window` (keeps a long link busy),
  `in_flight_writes_limit` (of open writes).
- Security: `tls`, `tls_handshake_throttle`, `certificate_names`, `tls_revalidation` (certificate expiry),
  `certificate_lifetimes` (when to renew), `pem_files` (blocks in files), `tls_write_buffering` (writing and closing),
  `tls_read_size`, `revoked_keys`, `public_keys` (their format), `passwords`.
"""
