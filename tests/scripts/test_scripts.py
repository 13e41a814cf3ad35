"""The tools in scripts/."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from scripts.bench_etcd import quantile_ms, spread

ROOT = Path(__file__).parents[2]


def test_clients_are_spread_and_quantiles_taken() -> None:
    assert spread(7, 3) == [3, 2, 2]
    assert [quantile_ms([1_000_000, 2_000_000, 9_000_000], share) for share in (0.0, 0.5, 1.0)] == [1.0, 2.0, 9.0]
    assert quantile_ms([], 0.5) is None


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
@pytest.mark.parametrize("op", ["put", "get"])
def test_a_real_etcd_is_loaded_and_nothing_is_left(op: str, tmp_path: Path) -> None:
    options = ["--op", op, "--clients", "4", "--seconds", "0.2", "--keys", "20", "--dir", str(tmp_path)]
    output = subprocess.check_output([sys.executable, "-m", "scripts.bench_etcd", *options], cwd=ROOT, timeout=100)
    document = json.loads(output)
    assert document["ops"] > 0
    assert document["errors"] == 0
    assert (document["op"], document["nodes"]) == (op, 3)
    assert list(tmp_path.iterdir()) == []


def test_the_loop_stops_at_the_first_failure_and_names_the_run(tmp_path: Path) -> None:
    """A test that fails in its third run."""
    count = tmp_path / "count"
    test = tmp_path / "test_third.py"
    test.write_text(
        "from pathlib import Path\n"
        "def test_third():\n"
        f"    count = Path({str(count)!r})\n"
        "    count.write_text((count.read_text() if count.exists() else '') + 'x')\n"
        "    assert count.read_text() != 'xxx'\n"
    )
    loop = [
        str(ROOT / "scripts" / "loop_tests.sh"),
        "5",
        str(test),
        "-p",
        "no:cacheprovider",
        "--disable-plugin-autoload",
    ]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_XDIST")}
    result = subprocess.run(loop, capture_output=True, text=True, timeout=100, env=environment)
    assert result.returncode == 1
    assert "run 2 of 5: 1 passed" in result.stdout
    assert "run 3 of 5 failed" in result.stderr
    assert count.read_text() == "xxx"


@pytest.mark.parametrize(
    ("path", "found"),
    [(["old", "plain", "fast"], "fast"), (["fast", "plain"], "fast"), (["old", "plain"], "plain"), (["old"], None)],
)
def test_the_set_up_takes_the_interpreter_that_is_compiled_for_speed(
    path: list[str], found: str | None, tmp_path: Path
) -> None:
    """Interpreters of one name that stand for an old one, one compiled without optimisation, and one with it."""
    for kind, says in {"old": "exit 1", "plain": '[[ "$2" != *CONFIG_ARGS* ]]', "fast": "exit 0"}.items():
        (tmp_path / kind).mkdir()
        (tmp_path / kind / "python9").write_text(f"#!/bin/bash\n{says}\n")
        (tmp_path / kind / "python9").chmod(0o755)
    search = os.pathsep.join([*(str(tmp_path / kind) for kind in path), os.environ["PATH"]])
    command = [str(ROOT / ".ci" / "find-python"), "no-such-python", "python9"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=100, env={**os.environ, "PATH": search})
    if found is None:
        assert result.returncode == 1
        assert "make setup PYTHON=" in result.stderr
    else:
        assert result.stdout == f"{tmp_path / found / 'python9'}\n"


def test_the_set_up_finds_interpreters_that_pyenv_keeps_to_itself(tmp_path: Path) -> None:
    """Its command in the PATH refuses, since another version is chosen for the directory."""
    kept = tmp_path / "versions" / "python9"
    scripts = {
        tmp_path / "python9": "exit 127",
        tmp_path / "pyenv": f"[[ $* == 'whence --path python9' ]] && echo {kept}",
    }
    kept.parent.mkdir()
    for path, does in {**scripts, kept: "exit 0"}.items():
        path.write_text(f"#!/bin/bash\n{does}\n")
        path.chmod(0o755)
    search = os.pathsep.join([str(tmp_path), os.environ["PATH"]])
    command = [str(ROOT / ".ci" / "find-python"), "python9"]
    assert subprocess.check_output(command, text=True, env={**os.environ, "PATH": search}) == f"{kept}\n"


@pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")
@pytest.mark.long
def test_one_client_writes_to_both_in_turn_and_nothing_is_left(tmp_path: Path) -> None:
    options = ["--dir", str(tmp_path), "latency", "--rounds", "1", "--turns", "3"]
    output = subprocess.check_output([sys.executable, "-m", "scripts.measure", *options], cwd=ROOT, timeout=100)
    document = json.loads(output)
    assert document["ratio"]["median"] > 0
    assert document["paxoskv_p50_ms"]["median"] > 0
    assert list(tmp_path.iterdir()) == []


def test_large_values_on_slow_links_are_measured_and_nothing_is_left(tmp_path: Path) -> None:
    options = ["--dir", str(tmp_path), "links", "16-writers", "--seconds", "3", "--writers", "2"]
    options += ["--value-bytes", "100000", "--bytes-per-s", "2000000"]
    output = subprocess.check_output([sys.executable, "-m", "scripts.measure", *options], cwd=ROOT, timeout=100)
    figures = json.loads(output)["16-writers"]
    assert figures["puts"] > 0
    assert figures["share"] < 2, "a burst may be ahead of its link by what is under way, not by more"
    assert figures["next_put_after_s"] is not None
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_values_out_of_a_queue_are_measured_and_nothing_is_left(tmp_path: Path) -> None:
    options = ["--dir", str(tmp_path), "queues", "--rounds", "1", "--seconds", "0.5", "--values", "70", "--held", "2"]
    output = subprocess.check_output([sys.executable, "-m", "scripts.measure", *options], cwd=ROOT, timeout=100)
    document = json.loads(output)
    assert [(row["way"], row["consumers"]) for row in document["rows"]] == [
        (way, count) for way in ("get", "claim") for count in (1, 8, 64)
    ]
    assert all(row["per_s"]["median"] > 0 for row in document["rows"])
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_what_security_and_a_replacement_cost_is_measured_and_nothing_is_left(tmp_path: Path) -> None:
    def measured(*arguments: str) -> dict[str, Any]:
        command = [sys.executable, "-m", "scripts.measure", "--dir", str(tmp_path), *arguments]
        return json.loads(subprocess.check_output(command, cwd=ROOT, timeout=200))

    document = measured("security", "--rounds", "1", "--seconds", "0.5")
    assert all(document[op]["ratio"]["median"] > 0 for op in ("put", "get"))
    [run] = measured("replace", "--rounds", "1", "--rest", "1", "--keys", "100")["runs"]
    assert run["longest_ms"] >= run["p99_ms"]["during"] > 0
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_the_cost_of_an_operation_is_measured_in_turns_and_nothing_is_left(tmp_path: Path) -> None:
    options = ["--dir", str(tmp_path), "cost", "--rounds", "1", "--operations", "640", "--beside", sys.executable]
    output = subprocess.check_output([sys.executable, "-m", "scripts.measure", *options], cwd=ROOT, timeout=100)
    for row in map(json.loads(output).get, ("put", "get", "put_with_ttl")):
        assert row["ratio"]["median"] == pytest.approx(row["paxoskv"]["all"] / row["beside"]["all"], rel=0.02)
        assert 0 < row["paxoskv"]["leader"] < row["paxoskv"]["all"]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("command", "figure"),
    [("idle --seconds 1", "leader_percent"), ("start", "get_ms"), ("overload --seconds 1 --stall 6", "elections")],
)
def test_three_nodes_are_measured_and_nothing_is_left(tmp_path, command, figure):
    options = ["--dir", str(tmp_path), *command.split(), "--rounds", "1"]
    output = subprocess.check_output([sys.executable, "-m", "scripts.measure", *options], cwd=ROOT, timeout=100)
    assert json.loads(output)["paxoskv"][figure]["median"] > 0
    assert list(tmp_path.iterdir()) == []


@pytest.mark.cluster
def test_the_start_of_an_embedded_node_is_measured_and_nothing_is_left(tmp_path: Path) -> None:
    options = ["--dir", str(tmp_path), "serve", "--rounds", "1", "--keys", "10"]
    output = subprocess.check_output([sys.executable, "-m", "scripts.measure", *options], cwd=ROOT, timeout=100)
    document = json.loads(output)
    assert 0 < document["open_s"]["median"] <= document["first_write_s"]["median"]
    assert list(tmp_path.iterdir()) == []
