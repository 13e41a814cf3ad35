"""etcd's v3 API on top of a node: the same keys, revisions, leases and users as on the client port.

This package translates. It adds no replicated state, and every write passes the same gate as any other command.

Where to start reading: `methods` and `messages` (the API), `api` (the way of a call to its handler), `context` (a call,
and `paxoskv.node.api` in etcd's terms), `deadlines`, `errors` and `responses` (what clients receive). The handlers:
`keys`, `ranges` and `txn`, `watch` (with `encodings` and `outbox`), `leases`, `locks` (and elections), `auth`,
`maintenance`, `snapshot`. `client` is the other side. The JSON gateway is in `paxoskv.web.gateway`.
"""
