"""One running server: the core, the state machine, the journal and the network on one event loop.

The loop passes each event to the core immediately, and never waits for the disk during a step. One writer task commits
everything that was queued during the previous commit as one transaction. Decisions about consensus and keys belong to
`paxoskv.paxos` and `paxoskv.kv`.

Where to start reading: `api` (what a node offers), `server` (startup and shutdown), then `keys` and `replication`.
Each line imports only lines below it:

- `process`: the event loop, signals, joining a cluster, stopped nodes.
- `server`: builds the parts and connects them.
- `client_port`: connections and requests of our own clients.
- `api`: the interface that all ports use, with `admin` (for administrators) and `metrics`.
- `reader` (when a read runs), `holders` (of locks), `jobs`, `followers` (of leases), `browsing` (folders) and `view`
  (what a caller may read): the reads of that interface.
- `service`: the parts behind it.
- `status`: what a node reports about itself.
- `access`: logins and the audit log.
- `members`: changes of members, of the leader and of the release.
- `keys`: writes, reads and watches.
- `state`: checkpoints, transfers and comparisons of the state.
- `replication`: runs the Paxos core.
- `peers`: the connections between nodes.
- `config`: loads and checks the settings, which `config_fields` lists.
- `runtime`: tasks, timers, logs, ports and certificates.
- `settings` (how a setting is parsed), `features` (what a version supports) and `answers` (callers and refusals).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from paxoskv.node.config import NodeConfig

if TYPE_CHECKING:
    from paxoskv.node.server import ExtraPort


def run(config: NodeConfig, extra_ports: Iterable[ExtraPort] = ()) -> int:
    """Run a node until SIGTERM or SIGINT; return the exit code of its process."""
    from paxoskv.node.process.main import run as run_process

    return run_process(config, extra_ports)
