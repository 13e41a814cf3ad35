"""The port for the clients of paxoskv. It translates `paxoskv.net.protocol` into calls of `paxoskv.node.api`.

Where to start reading: `clients` (connections), then `requests` (a handler for each kind), `reads` (those for keys,
leases and folders) and `batched_requests` (many requests at once). `places`, `request_reader` and `large_writes` limit
what arrives.
"""
