"""Lets a real Prometheus scrape a healthy cluster under load, with the rules and the example of deploy/alerts.yml."""

from __future__ import annotations

import asyncio
import itertools
import json
import re
import subprocess
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

import paxoskv
from paxoskv.launcher.ports import LOOPBACK, Ports
from scripts.cluster import NODES, Cluster, cluster, free_base, http_endpoint, wait_for
from scripts.deploy.files import BUILD, DEPLOY, header_blocks
from scripts.etcd.tools import program

RULES = "alerts.yml"
INTERVAL_S = 15
"""Of scrapes and evaluations, as in the configuration that comes with Prometheus."""
LOAD_S = 360
"""The slowest rules fire after five minutes."""
JOB_S = 240
"""The workers of a job stop after this time. Its rule takes three minutes, so it may fire only after the load."""
WRITES_PER_S = 300
WRITERS = 8
SLOTS_PER_S_MIN = 100
"""At this rate the samples of equal nodes can differ by more than the margin of PaxoskvNodeBehind."""
MEMORY = Path("/dev/shm")
"""The nodes keep their data here if they can. On a busy disk the cluster would not be healthy."""


def run() -> None:
    """Check that no alert fires under load, and that a stopped job and a lost quorum do. Raises: ClickException."""
    server = program("prometheus", "prometheus")
    rules = (DEPLOY / RULES).read_text()
    BUILD.mkdir(parents=True, exist_ok=True)
    base_port = free_base(len(NODES))
    with (
        cluster(MEMORY if MEMORY.is_dir() else BUILD, "--tls", base_port=base_port) as made,
        _prometheus(server, _configuration(rules, made, base_port)) as url,
    ):
        wait_for("a scrape of every node", lambda: len(_query(url, "up == 1")) == len(NODES), 120)
        click.echo(f"ok  Prometheus scrapes {len(NODES)} nodes with TLS; the load runs for {LOAD_S} s")
        asyncio.run(_load(made))
        _check_rules(url, rules)
        if fired := _fired(url):
            raise click.ClickException(f"a healthy cluster raised {', '.join(sorted(fired))}")
        click.echo(f"ok  no alert fired while the log grew by {_slots_per_s(url):.0f} slots a second")

        overdue = 'ALERTS{alertname="PaxoskvJobInTrouble", alertstate="firing", state="overdue"}'
        wait_for("PaxoskvJobInTrouble", lambda: _query(url, overdue), 240)
        click.echo("ok  PaxoskvJobInTrouble fires for a job whose workers were all stopped")

        for node in NODES[1:]:
            made.verb("kill", str(node))
        wait_for("PaxoskvNoLeader", lambda: "PaxoskvNoLeader" in _fired(url), 120)
        click.echo("ok  PaxoskvNoLeader fires when the quorum is lost")


def _configuration(rules: str, made: Cluster, base_port: int) -> str:
    """Return the example from the header of the rules, with this cluster's CA and addresses."""
    (example,) = header_blocks(rules)
    targets = json.dumps([http_endpoint(node, base_port) for node in NODES])
    example, replaced = re.subn(r"targets: \[.*?\]", f"targets: {targets}", example)
    assert replaced == 1, "only this cluster may be scraped"
    example = example.replace("/etc/prometheus/paxoskv-ca.pem", json.dumps(str(made.directory / "certs/ca.pem")))
    intervals = f"global: {{scrape_interval: {INTERVAL_S}s, evaluation_interval: {INTERVAL_S}s}}"
    return f"{intervals}\nrule_files: [{json.dumps(str(DEPLOY / RULES))}]\n{example}"


@contextmanager
def _prometheus(server: str, configuration: str) -> Iterator[str]:
    """Run a server, and yield its URL."""
    ports = Ports()
    address = f"{LOOPBACK}:{ports.take()}"
    with tempfile.TemporaryDirectory(dir=BUILD) as directory, (BUILD / "prometheus.log").open("w") as log:
        Path(directory, "prometheus.yml").write_text(configuration)
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
        with subprocess.Popen([server, *options], cwd=directory, stdout=log, stderr=log) as process:
            try:
                yield f"http://{address}"
            finally:
                process.terminate()
                ports.release()


async def _load(made: Cluster) -> None:
    """Write at a steady pace for `LOAD_S`, and read now and then. Two workers keep a job for `JOB_S`."""
    files = (made.directory / "certs" / name for name in ("ca.pem", "client-admin.pem", "client-admin.key"))
    began_s, numbers = time.monotonic(), itertools.count()

    async def work(kv: paxoskv.Client) -> None:
        while (elapsed_s := time.monotonic() - began_s) < LOAD_S:
            number = next(numbers)
            await asyncio.sleep(number / WRITES_PER_S - elapsed_s)
            key = f"load/{number % 1000}"
            await kv.put(key, bytes(256))
            if number % 10 == 0:
                await kv.get(key)

    async def keep_job(kv: paxoskv.Client) -> None:
        jobs = paxoskv.Scheduler(kv)

        @jobs.job("report", period_s=5)
        async def report() -> None:
            await kv.put("report", "sent")

        async with jobs:
            await asyncio.sleep(JOB_S)

    async with paxoskv.connect(made.endpoints, timeout_s=30, ssl=paxoskv.tls_context(*files)) as kv:
        await asyncio.gather(keep_job(kv), keep_job(kv), *(work(kv) for _ in range(WRITERS)))


def _slots_per_s(url: str) -> float:
    """Return how fast the log grew. Raises: ClickException if that was too slow to show anything."""
    (row,) = _query(url, "max(rate(paxoskv_server_proposals_committed_total[5m]))")
    rate = float(row["value"][1])
    if rate < SLOTS_PER_S_MIN:
        raise click.ClickException(f"the log grew by only {rate:.0f} slots a second: try again on a less busy machine")
    return rate


def _check_rules(url: str, rules: str) -> None:
    """A rule that fails, or that reads a metric which no node has, would never fire. Raises: ClickException."""
    (group,) = _get(url, "rules")["groups"]
    problems = [f"{rule['name']}: {rule.get('lastError')}" for rule in group["rules"] if rule["health"] != "ok"]
    metrics = sorted(set(re.findall(r"\bpaxoskv_\w+", rules)))
    problems += [f"no node has the metric {metric}" for metric in metrics if not _query(url, metric)]
    if problems:
        raise click.ClickException("\n".join(problems))
    click.echo(f"ok  {len(group['rules'])} rules are evaluated, and their {len(metrics)} metrics exist")


def _fired(url: str) -> set[str]:
    """Return the alerts that have fired since the start."""
    return {row["metric"]["alertname"] for row in _query(url, 'count_over_time(ALERTS{alertstate="firing"}[1h])')}


def _query(url: str, expression: str) -> Any:
    return _get(url, f"query?query={urllib.parse.quote(expression)}")["result"]


def _get(url: str, path: str) -> Any:
    without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with without_proxy.open(f"{url}/api/v1/{path}", timeout=60) as answer:
        return json.load(answer)["data"]
