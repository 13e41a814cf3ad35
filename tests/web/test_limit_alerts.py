"""The alerts warn at 80 % of a node's limits on watches and connections."""

from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
import yaml

import paxoskv
from paxoskv.grpc.http2 import PREFACE
from tests.support import eventually
from tests.test_deploy import DEPLOY, annotations, promtool
from tests.web.nodes import config_in, plain_connection, running
from tests.web.test_metrics import samples

ALERTS = [
    ("ManyWatches", "paxoskv_mvcc_watchers", "paxoskv_mvcc_watchers_max"),
    ("ManyConnections", "paxoskv_network_client_connections", "paxoskv_network_connections_max"),
    ("ManyConnections", "paxoskv_network_grpc_connections", "paxoskv_network_connections_max"),
]


@pytest.mark.parametrize(("name", "used", "limit"), ALERTS)
def test_an_alert_fires_from_80_percent_on(tmp_path, name, used, limit):
    values = {metric: "1x9" for _, metric, _ in ALERTS} | {used: "79x2 80x2 10x2", limit: "100x9"}
    series = [{"series": f'{metric}{{instance="a"}}', "values": text} for metric, text in values.items()]
    fired = {"exp_labels": {"instance": "a", "severity": "warning"}, "exp_annotations": annotations(name)}
    checks = [
        {"eval_time": when, "alertname": f"Paxoskv{name}", "exp_alerts": expected}
        for when, expected in (("2m", []), ("5m", [fired]), ("8m", []))
    ]
    test = {"interval": "1m", "input_series": series, "alert_rule_test": checks}
    (tmp_path / "test.yml").write_text(yaml.safe_dump({"rule_files": [str(DEPLOY / "alerts.yml")], "tests": [test]}))
    promtool("test", "rules", "test.yml", cwd=tmp_path)


async def test_a_node_reports_both_limits_and_their_use(tmp_path, ports):
    config = replace(config_in(tmp_path, ports), watches_max=7, connections_max=9)
    async with running(config) as visitor, AsyncExitStack() as stack:
        kv = await stack.enter_async_context(paxoskv.connect(config.listen_client, timeout_s=60))
        await stack.enter_async_context(kv.watch("a"))
        for _ in range(3):
            _, writer = await plain_connection(stack, config.http_address)
            writer.write(PREFACE)

        async def are_reported():
            found = await samples(visitor)
            return [(found[used], found[limit]) for _, used, limit in ALERTS] == [(1, 7), (1, 9), (3, 9)]

        await eventually(are_reported, 60, "the gauges")
