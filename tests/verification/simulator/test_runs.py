"""Whole runs of the simulator: they pass, they repeat themselves, and they see what is broken on purpose."""

from __future__ import annotations

import gc
import os
import re
import sqlite3
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from paxoskv import paxos
from paxoskv.net.peers import transfer_send_window
from paxoskv.node.keys.proposals import Proposals
from paxoskv.node.state import checkpoint_sender, checkpoint_transfer_pacing
from paxoskv.verification.simulator import CATALOGUE, MARKS, Plan, draw, run_plan, run_seed, run_seeds
from paxoskv.verification.simulator.checks.client_replies import Judge
from paxoskv.verification.simulator.checks.final_liveness import FinalPhase
from paxoskv.verification.simulator.faults import wrong_states
from paxoskv.verification.simulator.plans.knobs import TICK, turned
from paxoskv.verification.simulator.plans.plan import FaultEvent
from paxoskv.verification.simulator.tracing import trace
from paxoskv.verification.simulator.world import World

HASHES = """
from paxoskv.verification.simulator import run_seed
from paxoskv.verification.simulator.plans import random_plans as swarm
swarm.SAFETY_S = (1.0,)
print([run_seed(seed).trace_hash for seed in (3, 4, 5)])
"""


@pytest.mark.parametrize("seed", [1, 3, 4])
@pytest.mark.usefixtures("short_lives")
def test_without_faults_nothing_is_lost_or_unknown(seed: int) -> None:
    result = run_seed(seed, kinds=())
    assert result.passed, result.violation
    assert not result.faults
    assert not result.marks["quarantine"]


def test_a_run_frees_the_nodes_that_were_killed_with_writes_in_flight() -> None:
    def nodes() -> int:
        gc.collect()
        gc.collect()  # The first has only finalized the coroutines.
        return sum(type(one) is Proposals for one in gc.get_objects())

    before = nodes()
    result = run_seed(8, kinds=("kill in a write", "kill all"))
    assert result.passed, result.violation
    assert result.faults["kill in a write"]
    assert nodes() <= before


@pytest.mark.usefixtures("short_lives")
def test_operations_that_are_open_at_the_end_count_as_unknown_in_the_verdict(monkeypatch) -> None:
    """A run without a quorum ends like this. An open increment may have been applied."""
    unknown, finish = [], Judge.finish
    monkeypatch.setattr(FinalPhase, "run", lambda _: None)
    monkeypatch.setattr(Judge, "finish", lambda judge: (unknown.append(judge.unknown), finish(judge)))
    result = run_seed(1, kinds=())
    assert result.passed, result.violation
    assert unknown[0] > 0


def test_a_forced_queue_holds_all_that_a_transfer_sends_ahead():
    plans = [plan for plan in map(draw, range(1, 60)) if "peer_queue_bytes_max" in plan.forced]
    assert plans
    for plan in plans:
        with turned(plan.knobs, plan.limits, World(plan.seed)):
            largest_part_bytes = checkpoint_sender.PART_BYTES_MAX * checkpoint_transfer_pacing.PART_SCALE_MAX
            assert transfer_send_window.AHEAD_BYTES_MAX + largest_part_bytes < plan.forced["peer_queue_bytes_max"]


@pytest.mark.usefixtures("short_lives")
def test_a_seed_gives_the_same_run_also_from_a_saved_plan() -> None:
    first, second = run_seed(11), run_plan(Plan.from_json(draw(11).to_json()))
    assert first.trace_hash == second.trace_hash
    assert (first.events, first.messages, first.marks) == (second.events, second.messages, second.marks)
    assert first.trace_hash != run_seed(12).trace_hash


@pytest.mark.long
def test_a_life_does_not_depend_on_the_order_of_sets() -> None:
    """P44: the same traces under two values of PYTHONHASHSEED, each in a process of its own."""
    outputs = set()
    for hash_seed in ("1", "4242"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
        command = [sys.executable, "-c", HASHES]
        outputs.add(subprocess.run(command, env=environment, capture_output=True, check=True, text=True).stdout)
    assert len(outputs) == 1, outputs


@pytest.mark.usefixtures("short_lives")
def test_a_run_closes_the_databases_of_its_disks(monkeypatch: pytest.MonkeyPatch) -> None:
    """One that is left to the garbage collector is a ResourceWarning."""
    opened: list[sqlite3.Connection] = []

    def connect(*args: Any, **options: Any) -> sqlite3.Connection:
        opened.append(sqlite3.Connection(*args, **options))
        return opened[-1]

    monkeypatch.setattr(sqlite3, "connect", connect)
    result = run_seed(2, kinds=("emptied directory", "older image"))
    assert result.passed, result.violation
    assert len(opened) > 3, "a disk that was emptied has another database"
    for database in opened:
        with pytest.raises(sqlite3.ProgrammingError, match="closed"):
            database.execute("SELECT 1")


@pytest.mark.long
def test_several_processes_find_what_one_finds() -> None:
    alone = run_seeds(range(3, 5), 3, tuple(CATALOGUE), jobs=1)
    together = run_seeds(range(3, 5), 3, tuple(CATALOGUE), jobs=2)
    assert (alone.passed, alone.failed, alone.messages) == (together.passed, together.failed, together.messages)
    assert (alone.faults, alone.marks) == (together.faults, together.marks)


@pytest.mark.parametrize(
    ("kind", "marks"),
    [
        (
            "rotten votes",
            {
                "phase 1 meets a faulty slot",
                "phase 1 waits for a faulty slot",
                "promise repeated",
                "parts of two answers",
            },
        ),
        ("late promises", {"stale promise"}),
        ("transfers", {"leadership not taken over"}),
        ("wrong state", {"wrong state found out", "wrong state found at a start", "wrong state replaced"}),
    ],
)
@pytest.mark.long
def test_aimed_faults_reach_their_rare_events(kind: str, marks: set[str]) -> None:
    seen: set[str] = set()
    for seed in range(6, 101):
        result = run_seed(seed, kinds=(kind,))
        assert result.passed, result.violation
        seen.update(+result.marks)
        if marks <= seen:
            return
    raise AssertionError(f"never seen: {marks - seen}")


def test_the_fault_of_a_wrong_state_leaves_a_node_alone_while_it_loads_another_state(monkeypatch):
    met_loading, spoil = [], wrong_states._spoil_once_noticed

    def look_and_spoil(scene, node):
        met_loading.append(node.disk.has_wrong_state and node.server is not None and node.server.engine.is_loading)
        spoil(scene, node)

    monkeypatch.setattr(wrong_states, "_spoil_once_noticed", look_and_spoil)
    monkeypatch.setattr(wrong_states, "LOOK_S", 0.001)
    knobs = {
        TICK: 0.04,
        "paxoskv.kv.state_machine.MARK_SLOTS": 1,
        "paxoskv.node.state.divergence.COMPARE_S": 0.05,
        "paxoskv.node.state.checkpoint_schedule.GROWTH_BYTES_MIN": 500,
        "paxoskv.node.state.state_transfer.KEPT_BYTES_MAX": 1,
        "paxoskv.storage.checkpoints.READ_BYTES": 40,
    }
    events = (FaultEvent(1.0, "wrong state", 5),)
    result = run_plan(Plan(seed=1, nodes=3, safety_s=3.0, knobs=knobs, programs=1, turn_s=0.002, events=events))
    assert result.passed, result.violation
    assert any(met_loading)


def test_writes_meet_overdue_keys_if_a_slot_removes_few():
    """S31."""
    for seed in range(1, 21):
        result = run_plan(replace(draw(seed, kinds=()), limits={"expiry_keys_max": 1}, safety_s=2.0))
        assert result.passed, result.violation
        if result.marks["write beside overdue keys"]:
            return
    raise AssertionError("no write has met an overdue key")


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"format": 1}', '{"format": 99, "events": []}'])
def test_a_malformed_plan_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r".+"):
        Plan.from_json(text)


def test_the_story_shows_the_notes_of_the_cores(short_lives):
    lines = []
    assert run_seed(1, kinds=(), story=lambda now, line: lines.append(line)).marks["late consent"]
    assert any("late consent; of node" in line for line in lines)


def test_every_note_of_the_core_is_a_mark():
    """Otherwise the first run that meets the note would fail, however rare that is."""
    sources = "".join(path.read_text() for path in Path(paxos.__file__).parent.glob("*.py"))
    assert set() < set(re.findall(r'out\.note\(\s*"([^"]+)"', sources)) <= MARKS.keys()


def test_every_log_line_that_is_a_mark_exists():
    """Otherwise a reworded message would be noticed only by a run of a thousand seeds."""
    sources = "".join(
        path.read_text() for path in Path(paxos.__file__).parents[1].rglob("*.py") if "verification" not in path.parts
    )
    assert [mark for mark in trace._LOG_MARKS if f'"{mark[0]}"' not in sources or mark[1] not in sources] == []
