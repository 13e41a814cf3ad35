"""The network layer: frames, the client and peer protocols, and connections.

It transports and validates messages, and makes no decisions about them.

Where to start reading: `frames` (message boundaries), then `protocol` (client messages).

- Clients: `client_identity` (what a hello says of its program), `client_reports` (lists and blocks of clients),
  `passwords`, `wire_error_strings` (words of refusals that others parse).
- Validation: `field_validation`, `fast_decoding` (a fast path for common messages).
- Connections: `stream` (either side), `dialling`, `addresses`, `in_flight_writes_limit` (of open writes).
- `tls` has certificates and TLS connections, and `peers` what only nodes say to each other.
"""
