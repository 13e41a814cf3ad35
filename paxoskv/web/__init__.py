"""The node's HTTP port: health checks, metrics and the web page.

The page is read-only until a user logs in. It queries the node like any client, with the same results, permissions and
cost. An error in this package fails one request, and never stops the node.

Where to start reading: `server` (the port) and `site` (the routes).

- Access to the node: `allowed_hosts`, `connection`, `seen` (this node), `members` (the other nodes), `waiting` (the
  port before the node has joined).
- Monitoring: `health`, `metrics`.
- The page: `page` (its API), `files` (HTML and scripts), `overview` (the cluster summary).
- Its reads: `questions` (parsing), `reading` (permissions), `slices` (scheduling), `folders`, `past`, `holders`.
- Formatting: `entries`, `text`, `times`.
- Logins and changes: `logins`, `who`, `edits`.

The port also serves `paxoskv.etcd`: `switch` finds the gRPC connections, and `gateway` translates JSON.

aiohttp (`http1`) and the site are imported for the first HTTP/1 request. Only the `timekeeper` runs before that.
"""

from __future__ import annotations

from paxoskv.web.server import http_port

__all__ = ["http_port"]
