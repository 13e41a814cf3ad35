"""etcd's v3 API on top of a node: the same keys, revisions, leases and users as on the client port.

This package translates. It adds no replicated state, and every write passes the same gate as any other command.

To add a method:

1. Add its request and its response to `paxoskv/etcd/messages.py`, with the fields of etcd's `rpc.proto` in their order.
   A response is a subclass of `Response`, which supplies the header.
2. Add a `Method` to `paxoskv/etcd/methods.py`, with its paths in gRPC and in JSON. Remove it from `NOT_OFFERED`.
3. Write `async def handler(context, request)` in the module of its service, and return the response. `context.node` is
   the interface in `paxoskv/node/api.py`, and a handler uses nothing behind it.
   - To read, use a `Scan`, as `paxoskv/etcd/ranges.py` does. Its `view` checks the permissions.
   - To write, await `context.write`. It applies the command at most once.
   - To change the cluster, await `context.administer`, as `move_leader` in `paxoskv/etcd/maintenance.py` does.
     `paxoskv/node/admin.py` checks the permission and writes the audit log.
4. Add a `Route` to `ROUTES` in `paxoskv/etcd/api.py`. Its `kind` is what the metrics count it as.
5. List it under "What works" in docs/etcd.md, and remove it from the calls that are missing there.

`tests/grpc/test_messages.py` compares the messages with etcd's.

Where to start reading: `methods` and `messages` (the API), `api` (the way of a call to its handler), `call_context` (a
call, and `paxoskv.node.api` in etcd's terms), `deadlines`, `errors`, `responses` and `json_responses` (what clients
receive). The handlers: `put_delete_compact`, `ranges` and `txn`, `watch` (with `watch_event_encoding` and
`watch_send_queue`), `leases`, `locks` (and elections), `auth`, `maintenance`, `snapshot`. `client` is the other side.
The JSON gateway is in `paxoskv.web.etcd_json_gateway`. `client_oversight` counts and blocks clients.
"""
