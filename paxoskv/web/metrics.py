"""The node's Prometheus metrics. The manual has the same table, and a test compares them.

Names are those of etcd, with another prefix, wherever the meaning is the same. The node only updates counters. A
request copies their values on the event loop, and formats them in a thread.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple, cast

from prometheus_client import CollectorRegistry, GCCollector, ProcessCollector
from prometheus_client.exposition import choose_encoder
from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric as Family,
)
from prometheus_client.registry import Collector
from prometheus_client.utils import floatToGoString

from paxoskv.histogram import Histogram
from paxoskv.net import protocol
from paxoskv.net.link import PeerLink
from paxoskv.node.server import Node, Parts
from paxoskv.node.status.footprint import Footprint

PREFIX = "paxoskv_"

COUNTER, GAUGE, HISTOGRAM = "counter", "gauge", "histogram"
_FAMILIES: dict[str, Any] = {COUNTER: CounterMetricFamily, GAUGE: GaugeMetricFamily, HISTOGRAM: HistogramMetricFamily}

BOUNDS_S = tuple(0.00025 * 2**power for power in range(16))
"""The bucket bounds, from a quarter of a millisecond to 8 seconds."""
_BOUNDS_NS = [round(bound * 1e9) for bound in BOUNDS_S]

KINDS = {0: "unknown", **protocol.KINDS}


class Source(NamedTuple):
    """The sources of the metrics. status: the node's public status."""

    node: Node
    status: Mapping[str, Any]
    footprint: Footprint

    @property
    def parts(self) -> Parts:
        """The parts of the node that hold counters."""
        return self.node.parts


class Metric(NamedTuple):
    """A metric. read: returns its value, or a value for each tuple of labels."""

    name: str
    kind: str
    help: str
    read: Callable[[Source], Any]
    labels: tuple[str, ...] = ()


def _of_status(field: str) -> Callable[[Source], Any]:
    return lambda source: source.status[field]


def _of_peers(read: Callable[[PeerLink], int]) -> Callable[[Source], Any]:
    return lambda source: {(peer,): read(link) for peer, link in source.parts.mesh.links.items()}


METRICS = (
    Metric(
        "server_has_leader", GAUGE, "Whether this node knows a leader.", lambda source: source.status["leader"] != 0
    ),
    Metric("server_is_leader", GAUGE, "Whether this node leads.", lambda source: source.parts.engine.leads),
    Metric("server_healthy", GAUGE, "Whether the disk and records are intact.", _of_status("healthy")),
    Metric(
        "server_version",
        GAUGE,
        "Always 1. The label is the running version.",
        lambda source: {(source.status["version"],): 1},
        ("server_version",),
    ),
    Metric(
        "tls_certificate_end_timestamp_seconds",
        GAUGE,
        "Expiry of the node's certificate and of the first CA to expire, in Unix time.",
        lambda source: {(whose,): end_s for whose, end_s in source.node.certificate_ends.items()},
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
        lambda source: source.node.service.counts.leader_changes,
    ),
    Metric(
        "server_elections_total",
        COUNTER,
        "Elections in which this node was a candidate.",
        lambda source: source.node.service.counts.elections,
    ),
    Metric("server_proposals_committed_total", COUNTER, "Slots chosen.", _of_status("commit_slot")),
    Metric("server_proposals_applied_total", COUNTER, "Slots applied on this node.", _of_status("applied_slot")),
    Metric(
        "server_proposals_pending_bytes",
        GAUGE,
        "Bytes of accepted writes that await a reply.",
        lambda source: source.node.service.bytes_in_flight,
    ),
    Metric(
        "server_client_requests_total",
        COUNTER,
        "Client requests answered.",
        lambda source: {
            (KINDS[kind], protocol.STATUSES.get(status, "other")): count
            for (kind, status), count in source.parts.clients.answered.items()
        },
        ("kind", "outcome"),
    ),
    Metric(
        "server_write_duration_seconds",
        HISTOGRAM,
        "Time from the arrival of a write at the leader to its answer.",
        lambda source: source.node.service.proposals.times,
    ),
    Metric(
        "server_read_duration_seconds",
        HISTOGRAM,
        "Time from the arrival of a linearizable read to its confirmation.",
        lambda source: source.node.service.gate.times,
    ),
    Metric(
        "server_apply_duration_seconds",
        HISTOGRAM,
        "Time to apply the commands of a slot.",
        lambda source: source.parts.engine.times,
    ),
    Metric("server_sessions", GAUGE, "Open client sessions.", _of_status("sessions")),
    Metric("server_leases", GAUGE, "Active leases.", _of_status("leases")),
    Metric(
        "disk_wal_fsync_duration_seconds",
        HISTOGRAM,
        "Time to write and sync a journal transaction.",
        lambda source: source.parts.writer.times,
    ),
    Metric("disk_journal_bytes", GAUGE, "Size of the journal.", lambda source: source.footprint.journal_bytes),
    Metric("disk_checkpoint_bytes", GAUGE, "Size of checkpoints.", lambda source: source.footprint.checkpoint_bytes),
    Metric("disk_free_bytes", GAUGE, "Free disk space.", lambda source: source.footprint.free_bytes),
    Metric("disk_backlog_bytes", GAUGE, "Bytes queued for the journal.", _of_status("journal_backlog_bytes")),
    Metric(
        "disk_checkpoint_duration_seconds",
        HISTOGRAM,
        "Time to write a checkpoint in the background.",
        lambda source: source.parts.checkpointer.times,
    ),
    Metric("disk_checkpoint_slot", GAUGE, "Slot of the newest checkpoint.", _of_status("checkpoint_slot")),
    Metric("mvcc_current_revision", GAUGE, "Revision of the state.", _of_status("revision")),
    Metric("mvcc_compact_revision", GAUGE, "Oldest revision that can be read.", _of_status("compacted_revision")),
    Metric("mvcc_keys", GAUGE, "Keys in the state.", _of_status("keys")),
    Metric("mvcc_watchers", GAUGE, "Watches on this node.", _of_status("watches")),
    Metric("mvcc_slow_watchers", GAUGE, "Watches that are catching up.", _of_status("watches_behind")),
    Metric("network_client_connections", GAUGE, "Client connections.", _of_status("clients")),
    Metric(
        "network_client_received_bytes_total",
        COUNTER,
        "Bytes from clients.",
        lambda source: source.parts.clients.traffic.received_bytes,
    ),
    Metric(
        "network_client_sent_bytes_total",
        COUNTER,
        "Bytes to clients.",
        lambda source: source.parts.clients.traffic.sent_bytes,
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
        "network_peer_round_trip_time_seconds",
        HISTOGRAM,
        "Time from a heartbeat to its reply.",
        lambda source: {(peer,): times for peer, times in source.node.service.counts.round_trips.items()},
        ("peer",),
    ),
    Metric("loop_stalls_total", COUNTER, "Event loop stalls.", _of_status("loop_stalls")),
    Metric(
        "loop_stall_seconds_max",
        GAUGE,
        "Longest event loop stall.",
        lambda source: source.status["loop_stall_max_ms"] / 1000,
    ),
)

Measured = Mapping[Metric, Any]


def measure(node: Node, taken: Footprint) -> Measured:
    """Return all values as they are now; cheap enough for the event loop."""
    source = Source(node, node.status.report(), taken)
    return {metric: _fixed(metric.read(source)) for metric in METRICS}


def _fixed(value: Any) -> Any:
    """Return a copy that the node does not update."""
    if isinstance(value, dict):
        return {labels: _fixed(one) for labels, one in value.items()}
    return value.copy() if isinstance(value, Histogram) else value


def expose(measured: Measured, accept: str) -> tuple[bytes, str]:
    """Return the text for a scraper that accepts these formats, and its type. Not for the event loop."""
    registry = CollectorRegistry()
    ProcessCollector(registry=registry)
    GCCollector(registry=registry)
    registry.register(_Exposition(measured))
    encode, content_type = choose_encoder(accept)
    return encode(registry), content_type


class _Exposition(Collector):
    """A collector for values that have already been measured."""

    def __init__(self, measured: Measured) -> None:
        self._measured = measured

    def collect(self) -> Iterable[Family]:
        return map(_family, self._measured, self._measured.values())


def _family(metric: Metric, value: Any) -> Family:
    """Return a metric with all its samples."""
    family = _FAMILIES[metric.kind](PREFIX + metric.name, metric.help, labels=metric.labels)
    for labels, one in (value if metric.labels else {(): value}).items():
        texts = [str(label) for label in labels]
        if isinstance(one, Histogram):
            family.add_metric(texts, _buckets(one), one.total_ns() / 1e9)
        else:
            family.add_metric(texts, one)
    return cast(Family, family)


def _buckets(times: Histogram) -> list[tuple[str, float]]:
    counts = zip(map(floatToGoString, BOUNDS_S), times.cumulative(_BOUNDS_NS), strict=True)
    return [*counts, ("+Inf", times.count)]
