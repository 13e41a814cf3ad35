"""The measurements of queues: their arithmetic, the settings of the rival, and runs at tiny sizes."""

import json
import os
import signal
import subprocess
import sys
import tempfile
from importlib.util import find_spec
from pathlib import Path
from unittest.mock import MagicMock

import click
import pytest
from click.testing import CliRunner

from scripts.etcd.tools import Missing
from scripts.measure import page, postgres_cluster, queue_load, queues, task_cost, whole_run
from scripts.measure.__main__ import main
from scripts.measure.queue_rig import ITEM_BYTES, drain_rate, paxoskv_queue

pytestmark = pytest.mark.linux


def lacks_postgres():
    try:
        postgres_cluster.programs()
    except Missing:
        return True
    return False


needs_postgres = pytest.mark.skipif(lacks_postgres(), reason="needs PostgreSQL")
needs_pgqueuer = pytest.mark.skipif(not all(map(find_spec, queues.PACKAGES)), reason="needs pgqueuer and asyncpg")


@pytest.fixture
def open_folder():
    """A folder that the user nobody can enter, unlike `tmp_path`."""
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        yield Path(folder)
        assert os.listdir(folder) == []


def trial(folder, *arguments):
    command = [sys.executable, "-m", "scripts.measure", *arguments, "--trial", "--rounds=1", f"--dir={folder}"]
    return json.loads(subprocess.check_output([*command, "-ojson"], cwd=page.ROOT, timeout=280))["rows"]


@pytest.mark.parametrize(
    ("starts_s", "backlog", "rate"),
    [
        pytest.param([0, 10, 10.25, 10.5], 4, 4, id="the backlog is gone early"),
        pytest.param([0, 10, 10.25, 10.5], 9, 1, id="the workers stall"),
        pytest.param([0, 10, 11, 12, 13], 5, 1, id="the last start is too late"),
        pytest.param([0, 10], 9, 0, id="nothing more starts"),
    ],
)
def test_a_drain_is_charged_its_whole_time_unless_the_backlog_is_gone(starts_s, backlog, rate):
    assert drain_rate(starts_s, skipped=2, backlog=backlog, seconds=2) == rate


def test_the_calls_of_an_order_go_round_the_queues_and_put_exactly_its_count():
    calls = queue_load.Calls('{"queues": ["a", "b"], "count": 5, "per_call": 2}')
    assert list(calls) == [("a", [b"", b""]), ("b", [b"", b""]), ("a", [b""])]


def test_our_blocking_client_meets_the_figure_of_the_rivals_asyncio_client():
    rig, every = MagicMock(), queues.scenes(queues.FULL)
    rig.put_rate.return_value = 7
    chosen = [scene for scene in every if scene.rows[0] == "put, one at a time, blocking" or not scene.has_rival]
    assert queues.rivals_turn(rig, chosen, every) == {"put, one at a time, blocking": 7}
    rig.put_rate.assert_called_once_with(1, queues.FULL.put_s, False)


def test_pgqueuer_fetches_whole_batches_without_a_limit_unless_it_runs_one_item_at_a_time():
    assert queue_load.pgqueuer_limits(queues.THREADS) == {"batch_size": 100, "max_concurrent_tasks": 0}
    assert queue_load.pgqueuer_limits(1) == {"batch_size": 1, "max_concurrent_tasks": 1}


def test_an_unknown_row_is_refused_with_the_names_of_the_rows():
    result = CliRunner().invoke(main, ["queue", "--row=swap"])
    assert result.exit_code == 1
    assert "drain, 3 blocking workers" in result.output


def test_the_table_of_queues_needs_postgres_but_no_etcd(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(postgres_cluster, "DEBIAN", tmp_path)
    monkeypatch.setattr(queues, "PACKAGES", ())
    with pytest.raises(Missing, match="apt install postgresql"):
        whole_run._require_programs("etcd", ["queue"])


@needs_postgres
@pytest.mark.cluster
def test_postgres_syncs_each_commit_on_one_of_two_standbys(open_folder):
    with postgres_cluster.postgres_cluster(open_folder) as url:
        assert postgres_cluster.ask(url, "SELECT sync_state FROM pg_stat_replication").split() == ["quorum"] * 2
        names = "fsync", "synchronous_commit", "synchronous_standby_names"
        assert [postgres_cluster.ask(url, f"SHOW {name}") for name in names] == ["on", "on", "ANY 1 (*)"]


@pytest.mark.root
def test_a_folder_that_postgres_cannot_enter_is_refused(tmp_path):
    tmp_path.chmod(0o700)
    with pytest.raises(click.ClickException, match="Choose another --dir"), postgres_cluster.postgres_cluster(tmp_path):
        pytest.fail("the servers have started")


@pytest.mark.cluster
def test_the_cost_of_an_item_includes_its_put_and_its_delivery(tmp_path):
    with paxoskv_queue(tmp_path, sys.executable) as rig:
        cost = rig.cost(items=2, workers=2)
    assert cost["requests"] >= 2
    assert cost["bytes"] >= 2 * ITEM_BYTES


@pytest.mark.cluster
def test_a_worker_that_dies_ends_the_measurement_and_its_crew(tmp_path):
    with paxoskv_queue(tmp_path, sys.executable) as rig:

        def lose_a_worker():
            with rig.workers(rig.new_queues(), 2) as running:
                pids.extend(running.pids)
                os.kill(pids[0], signal.SIGKILL)
                running.wait(1)

        pids = []
        with pytest.raises(click.ClickException, match="stopped after 0 of 1 items"):
            lose_a_worker()
    assert [Path(f"/proc/{pid}").exists() for pid in pids] == [False, False]


@pytest.mark.cluster
def test_a_task_is_compared_with_a_plain_item_in_both_clients(tmp_path):
    table = task_cost.measure(tmp_path, rounds=1, backlog=200)
    assert list(table.rows) == [f"{put} and run{client}" for client in ("", ", blocking") for put in ("put_all", "put")]
    assert all(table.ratio(row, task_cost.PLAIN, "value").median > 0 for row in table.rows)


@needs_postgres
@needs_pgqueuer
@pytest.mark.long
def test_every_row_is_measured_beside_pgqueuer(open_folder):
    rows = trial(open_folder, "queue")
    assert list(rows) == [row for scene in queues.scenes(queues.TRIAL) for row in scene.rows]
    for name, row in rows.items():
        assert row["paxoskv"]["value"]["median"] > 0
        assert ("value" in row["ratio"]["pgqueuer"]) != name.startswith("one item")


@pytest.mark.long
def test_large_queues_are_measured(open_folder):
    rows = trial(open_folder, "large-queues")
    scenes = {name.partition(":")[0] for name in rows}
    assert scenes == {"one small queue", "2,000 waiting items", "10 queues", "100 failing items"}
    assert min(row["paxoskv"]["value"]["median"] for row in rows.values()) > 0
