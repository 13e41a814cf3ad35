"""The node's HTTP port: health checks, metrics and the web page.

The page is read-only until a user logs in. It uses `paxoskv.node.api` like any client, with the same results and
permissions. An error in this package fails one request, and never stops the node.

Where to start reading: `server` (the port) and `routes`.

- Access to the node: `allowed_hosts`, `cluster_overview` (this node and the other members), `health_while_joining` (the
  port before the node has joined).
- Monitoring: `health`, `metrics`.
- The page: `page` (its API), `files` (HTML and scripts).
- Its reads: `read_requests` (parsing), `local_reads` (permissions), `history`, `lock_and_lease_lists`,
  `busiest_clients`.
- One queue: `queue_requests`, which reach the store through `queue_access`.
- Formatting: `entry_encoding`, `queue_roles`.
- Logins and changes: `logins`, `key_edits`.

The port also serves `paxoskv.etcd`: `server` finds the gRPC connections, and `etcd_json_gateway` translates JSON.
`etcd_gateway_websocket` and `grpc_over_http1` are further ways to the same `etcd_call_transport`.

aiohttp (`http1`, `budgeted_connection`) and the site are imported for the first HTTP/1 request.
"""

from __future__ import annotations

from paxoskv.web.server import http_port

__all__ = ["http_port"]
