"""A node knows how it was started, and the advice for it follows from that."""

import asyncio
import re
import subprocess

import pytest

import paxoskv
from paxoskv.diagnosis import problems
from paxoskv.diagnosis.survey import Survey, ask
from paxoskv.internal import launch_method
from paxoskv.launcher.process import THIS
from tests.diagnosis.worlds import DEAD, WELL, World, endpoint

LOCAL = {"started_by": "cluster", "cluster_dir": "/my data"}


def advised(third_state, first, second):
    """Return the commands in the first remedy. first, second: further fields in the status of nodes 1 and 2."""
    world = World({1: WELL, 2: WELL, 3: third_state})
    rows = [{**world.answer(endpoint(node)), "node": node, **more} for node, more in enumerate((first, second, {}), 1)]
    return re.findall("`(.+?)`", problems.problems(Survey(tuple(rows)))[0].remedy)


@pytest.mark.parametrize(
    ("fields", "start", "restart"),
    [
        (
            LOCAL,
            "paxoskv cluster start 3 --dir '/my data'",
            "paxoskv cluster kill 1 --dir '/my data' && paxoskv cluster start 1 --dir '/my data'",
        ),
        ({"started_by": "systemd"}, "systemctl start paxoskv@3", "systemctl restart paxoskv@1"),
        ({"started_by": "serve"}, "paxoskv.serve", "paxoskv.serve"),
        ({"started_by": "other"}, "paxoskv node", "paxoskv node"),
        ({"started_by": [1]}, "paxoskv node", "paxoskv node"),
    ],
)
def test_advice_fits_how_the_nodes_were_started(fields, start, restart):
    assert advised(DEAD, fields, fields) == [start]
    assert advised(WELL, fields | {"fsync_p99_ms": 500.0}, {}) == ["pidstat -d 1", restart, "paxoskv doctor"]


def test_a_silent_node_of_a_mixed_cluster_gets_general_advice():
    assert advised(DEAD, LOCAL, {"started_by": "systemd"}) == ["paxoskv node"]


@pytest.mark.parametrize(("unit", "expected"), [("paxoskv@2", "systemd"), ("paxoskv@21", "other"), (None, "other")])
def test_only_the_unit_of_this_node_counts_as_systemd(unit, expected, tmp_path, monkeypatch):
    monkeypatch.setattr(launch_method, "CONTROL_GROUPS", tmp_path / "cgroup")
    if unit:
        (tmp_path / "cgroup").write_text(f"0::/system.slice/system-paxoskv.slice/{unit}.service\n")
    assert launch_method.describe_start(2, tmp_path) == {"started_by": expected}


def status_at(port):
    return asyncio.run(ask([f"127.0.0.1:{port}"], 60)).rows[0]


@pytest.mark.cluster
def test_real_nodes_report_their_starter(tmp_path, ports, monkeypatch):
    monkeypatch.chdir(tmp_path)
    base = ports.base(2)
    try:
        subprocess.run([*THIS, "cluster", "up", "--nodes", "1", "--base-port", str(base), "--detach"], check=True)
        assert status_at(base + 1)["cluster_dir"] == str(tmp_path / ".paxoskv")
    finally:
        subprocess.run([*THIS, "cluster", "down"], check=True)
    with paxoskv.sync.serve("data", listen_peer=f"127.0.0.1:{base + 102}", listen_client=f"127.0.0.1:{base + 2}"):
        assert status_at(base + 2)["started_by"] == "serve"
