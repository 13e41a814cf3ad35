"""A node that belongs to an application: `paxoskv.serve`.

The node runs in a process of its own. Each worker of the application keeps a connection to a Unix socket in the data
directory. A worker that finds no node starts one, and the node stops when its last connection has ended. So no process
supervises another, and `kill -9` of any of them leaves nothing behind.

Where to start reading: `client` (the call).

- In the application: `node_supervisor` (finds or starts the node, and relays its log), `master_pid_lookup` (the server
  that keeps it), `client_routing` (how the client reaches it), `readiness` (the gate of a deploy).
- In the node's process: `__main__`, `worker_connections`, `addresses` (default ports), `identity` (which member
  a directory is), `found_or_join` (the rule for an empty directory), `bootstrap_peer_port` (its connections),
  `restart_on_deploy` (when the node yields to another version), `upgrading` (an open upgrade), `memory_warning` (the
  warning about the quota), `split_brain_fencing` (a replica that has given way to another cluster stays out),
  `startup` (keeps the application's tracing agent out).
- In both: `control` (the options, the socket and its messages).
"""
