"""One running server: the core, the state machine, the journal and the network on one event loop.

The loop passes each event to the core immediately, and never waits for the disk during a step. One writer task commits
everything that was queued during the previous commit as one transaction. Decisions about consensus and keys belong to
`paxoskv.paxos` and `paxoskv.kv`.

Where to start reading: `server` (startup and shutdown), `engine` (executes the core's effects), `service` (connects the
parts that serve clients).

- Requests: `clients`, `requests`, `bundles` (many at once), `answers`, `logins`, `audit`, `local_connection` (for the
  HTTP port).
- Writes: `proposals`, `commit_delay` and `log_time` on the leader, `forwards` on a follower.
- Reads: `reads`, `read_gates`, `browsing` (folders, and a key's history), `revision_times`.
- Watches: `watches` (scheduling), `watch_groups` (positions in the history), `watch_index` (lookup by key).
- Peer connections: `mesh`, `inbound`, `redial`, `peer_events`, `catch_up` (sends missing slots), `commits` (announces
  chosen slots early).
- Peer identity: `handshake`, `founders` (initial states), `liveness`, `credentials` (TLS).
- Features: `announcements`, `upgrade`.
- Membership: `membership`, `member_changes`, `roster` (addresses), `joining` and `newcomers` (the two sides of a join),
  `preflight` (checks before a join), `obsolete` (directories of replaced members), `transfers` (of leadership),
  `tolerance` (how many nodes can fail).
- The state: `checkpointer`, `disk_room`, `state_transfer` (from a peer), `backups`, `digests` and `divergence`
  (comparison with peers), `scrubber` (background checks for damage).
- The process: `config`, `settings`, `process`, `supervisor`, `exits`, `service_manager` (systemd), `host`, `ports`,
  `logs`.
- The event loop: `turns`, `ticker`, `watchdog`.
- Reporting: `status`, `counts`, `freshness`, `reasons`, `recent`, `footprint`.
- Stopped nodes: `offline` (inspects a directory), `rescue` (recovers a state from it).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from paxoskv.node.config import NodeConfig

if TYPE_CHECKING:
    from paxoskv.node.server import Door


def run(config: NodeConfig, doors: Iterable[Door] = ()) -> int:
    """Run a node until SIGTERM or SIGINT; return the exit code of its process. doors: further ports."""
    from paxoskv.node.process import run as run_process

    return run_process(config, doors)
