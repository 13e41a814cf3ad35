"""The status of a node, as reported to its operator."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from paxoskv.node.config import NodeConfig
from paxoskv.node.peers.mesh import Mesh
from paxoskv.node.replication.engine import Engine
from paxoskv.node.runtime.watchdog import Watchdog
from paxoskv.storage.writer import JournalWriter
from paxoskv.version import __version__, commit


class Status:
    """Makes the answer to STATUS. gauges: the fields of other parts, each a function that is called when asked."""

    def __init__(
        self, config: NodeConfig, engine: Engine, mesh: Mesh, writer: JournalWriter, watchdog: Watchdog
    ) -> None:
        self.cluster = mesh.handshake.cluster
        self.endpoint = config.advertise_client
        self.engine = engine
        self.gauges: dict[str, Callable[[], Any]] = {}
        self.started_s = time.monotonic()
        self._config = config
        self._mesh = mesh
        self._writer = writer
        self._watchdog = watchdog

    def report(self) -> dict[str, Any]:
        """Return the fields of this node; `leader` is 0 while none is known."""
        replica, machine = self.engine.replica, self.engine.machine
        fields = {
            "cluster": self.cluster,
            "node": replica.node,
            "version": __version__,
            "commit": commit(),
            "endpoint": self.endpoint,
            "role": replica.role.value,
            "leader": replica.leader or 0,
            "ballot": list(replica.ballot),
            "promised": list(replica.promised),
            "commit_slot": replica.log.commit_slot,
            "applied_slot": machine.applied_slot,
            "revision": machine.revision,
            "digest": machine.digest(),
            "uptime_s": round(time.monotonic() - self.started_s, 3),
            "time_s": round(time.time(), 3),
            "phase2_quorum": replica.quorums.phase2,
            "keys": machine.keys,
            "sessions": machine.sessions,
            "leases": machine.leases,
            "compacted_revision": machine.compacted_revision,
            "peers": self._mesh.connected,
            "reasons": self.engine.reasons.report(),
            "founded_otherwise": self._mesh.handshake.founders.others,
            "journal_backlog_bytes": self._writer.backlog_bytes,
            "loop_stalls": self._watchdog.stalls,
            "loop_stall_max_ms": self._watchdog.stall_max_ms,
            "loop_late_max_ms": round(self._watchdog.late_max_ms, 1),
            **{name: gauge() for name, gauge in self.gauges.items()},
        }
        return fields | {"limits": self._limits(fields)}

    def _limits(self, fields: dict[str, Any]) -> list[dict[str, Any]]:
        """Return each limit on a count, with its use. The node is 0 for a limit of the whole cluster."""
        config, node, caps = self._config, self.engine.replica.node, self.engine.machine.caps
        if not fields["was_upgraded"]:
            caps = caps.lifted()  # the leader does that before a limit is reached
        limits = (
            ("leases_max", fields["leases"], caps.leases_max, 0),
            ("sessions_max", fields["sessions"], caps.sessions_max, 0),
            ("watches_max", fields["watches"], config.watches_max, node),
            ("watches_per_connection_max", fields["connection_watches"], config.watches_per_connection_max, node),
            ("connections_max", max(fields["clients"], fields.get("grpc_clients", 0)), config.connections_max, node),
        )
        return [{"name": name, "used": used, "limit": limit, "node": node} for name, used, limit, node in limits]
