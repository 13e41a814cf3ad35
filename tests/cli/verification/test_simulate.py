"""`paxoskv simulate`: what it prints, with which exit code, and that a saved failure can be run again."""

from __future__ import annotations

import asyncio
import json
import math
import os
import shlex
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from paxoskv.cli import app
from paxoskv.cli.verification import simulate
from paxoskv.kv.state.sessions import Session
from paxoskv.verification.simulator import CATALOGUE, MARKS, draw, run_seed
from paxoskv.verification.simulator.plans import random_plans
from paxoskv.verification.simulator.plans.plan_files import read_plan
from tests.support import eventually, processes_with

KINDS = "reset,kill"
FIELDS = {
    "seeds",
    "first_seed",
    "passed",
    "failed",
    "fault_kinds",
    "messages",
    "simulated_s",
    "wall_s",
    "marks_hit",
    "marks",
}
"""Of `simulate`: part of the interface."""


def run(*arguments: str) -> int:
    return app.run(["simulate", *arguments])


def document(capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    printed = capsys.readouterr().out
    loaded = json.loads(printed)
    assert isinstance(loaded, dict)
    return loaded


@pytest.fixture(autouse=True)
def short_work(monkeypatch: pytest.MonkeyPatch) -> None:
    """Long runs and long shrinking would test nothing more about the command."""
    monkeypatch.setattr(random_plans, "SAFETY_S", (1.0,))
    monkeypatch.setattr(simulate, "SHRINKING_RUNS_MAX", 6)


@pytest.fixture
def forgetful_sessions(monkeypatch: pytest.MonkeyPatch) -> None:
    """Sessions keep no replies: a bug that the simulator sees in its first seeds."""
    monkeypatch.setattr(Session, "keep", lambda self, seq, reply: None)


def first_failing() -> str:
    """Return the first seed that fails under a bug: which one that is changes with everything that draws."""
    return str(next(seed for seed in range(1, 100) if not run_seed(seed, kinds=KINDS.split(",")).passed))


def test_seeds_that_pass(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--seeds", "2", "--first-seed", "5", "--nodes", "3", "--jobs", "2", "-o", "json") == 0
    d = document(capsys)
    assert d.keys() >= FIELDS
    assert (d["seeds"], d["first_seed"], d["passed"], d["failed"]) == (2, 5, 2, [])
    assert d["fault_kinds"] == len(CATALOGUE) >= 30
    assert d["marks"] == len(MARKS) >= 60
    assert d["messages"] > 100
    assert d["marks_hit"] + len(d["marks_missed"]) == d["marks"]


@pytest.mark.parametrize(
    ("send", "number", "code"),
    [
        (os.killpg, signal.SIGINT, 130),
        (os.kill, signal.SIGINT, 130),
        (os.kill, signal.SIGTERM, -signal.SIGTERM),
        (os.kill, signal.SIGKILL, -signal.SIGKILL),
    ],
)
async def test_a_signal_ends_all_processes_in_silence(
    send: Callable[[int, int], None], number: int, code: int, tmp_path: Path
) -> None:
    def workers() -> list[str]:
        found = processes_with("SIMULATE_TEST_MARK", str(tmp_path)).values()
        return [command for command in found if "simulator.seed_worker" in command]

    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "paxoskv", "simulate", "--seeds", "10000", "--jobs", "2"),
        env={**os.environ, "SIMULATE_TEST_MARK": str(tmp_path)},
        stderr=asyncio.subprocess.PIPE,
        start_new_session=True,
    )
    try:
        await eventually(lambda: len(workers()) == 2, within_s=60)
        send(process.pid, number)
        async with asyncio.timeout(30):
            _, err = await process.communicate()  # its workers have the pipe too
    finally:
        if process.returncode is None:
            process.kill()
            await process.communicate()
    assert (process.returncode, err.strip()) == (code, b"")
    await eventually(lambda: not workers())


def test_the_text_names_what_was_done(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--seeds", "2", "--faults", "kill,rot", "--jobs", "1") == 0
    printed = capsys.readouterr().out
    assert "2 of 2 seeds passed, from seed 1 on" in printed
    assert "faults of 2 kinds" in printed


def test_without_faults(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--seeds", "1", "--faults", "none", "--jobs", "1", "-o", "json") == 0
    d = document(capsys)
    assert (d["fault_kinds"], d["faults_injected"]) == (0, 0)


@pytest.mark.usefixtures("forgetful_sessions")
def test_a_failing_seed_has_exit_code_1_and_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    seed = first_failing()
    assert run("--seeds", "1", "--first-seed", seed, "--faults", KINDS, "--jobs", "1", "-o", "json") == 1
    d = document(capsys)
    assert (d["passed"], d["failed"]) == (0, [int(seed)])
    assert "I6" in d["violations"][seed] or "I5" in d["violations"][seed]


@pytest.mark.usefixtures("forgetful_sessions")
def test_the_suggested_command_repeats_the_failure(capsys: pytest.CaptureFixture[str]) -> None:
    options = "--seeds", "4", "--nodes", "5", "--faults", f"{KINDS},late promises", "--jobs", "1"
    assert any(run(*options, "--first-seed", str(seed)) == 1 for seed in range(1, 100, 4))
    lines = capsys.readouterr().out.splitlines()
    failure = next(line for line in lines if " FAILED: " in line)
    assert run(*shlex.split(lines[-1].removeprefix("to trace it: paxoskv simulate "))) == 1
    assert failure in capsys.readouterr().out.splitlines()


@pytest.mark.long
def test_a_failure_is_shrunk_and_saved_and_its_replay_passes_after_the_fix(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "plan.json"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Session, "keep", lambda self, seq, reply: None)
        assert run("--seed", first_failing(), "--faults", KINDS, "--save", str(file), "-o", "json") == 1
        d = document(capsys)
        assert d["saved"] == str(file)
        assert d["shrunk"]["faults"] <= sum(d["faults"].values())
        assert run("--replay", str(file), "-o", "json") == 1
        assert document(capsys)["violation"] == d["shrunk"]["violation"]
    assert run("--replay", str(file)) == 0
    assert "passed" in capsys.readouterr().out


def test_a_story_tells_messages_and_faults(capsys: pytest.CaptureFixture[str]) -> None:
    seed = next(seed for seed in range(1, 100) if run_seed(seed).faults)
    assert run("--seed", str(seed), "--trace") == 0
    printed = capsys.readouterr().out
    assert "Accepted" in printed
    assert "FAULT" in printed
    assert f"seed {seed} passed" in printed


def test_a_story_beside_a_document_goes_to_stderr(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--seed", "1", "--trace", "-o", "json") == 0
    captured = capsys.readouterr()
    assert json.loads(captured.out)["seed"] == 1
    assert "Accepted" in captured.err


def test_the_catalogue(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--list-faults", "-o", "json") == 0
    d = document(capsys)
    assert [fault["name"] for fault in d["faults"]] == list(CATALOGUE)
    assert d["marks"] == MARKS
    assert run("--list-faults") == 0
    assert "zombie leader" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["--faults", "gremlins"], "no fault called 'gremlins'"),
        (["--nodes", "4"], "'4' is not one of"),
        (["--seeds", "0"], "--seeds"),
        (["--trace"], "--seed or --replay"),
        (["--save", "x"], "--seed or --replay"),
        (["--replay", "/nowhere"], "does not exist"),
        (["--seed", "1", "--save", "/nowhere/plan.json"], "cannot write /nowhere/plan.json"),
        (["--seed", "1", "--html", "/nowhere/life.html"], "cannot write /nowhere/life.html: No such file"),
        (["--seed", "1", "--html", "/dev/null"], "cannot write /dev/null: it is not a regular file"),
        (["--story", "hamlet"], "leader-dies"),
        (["--story", "write", "--seed", "0"], "--story cannot be combined with --seed."),
        (["--story", "write", "--html", "/nowhere/story.html"], "cannot write /nowhere/story.html"),
        (["--html", "life.html"], "requires --seed"),
        (["--seed", "1", "--operations", "3"], "--operations requires"),
    ],
)
def test_invalid_arguments_are_a_usage_error(
    arguments: list[str], told: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(*arguments) == 2
    assert told in capsys.readouterr().err


WRONG_PLANS: list[tuple[dict[str, Any], str]] = [
    ({"format": 7}, "not a simulation plan of format 1"),
    ({"colour": "red"}, "not a simulation plan: "),
    ({"events": 7}, "not a simulation plan: "),
    ({"nodes": 0}, "nodes must be a whole number above 0, up to 9, not 0"),
    ({"nodes": "3"}, "nodes must be a whole number above 0, up to 9, not '3'"),
    ({"safety_s": None}, "safety_s must be a number from 0, up to 3600, not None"),
    ({"safety_s": math.nan}, "safety_s must be a number from 0"),
    ({"settings": {"window": 0}}, "window must be a whole number from 1 to 64, not 0"),
    ({"settings": {"node": 1}}, "the settings cannot be used"),
    ({"settings": {"heartbeat_s": 0.1, "election_timeout_s": 0.1}}, "election_timeout_s"),
    ({"settings": []}, "settings must be an object, not []"),
    ({"limits": {"colour": 1}}, "limits has no field 'colour'"),
    ({"knobs": 7}, "knobs must be an object, not 7"),
    ({"knobs": {"os.path": 1}}, "knobs has no field 'os.path'"),
    ({"knobs": {"paxoskv.node.server.TOCK_S": 1}}, "knobs has no field 'paxoskv.node.server.TOCK_S'"),
    ({"knobs": {"paxoskv.node.server.TICK_S": 0}}, "TICK_S must be a number above 0"),
    ({"mood": {"held_tags": 1}}, "mood.held_tags must be a list of whole numbers, not 1"),
    ({"habits": {"workers": 0.5}}, "habits.workers must be a whole number above 0"),
    ({"events": [[1, "gremlins", 1]]}, "there is no fault called 'gremlins'"),
    ({"events": [["soon", "kill", 1]]}, "the time of an event must be a number"),
]


@pytest.mark.parametrize(("change", "told"), WRONG_PLANS, ids=[str(change) for change, _ in WRONG_PLANS])
def test_a_file_of_which_no_run_can_be_made_is_refused(
    change: dict[str, Any], told: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "plan.json"
    file.write_text(json.dumps({**json.loads(draw(1).to_json()), **change}))
    assert run("--replay", str(file)) == 2
    assert f"{file} cannot be replayed: " in (error := capsys.readouterr().err)
    assert told in error


def test_the_html_option_draws_a_short_run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    page = tmp_path / "life.html"
    page.write_text("an older one")
    assert run("--seed", "3", "--html", str(page), "--operations", "1", "--faults", "none", "-o", "json") == 0
    d = document(capsys)
    assert d["html"] == str(page)
    assert all(f"Slot {slot} is chosen: " in page.read_text() for slot in d["slots"])
    assert list(tmp_path.iterdir()) == [page]


def test_a_story_is_drawn_or_printed(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    page = tmp_path / "story.html"
    assert run("--story", "leader-dies", "--html", str(page), "-o", "json") == 0
    steps = document(capsys)["steps"]
    assert f"Step {len(steps)} of {len(steps)}." in page.read_text(encoding="utf-8")
    assert run("--story", "leader-dies") == 0
    assert [line.partition(". ")[2] for line in capsys.readouterr().out.splitlines()[1:]] == steps


def test_every_plan_that_is_drawn_can_be_replayed() -> None:
    for seed in range(50):
        assert read_plan(draw(seed).to_json()) == draw(seed)
