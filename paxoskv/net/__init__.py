"""The network layer: frames, the client and peer protocols, and connections.

It transports and validates messages, and makes no decisions about them.

Where to start reading: `frames` (message boundaries), then `protocol` (client messages).

- Peer messages: `peer_handshake`, `founding_messages` (before a cluster exists), `join_offers` (a replica asks to be
  added), `identity_messages` (whether two nodes belong together), `codec`, `error_phrases` (words of refusals that
  others parse).
- Validation: `field_validation`, `fast_decoding` (a fast path for common messages).
- Connections: `stream` (either side), `peer_link` (outgoing, to one peer), `one_shot_request` (one question),
  `dialling`, `addresses`, `flow_control` (for large values), `read_ahead` (keeps a long link busy),
  `in_flight_limit` (of open writes).
- Security: `tls`, `tls_listener`, `certificate_names`, `tls_revalidation` (certificate expiry),
  `tls_transport` (writing and closing), `tls_read_size`, `passwords`.
"""
