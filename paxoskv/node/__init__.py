"""One running server: the core, the state machine, the journal and the network on one event loop.

The loop passes each event to the core immediately, and never waits for the disk during a step. One writer task commits
everything that was queued during the previous commit as one transaction. Decisions about consensus and keys belong to
`paxoskv.paxos` and `paxoskv.kv`.

The path of `paxoskv put`, by file below paxoskv/:

1. cli/data/keys.py: `put_command` connects a client, and calls `KeyCalls.put` in client/calls/keys.py.
2. client/transport/session.py: `Writer.write` gives the write a session and a sequence number, so that a retry cannot
   run twice. `Channel.perform` in channel.py sends it, and sends it again after a failure.
3. node/client_port/clients.py: `ClientStream.on_payload` decodes the frame. `NodeApi.prepare_write` in node/api.py
   validates the command and checks its permissions.
4. node/keys/routing.py: `Router.route` passes it to the leader, which is usually this node.
5. node/keys/proposals.py: `Proposals.submit` queues it, and `Proposals._flush` makes a batch for the next slot.
6. node/replication/engine.py: `Engine.propose` calls the core, where `Leader.propose` in paxos/leader.py makes an
   Accept for every node. `Engine._carry_out` sends them.
7. paxos/acceptor.py: on every node, `Acceptor.on_accept` votes. `JournalWriter.submit` in storage/writer.py queues the
   vote, and `Journal._save_votes` in storage/journal.py commits it to SQLite.
8. `Engine.on_written` sends the vote, now durable, to the leader. `Leader.on_accepted` counts it. With the votes of a
   quorum, the slot is chosen.
9. kv/machine.py: `Machine.apply` changes the key in memory, and returns the reply.
10. `Proposals.on_applied` sends the reply. In the client, `Channel.on_checked` wakes the call that waits for it.

The path of `paxoskv get`, which never touches the disk:

1. cli/data/keys.py: `get_command` calls `KeyCalls.get`, which goes straight to `Channel.perform`.
2. `ClientStream.on_payload` passes the request to `ReadRequests.get` in node/client_port/reads.py.
3. node/keys/read_gates.py: `ReadGate.submit` holds the read, and asks the core through `Engine.read`.
4. paxos/reads.py: `LeaderReads` confirms with a round of heartbeats that no other node has become the leader.
5. `ReadGate.on_reads` releases the read. `ReadRequests.serve_get` looks the key up in memory, and sends the answer.

A "turn" in these files is one iteration of the event loop. Codes such as P25 name the rules in docs/rules.md.

Where to start reading: `api` (what a node offers), `server` (startup and shutdown), then `keys` and `replication`.
Each line imports only lines below it:

- `process`: the event loop, signals, joining a cluster, stopped nodes.
- `server`: builds the parts and connects them.
- `client_port`: connections and requests of our own clients.
- `api`: the interface that all ports use, with `admin` (for administrators) and `metrics`.
- `reader` (when a read runs), `holder_lookup` (of locks), `jobs`, `followers` (of leases), `browsing` (folders) and
  `view` (what a caller may read): the reads of that interface.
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
