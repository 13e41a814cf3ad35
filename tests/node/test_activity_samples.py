"""The samples behind the rates in a node's status and the charts on its page."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from paxoskv.internal.histogram import Histogram
from paxoskv.node.status.activity_samples import SAMPLES, SYNC_SAMPLES, SYNCS_MIN, ActivitySamples, Times, footprint
from tests.support import Clock

pytestmark = pytest.mark.core


class Node:
    def __init__(self, directory):
        self.clock, self.times = Clock(), Times(Histogram(), Histogram(), Histogram())
        self.totals = SimpleNamespace(writes=50, reads=70, usage=SimpleNamespace(used_bytes=1, quota_bytes=8))
        self.recent = ActivitySamples(directory, lambda: self.totals, self.times, self.clock)

    def step(self, seconds=2, writes=0, reads=0):
        """Take a sample, and return the fields of the status."""
        self.clock.now_s += seconds
        self.totals.writes += writes
        self.totals.reads += reads
        self.recent.sample(SimpleNamespace(memory_bytes=1, disk_bytes=2, free_bytes=3))
        return {name: gauge() for name, gauge in self.recent.gauges().items()}


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path)


def test_a_sample_has_the_rates_and_latencies_of_its_own_step(node):
    assert {gauge() for gauge in node.recent.gauges().values()} == {None}
    node.times.writes.record_s(0.004)
    node.step(2, writes=10, reads=4)
    node.times.reads.record_s(0.001)
    status = node.step(4, writes=2, reads=40)
    series, about = node.recent.charts()["series"], lambda ms: pytest.approx(ms, rel=0.05)
    assert (series["writes_per_s"], series["reads_per_s"]) == ([5, 0.5], [2, 10])
    assert (series["write_p99_ms"], series["read_p50_ms"]) == ([about(4), None], [None, about(1)])
    assert status == {name: values[-1] for name, values in series.items()}
    sizes = "memory_bytes", "disk_bytes", "disk_free_bytes", "quota_used_percent"
    assert [status[name] for name in sizes] == [1, 2, 3, 12.5]


def test_the_latency_of_syncs_needs_enough_of_them_in_the_last_minute(node):
    for _ in range(SYNCS_MIN - 1):
        node.times.syncs.record_s(0.002)
    assert node.step()["fsync_p99_ms"] is None
    node.times.syncs.record_s(0.002)
    found = [node.step()["fsync_p99_ms"] for _ in range(SYNC_SAMPLES)]
    assert found == [pytest.approx(2, rel=0.05)] * (SYNC_SAMPLES - 1) + [None]


def test_only_the_latest_samples_are_kept(node, monkeypatch):
    monkeypatch.setattr(node.recent, "_sync_p99_ms", lambda: None)  # it takes most of the time
    for writes in range(SAMPLES + 1):
        node.step(1, writes)
    assert node.recent.charts()["series"]["writes_per_s"] == list(range(1, SAMPLES + 1))


def test_the_write_ahead_log_counts_once_although_it_has_two_names(tmp_path):
    (tmp_path / "journal.db-wal").write_bytes(bytes(1000))
    (tmp_path / "journal.open").hardlink_to(tmp_path / "journal.db-wal")
    assert footprint(tmp_path).disk_bytes == 1000
