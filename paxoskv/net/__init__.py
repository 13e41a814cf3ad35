"""The network layer: frames, the client and peer protocols, and connections.

It transports and validates messages, and makes no decisions about them.

Where to start reading: `frames` (message boundaries), then `protocol` (client messages).

- Peer messages: `peering` (the handshake), `founding` (before a cluster exists), `offers` (a replica asks to be
  added), `standing` (whether two nodes belong together), `codec`, `phrases` (words of refusals that others parse).
- Validation: `checks`, `shapes` (a fast path for common messages).
- Connections: `stream` (either side), `link` (outgoing, to one peer), `exchange` (one question), `dialling`,
  `addresses`, `flow` (flow control for large values), `read_ahead` (keeps a long link busy), `byte_limit` (of open
  writes).
- Security: `tls`, `handshakes`, `node_names` (names in certificates), `tls_connections` (certificate expiry),
  `tls_transport` (writing and closing), `short_reads`, `passwords`.
"""
