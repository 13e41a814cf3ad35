"""One running server: the core, the state machine, the journal and the network on one event loop.

The loop steps the core at once for whatever arrives and never awaits the disk in a step; one writer task turns all
that was queued during a commit into the next transaction. It decides nothing about consensus and nothing about keys.

Where to start reading: `server` (what begins and ends in which order), `engine` (how the core's effects are carried
out) and `service` (what serves clients, and who of it hears what). Then the way of a request: `clients`, `requests`,
`bundles` (many at once), and for a write `proposals`, `commit_delay` and `log_time` or `forwards`, for a read `reads`
and `read_gates`; `answers` knows who waits, `logins` who that is, and `audit` tells who did what. The HTTP port asks
through a `local_connection`.

A watch: `watches` (who is told when), `watch_groups` (what, and from where in the history) and `watch_index` (who
watches a key). Other nodes: `mesh`, `inbound` and `redial` (connections), `peer_events` (who hears what they bring),
`handshake`, `founders` and `life_signs` (whom to believe), `credentials` (TLS), `membership`, `member_changes` and
`roster` (who decides, how that changes, and how they find each other), `joining` (how a new one begins) and `newcomers`
(what it is answered), `transfers` (who leads next), `tolerance` (how many may fail now), `catch_up` (those who lack
slots). The state: `checkpointer` (to our disk), `state_transfer` (from a peer, when we are far behind), `backups` (to
clients), `digests` and `divergence` (is it that of the others?), `disk_room` (does the next checkpoint fit?). The
process: `config` and `settings`, `process`, `supervisor` and `exits` (how it ends), `service_manager` (what systemd
hears), `host`, `logs`, `turns`, `ticker` and `watchdog` (the event loop), `scrubber` (unread damage), `status`,
`freshness`, `reasons`, `recent` and `footprint` (what it tells of itself). Without a process: `offline` (what a start
would find) and `rescue` (the best state of what is left). What it opens and what it has seen: `ports` and `counts`.
`commits` tells followers early what is chosen.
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
