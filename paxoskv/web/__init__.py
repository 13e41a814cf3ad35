"""The node is seen: an HTTP port for probes, for monitoring, and for people.

The page only reads, until somebody logs in. It asks the node as any client does, so that what it tells is what
clients meet, rights included, and it costs the node no more than they do. Whatever goes wrong here ends a request,
never the node.

Where to start reading: `server` (the port, and who may ask: `allowed_hosts`), `site` (what is answered where),
`waiting` (the same before there is a node), `connection` (how the node is asked), `seen` (the node, with `members`, the
others). For programs: `health` (probes) and `metrics`. For people: `page`, which lists all that it asks for, and lies
in `files`. It is told the cluster in words by `overview`. `questions` are about keys (`folders`, and the `past` of one)
and who holds them (`holders`); `reading` answers them, in `slices`, and `entries` is how a key is told, as `text`
whatever bytes it has, and with `times`. Who has logged in (`logins`, `who`) may change keys (`edits`).

The port also serves `paxoskv.etcd`: `switch` finds the gRPC connections, and `gateway` translates JSON.

aiohttp (`http1`) and the site are imported for the first HTTP/1 request. Only the `timekeeper` runs before that.
"""

from __future__ import annotations

from paxoskv.web.server import http_port

__all__ = ["http_port"]
