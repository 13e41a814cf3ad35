"""The table of metrics in the manual is what a node exposes; what it counts is what happened."""

from __future__ import annotations

import asyncio
import json
import re
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

import paxoskv
from paxoskv.grpc.http2 import PREFACE
from paxoskv.internal.histogram import Histogram
from paxoskv.net import protocol
from paxoskv.node.metrics import HISTOGRAM, METRICS, Metric
from paxoskv.web.metrics import PREFIX, expose
from tests.cluster.wire import plain_client
from tests.manual import read
from tests.support import PortLease, eventually
from tests.web.nodes import Visitor, config_in, plain_connection, running


async def samples(visitor: Visitor) -> dict[str, float]:
    """Return the samples of a scrape, by name and labels."""
    _, text = await visitor.get("/metrics")
    return {
        "/".join([sample.name, *sample.labels.values()]): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


@pytest.mark.parametrize(
    ("file", "least"), [("deploy/alerts.yml", 10), ("deploy/dashboard.json", 10), ("docs/monitoring.md", 5)]
)
def test_deployment_files_and_the_manual_use_only_metrics_that_exist(file: str, least: int) -> None:
    named = {re.sub(r"_bucket$", "", name) for name in re.findall(r"paxoskv_(?!nodes)\w+", read(file))}
    assert len(named) >= least
    assert named <= {PREFIX + metric.name for metric in METRICS}


def test_every_alert_has_a_summary_and_a_remedy() -> None:
    rules = re.findall(r"summary: '(.+)'\n +description: '(.+)'\n", read("deploy/alerts.yml").replace("''", "'"))
    assert len(rules) == read("deploy/alerts.yml").count("alert: ")


def test_the_dashboard_is_json_with_panels_that_do_not_overlap() -> None:
    panels = json.loads(read("deploy/dashboard.json"))["panels"]
    places = {(panel["gridPos"]["x"], panel["gridPos"]["y"]) for panel in panels}
    assert len(places) == len({panel["id"] for panel in panels}) == len(panels)


async def test_a_node_exposes_what_the_manual_says(tmp_path: Path, ports: PortLease) -> None:
    async with running(config_in(tmp_path, ports, members=2), is_ready=False) as visitor:
        _, text = await visitor.get("/metrics")
    exposed = dict(re.findall(r"^# TYPE (paxoskv_\w+) (\w+)$", text, re.MULTILINE))
    assert exposed == {PREFIX + metric.name: metric.kind for metric in METRICS}
    assert [metric.name for metric in METRICS if f"# HELP {PREFIX}{metric.name} {metric.help}\n" not in text] == []


@pytest.mark.usefixtures("unrepeated")
async def test_metrics_count_requests_keys_and_disk_writes(tmp_path: Path, ports: PortLease) -> None:
    config = config_in(tmp_path, ports)
    async with running(config) as visitor, paxoskv.connect(config.listen_client, timeout_s=60) as kv:
        before = await samples(visitor)
        await asyncio.gather(*(kv.put(f"k{number}", "v" * 100) for number in range(40)))
        await kv.get("k1")
        async with plain_client(int(config.listen_client.rpartition(":")[2])) as stranger:
            for kind in (99, b"?", protocol.GET):
                await stranger.request(kind, *[0, b""] * (kind == protocol.GET))
        after = await samples(visitor)

    def grown(name: str) -> float:
        return after[PREFIX + name] - before[PREFIX + name]

    assert grown("server_client_requests_total/write/ok") == 41, "a session, and the writes"
    assert grown("server_write_duration_seconds_count") == 41
    assert grown("server_client_requests_total/get/ok") == 1
    assert grown("server_client_requests_total/unknown/bad_request") == 2
    assert grown("server_client_requests_total/get/bad_request") == 1
    assert grown("server_client_requests_total/write/quota_exceeded") == 0
    assert grown("mvcc_keys") == 40
    assert grown("network_client_received_bytes_total") > 4_000
    assert grown("disk_wal_fsync_duration_seconds_count") >= 1
    assert after[PREFIX + "server_is_leader"] == 1


async def test_a_scraper_may_ask_for_openmetrics(tmp_path: Path, ports: PortLease) -> None:
    async with running(config_in(tmp_path, ports)) as visitor:
        _, text = await visitor.get("/metrics", {"Accept": "application/openmetrics-text; version=1.0.0"})
    assert text.endswith("# EOF\n")


def test_a_histogram_tells_how_many_were_not_above_a_bound() -> None:
    times = Histogram()
    for latency_ns in (100, 900, 900, 5_000_000, 2_000_000_000):
        times.record(latency_ns)
    times.record_s(-0.1)
    assert times.cumulative([1_000, 10_000_000, 1_000_000_000]) == [4, 5, 5]
    assert times.total_ns() == pytest.approx(2_005_001_900, rel=0.005)


def test_a_histogram_tells_what_came_since() -> None:
    times = Histogram()
    times.record(1_000_000, 7)
    before = times.copy()
    times.record(9_000_000)
    recent = times.since(before.counts)
    assert (before.count, recent.count) == (7, 1)
    assert recent.percentile_ms(50) == pytest.approx(9, rel=0.01)
    assert times.since(times.counts).percentile_ms(50) == 0


def test_a_histogram_is_exposed_in_seconds_with_cumulative_buckets() -> None:
    times = Histogram()
    for seconds in (0.0001, 0.003, 100):
        times.record_s(seconds)
    text, _ = expose({Metric("wait_seconds", HISTOGRAM, "Waits.", print, ("peer",)): {(2,): times}}, "")
    [family] = (one for one in text_string_to_metric_families(text.decode()) if one.name == f"{PREFIX}wait_seconds")
    values = {one.labels.get("le", one.name.rpartition("_")[2]): one.value for one in family.samples}
    assert [values[name] for name in ("0.00025", "0.002", "0.004", "8.192", "+Inf", "count")] == [1, 1, 2, 2, 3, 3]
    assert (values["sum"], family.samples[0].labels["peer"]) == (pytest.approx(100, rel=0.05), "2")


async def test_a_node_reports_its_limits_on_watches_and_connections_and_their_use(tmp_path, ports):
    config = replace(config_in(tmp_path, ports), watches_max=7, connections_max=9)
    expected = {"mvcc_watchers": 1, "mvcc_watchers_max": 7, "network_connections_max": 9}
    expected |= {"network_client_connections": 1, "network_grpc_connections": 3}
    async with running(config) as visitor, AsyncExitStack() as stack:
        kv = await stack.enter_async_context(paxoskv.connect(config.listen_client, timeout_s=60))
        await stack.enter_async_context(kv.watch("a"))
        for _ in range(3):
            _, writer = await plain_connection(stack, config.http_address)
            writer.write(PREFACE)

        async def are_reported():
            found = await samples(visitor)
            return {name: found[PREFIX + name] for name in expected} == expected

        await eventually(are_reported, 60, "the gauges")
