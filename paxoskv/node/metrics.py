"""The node's metrics. The manual has the same table, and a test compares them.

Names are those of etcd, with another prefix, wherever the meaning is the same. The node only updates counters. A
request copies their values, and `paxoskv.web.metrics` formats them for Prometheus.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from itertools import product
from typing import Any, NamedTuple

from paxoskv.internal.histogram import Histogram
from paxoskv.net import protocol
from paxoskv.net.peers.link import PeerLink
from paxoskv.net.tls.certificate_lifetimes import Lifetime
from paxoskv.node.client_services import Service
from paxoskv.node.config import NodeConfig
from paxoskv.node.peers.mesh import Mesh
from paxoskv.node.reads import job_lookup, queue_census
from paxoskv.node.reads.job_lookup import JobCensus
from paxoskv.node.reads.queue_census import QueueCensus
from paxoskv.node.runtime.certificate_reload import Credentials
from paxoskv.node.state.checkpointer import Checkpointer
from paxoskv.node.status.activity_samples import ActivitySamples, Footprint, footprint
from paxoskv.storage.writer import JournalWriter

COUNTER, GAUGE, HISTOGRAM = "counter", "gauge", "histogram"

KINDS = {0: "unknown", **protocol.KINDS}

_USUAL_ANSWERS = (
    *product(protocol.KINDS, (protocol.OK, protocol.UNAVAILABLE, protocol.DENIED)),
    *product((protocol.WRITE, protocol.GET, protocol.RANGE, protocol.WATCH), protocol.STATUSES),
    (protocol.WRITE, protocol.NOT_CHANGED),
    (0, protocol.BAD_REQUEST),
)
"""The kinds and statuses that are reported from the start. All pairs would be over 300 series for each node."""

COUNTED_PER_S = 1000
"""A count of jobs or queues is kept for a second for each this many, so that scrapes cannot keep the node busy."""


@dataclass
class Metrics:
    """The parts that hold the node's counters."""

    config: NodeConfig
    service: Service
    mesh: Mesh
    writer: JournalWriter
    checkpointer: Checkpointer
    recent: ActivitySamples
    credentials: Credentials | None
    status: Mapping[str, Any] = field(default_factory=dict)  # this and the footprint: as of the last measurement
    footprint: Footprint = field(default_factory=Footprint)
    jobs: JobCensus = field(default_factory=lambda: JobCensus({}, []))
    queues: QueueCensus = field(default_factory=QueueCensus)
    recount_s: float = 0.0
    recount_queues_s: float = 0.0

    async def count_jobs(self) -> JobCensus:
        """Return the states of all jobs."""
        if time.monotonic() >= self.recount_s:
            self.jobs = await self.service.scheduler.scans.run(job_lookup.count(self.service.engine.machine))
            self.recount_s = time.monotonic() + sum(self.jobs.counts.values()) // COUNTED_PER_S
        return self.jobs

    async def count_queues(self) -> QueueCensus:
        """Return the backlogs and the trouble of all queues."""
        if time.monotonic() >= self.recount_queues_s:
            counting = queue_census.count(
                self.service.engine.machine, self.service.timekeeper, self.config.metrics_queues
            )
            self.queues = await self.service.scheduler.scans.run(counting)
            self.recount_queues_s = time.monotonic() + self.queues.work // COUNTED_PER_S
        return self.queues

    async def measure(self) -> dict[Metric, Any]:
        """Return a copy of all values as they are now."""
        self.footprint = await asyncio.to_thread(footprint, self.config.directory)
        await self.count_jobs()
        await self.count_queues()
        self.status = self.service.status.report()
        return {metric: _fixed(metric.read(self)) for metric in METRICS}


class Metric(NamedTuple):
    """A metric. read: returns its value, or a value for each tuple of labels."""

    name: str
    kind: str
    help: str
    read: Callable[[Metrics], Any]
    labels: tuple[str, ...] = ()


def _lifetimes(source: Metrics) -> Mapping[str, Lifetime]:
    return source.credentials.lifetimes if source.credentials else {}


def _of_status(field: str) -> Callable[[Metrics], Any]:
    return lambda source: source.status[field]


def _of_peers(read: Callable[[PeerLink], int]) -> Callable[[Metrics], Any]:
    return lambda source: {(peer,): read(link) for peer, link in source.mesh.links.items()}


def _outcome(kind: int, status: int) -> str:
    is_over_quota = (kind, status) == (protocol.WRITE, protocol.NOT_CHANGED)
    return "quota_exceeded" if is_over_quota else protocol.STATUSES.get(status, "other")


def _requests(source: Metrics) -> dict[tuple[str, str], int]:
    """Return the requests by kind and outcome. Prometheus misses the first rise of a series that starts above 0."""
    counts = dict.fromkeys(_USUAL_ANSWERS, 0) | source.service.counts.answered
    series: dict[tuple[str, str], int] = {}
    for (kind, status), count in counts.items():
        labels = KINDS[kind], _outcome(kind, status)
        series[labels] = series.get(labels, 0) + count
    return series


METRICS = (
    Metric(
        "server_has_leader", GAUGE, "Whether this node knows a leader.", lambda source: source.status["leader"] != 0
    ),
    Metric("server_is_leader", GAUGE, "Whether this node leads.", lambda source: source.service.engine.leads),
    Metric("server_healthy", GAUGE, "Whether the disk and records are intact.", _of_status("healthy")),
    Metric("server_can_write", GAUGE, "Whether this node can take part in writes.", _of_status("can_write")),
    Metric(
        "server_version",
        GAUGE,
        "Always 1. The label is the running version.",
        lambda source: {(source.status["version"],): 1},
        ("server_version",),
    ),
    Metric(
        "server_upgrade_open",
        GAUGE,
        "Whether the upgrade to the running version still has to be finished.",
        lambda source: bool(source.status["missing_features"]),
    ),
    Metric(
        "tls_certificate_end_timestamp_seconds",
        GAUGE,
        "Expiry of the node's certificate, the first CA to expire, and any later CA that is due sooner, in Unix time.",
        lambda source: {(whose,): one.end_s for whose, one in _lifetimes(source).items()},
        ("certificate",),
    ),
    Metric(
        "tls_certificate_start_timestamp_seconds",
        GAUGE,
        "Start of the validity of the same certificates, in Unix time.",
        lambda source: {(whose,): one.start_s for whose, one in _lifetimes(source).items()},
        ("certificate",),
    ),
    Metric(
        "server_failure_tolerance",
        GAUGE,
        "Number of arbitrary voters that can fail now without stopping the cluster.",
        _of_status("failure_tolerance"),
    ),
    Metric(
        "server_failure_tolerance_max",
        GAUGE,
        "Failure tolerance if all voters were healthy and connected.",
        _of_status("failure_tolerance_max"),
    ),
    Metric(
        "server_leader_changes_seen_total",
        COUNTER,
        "Leader changes that this node has seen.",
        lambda source: source.service.counts.leader_changes,
    ),
    Metric(
        "server_elections_total",
        COUNTER,
        "Elections in which this node was a candidate.",
        lambda source: source.service.counts.elections,
    ),
    Metric("server_proposals_committed_total", COUNTER, "Slots chosen.", _of_status("commit_slot")),
    Metric("server_proposals_applied_total", COUNTER, "Slots applied on this node.", _of_status("applied_slot")),
    Metric(
        "server_proposals_pending_bytes",
        GAUGE,
        "Bytes of accepted writes that await a reply.",
        lambda source: source.service.bytes_in_flight,
    ),
    Metric(
        "server_client_requests_total",
        COUNTER,
        "Client requests answered.",
        _requests,
        ("kind", "outcome"),
    ),
    Metric(
        "server_expired_session_writes_total",
        COUNTER,
        "Writes that have met an expired session.",
        lambda source: source.service.counts.expired_writes,
    ),
    Metric(
        "server_write_duration_seconds",
        HISTOGRAM,
        "Time from the arrival of a write at the leader to its answer.",
        lambda source: source.service.proposals.times,
    ),
    Metric(
        "server_read_duration_seconds",
        HISTOGRAM,
        "Time from the arrival of a linearizable read to its confirmation.",
        lambda source: source.service.gate.times,
    ),
    Metric(
        "server_apply_duration_seconds",
        HISTOGRAM,
        "Time to apply the commands of a slot.",
        lambda source: source.service.engine.times,
    ),
    Metric("server_sessions", GAUGE, "Open client sessions.", _of_status("sessions")),
    Metric("server_leases", GAUGE, "Active leases.", _of_status("leases")),
    Metric("server_quota_backend_bytes", GAUGE, "The cluster's quota.", _of_status("quota_bytes")),
    Metric("server_quota_used_bytes", GAUGE, "How much of the quota is used.", _of_status("quota_used_bytes")),
    Metric(
        "server_answer_budget_bytes",
        GAUGE,
        "The memory budget for large answers and events.",
        lambda source: source.service.backlog.bytes_max,
    ),
    Metric(
        "server_answer_bytes",
        GAUGE,
        "Memory that unsent answers and events take.",
        lambda source: source.service.backlog.used_bytes,
    ),
    Metric(
        "server_answers_waiting", GAUGE, "Answers that wait for memory.", lambda source: source.service.backlog.waiting
    ),
    Metric(
        "server_state_bytes",
        GAUGE,
        "Estimated memory of keys, leases, users, sessions and history.",
        lambda source: {(part,): size for part, size in source.status["quota_parts"].items()},
        ("part",),
    ),
    Metric(
        "disk_wal_fsync_duration_seconds",
        HISTOGRAM,
        "Time to write and sync a journal transaction.",
        lambda source: source.writer.times,
    ),
    Metric("disk_journal_bytes", GAUGE, "Size of the journal.", lambda source: source.footprint.journal_bytes),
    Metric("disk_checkpoint_bytes", GAUGE, "Size of checkpoints.", lambda source: source.footprint.checkpoint_bytes),
    Metric("disk_free_bytes", GAUGE, "Free disk space.", lambda source: source.footprint.free_bytes),
    Metric("disk_backlog_bytes", GAUGE, "Bytes queued for the journal.", _of_status("journal_backlog_bytes")),
    Metric(
        "disk_checkpoint_duration_seconds",
        HISTOGRAM,
        "Time to write a checkpoint in the background.",
        lambda source: source.checkpointer.times,
    ),
    Metric("disk_checkpoint_slot", GAUGE, "Slot of the newest checkpoint.", _of_status("checkpoint_slot")),
    Metric("mvcc_current_revision", GAUGE, "Revision of the state.", _of_status("revision")),
    Metric("mvcc_compact_revision", GAUGE, "Oldest revision that can be read.", _of_status("compacted_revision")),
    Metric("mvcc_keys", GAUGE, "Keys in the state.", _of_status("keys")),
    Metric("mvcc_watchers", GAUGE, "Watches on this node.", _of_status("watches")),
    Metric("mvcc_watchers_max", GAUGE, "The limit on watches on this node.", lambda source: source.config.watches_max),
    Metric("mvcc_slow_watchers", GAUGE, "Watches that are catching up.", _of_status("watches_behind")),
    Metric("network_client_connections", GAUGE, "Client connections.", _of_status("clients")),
    Metric(
        "network_grpc_connections",
        GAUGE,
        "Connections of etcd's clients over gRPC.",
        lambda source: source.status.get("grpc_clients", 0),
    ),
    Metric(
        "network_connections_max",
        GAUGE,
        "The limit on client connections, and separately on those over gRPC.",
        lambda source: source.config.connections_max,
    ),
    Metric(
        "network_client_received_bytes_total",
        COUNTER,
        "Bytes from clients.",
        lambda source: source.service.counts.traffic.received_bytes,
    ),
    Metric(
        "network_client_sent_bytes_total",
        COUNTER,
        "Bytes to clients.",
        lambda source: source.service.counts.traffic.sent_bytes,
    ),
    Metric(
        "network_peer_connected",
        GAUGE,
        "Whether the link to a peer is up.",
        _of_peers(lambda link: link.is_up),
        ("peer",),
    ),
    Metric(
        "network_peer_backlog_bytes",
        GAUGE,
        "Bytes of values that a peer has not read yet.",
        _of_peers(lambda link: link.backlog_bytes),
        ("peer",),
    ),
    Metric(
        "network_peer_received_bytes_total",
        COUNTER,
        "Bytes from a peer.",
        _of_peers(lambda link: link.traffic.received_bytes),
        ("peer",),
    ),
    Metric(
        "network_peer_sent_bytes_total",
        COUNTER,
        "Bytes to a peer.",
        _of_peers(lambda link: link.traffic.sent_bytes),
        ("peer",),
    ),
    Metric(
        "network_peer_mirrored_messages_total",
        COUNTER,
        "Proposals and votes that were sent to a peer twice, because the link loses packets.",
        lambda source: {(peer,): source.mesh.mirror.sent[peer] for peer in source.mesh.links},
        ("peer",),
    ),
    Metric(
        "network_peer_round_trip_time_seconds",
        HISTOGRAM,
        "Time from a heartbeat to its reply.",
        lambda source: {(peer,): times for peer, times in source.service.counts.round_trips.items()},
        ("peer",),
    ),
    Metric(
        "jobs",
        GAUGE,
        "Periodic jobs.",
        lambda source: {(state,): count for state, count in source.jobs.counts.items()},
        ("state",),
    ),
    Metric(
        "queues_with_items",
        GAUGE,
        "Queues with parked, overdue or failing items, hung runs or unreadable schedules.",
        lambda source: {(trouble,): count for trouble, count in source.queues.alarms().items()},
        ("state",),
    ),
    Metric(
        "queue_ready_items",
        GAUGE,
        "Items that a worker could take now. The empty name stands for all queues that metrics_queues does not name.",
        lambda source: {(name,): backlog.ready for name, backlog in source.queues.backlogs.items()},
        ("queue",),
    ),
    Metric(
        "queue_oldest_ready_seconds",
        GAUGE,
        "Age of the oldest of those items.",
        lambda source: {(name,): backlog.oldest_s for name, backlog in source.queues.backlogs.items()},
        ("queue",),
    ),
    Metric("loop_stalls_total", COUNTER, "Event loop stalls.", _of_status("loop_stalls")),
    Metric(
        "loop_stall_seconds_max",
        GAUGE,
        "Longest event loop stall.",
        lambda source: source.status["loop_stall_max_ms"] / 1000,
    ),
)


def _fixed(value: Any) -> Any:
    """Return a copy that the node does not update."""
    if isinstance(value, dict):
        return {labels: _fixed(one) for labels, one in value.items()}
    return value.copy() if isinstance(value, Histogram) else value
