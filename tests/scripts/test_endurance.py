"""`python -m scripts.endurance`: its judge, its workloads with recipes that are broken on purpose, and short runs."""

from __future__ import annotations

import faulthandler
import logging
import re
import subprocess
import sys
from contextlib import nullcontext

import pytest
from click.testing import CliRunner

import paxoskv
from paxoskv import recipes, sync
from paxoskv.recipes.jobs.decisions import VANISHED
from scripts.endurance import bad_work, judge
from scripts.endurance.__main__ import main
from scripts.endurance.bad_work import BAD_WORK, finished_items
from scripts.endurance.events import MESSAGE, Counted, Done, Due, Held, Met, Owed, Raised, Rested, Served
from scripts.endurance.judge import STALL_S, Ledger, Outage
from scripts.endurance.troubled_run import AFTER_FAILOVER, AFTER_KILL, AFTER_REFUSAL
from scripts.endurance.worker import WORKERS, BadWork, LoggedErrors, Worker, is_unplanned, raised
from scripts.endurance.workloads import QUICK, WORKLOADS
from scripts.measure.growth_units import RECIPES
from scripts.release.__main__ import ROOT
from tests.scripts.ledgers import IN_DOUBT, OUTAGES, counted, faults_of

KILL, REFUSAL = Outage(10, 12, AFTER_KILL, stops_calls=False), Outage(10, 12, AFTER_REFUSAL)
NOT_APPLIED = Raised("w", 9, 11, "Unavailable", "", is_documented=True)


@pytest.mark.parametrize(
    ("events", "fault"),
    [
        ([Owed("w", "a"), Owed("w", "b"), Served("w", "b")], "lost work"),
        ([Owed("w", "a"), NOT_APPLIED], "lost work"),
        ([Owed("w", "a"), Owed("w", "b"), IN_DOUBT], "lost work"),
        ([Due("w", "a", 13, 18)], "lost work"),
        ([Due("w", "a", 13, 18), IN_DOUBT], "lost work"),
        ([*counted(1, 2, 2), IN_DOUBT], "lost work"),
        ([Owed("w", "a"), Served("w", "a"), Served("w", "a"), IN_DOUBT], "doubled work"),
        (counted(1, 3), "doubled work"),
        ([*counted(1, 4), IN_DOUBT], "doubled work"),
        ([Held("w", 1, 5, 1, 2), Held("w", 2, 5, 1, 2), Held("w", 3, 4, 1, 2)], "too many holders"),
        ([Held("w", 1, 3, 4, 4), Held("w", 2, 4, 1, 4)], "too many holders"),
        ([Met("w", "entry 1", 1, 2), Met("w", "entry 1", 3, 4)], "a party went on"),
        ([Raised("w", 8, 9, "Unavailable", "", is_documented=True)], "Unavailable on a healthy cluster"),
        ([Raised("w", 13, 14, "Unavailable", "", is_documented=True)], "Unavailable on a healthy cluster"),
        ([Raised("w", 10, 11, "IndexError", "")], "undocumented IndexError"),
    ],
)
def test_the_judge_finds_a_broken_promise(events, fault):
    [found] = faults_of(events)
    assert found.startswith(fault)


@pytest.mark.parametrize(
    "events",
    [
        [Served("w", "a"), Owed("w", "a"), Owed("w", "a")],
        [Owed("w", "a"), IN_DOUBT],
        [Due("w", "a", 8, 13)],
        [*counted(2, 1), Counted("w", "another", 1)],
        [*counted(1, 3), IN_DOUBT],
        [Held("w", 1, 5, 1, 2), Held("w", 2, 3, 1, 2), Held("w", 3, 4, 1, 2)],
        [Met("w", "entry 1", 1, 4), Met("w", "entry 1", 3, 4), Met("w", "entry 2", 5, 6)],
        [NOT_APPLIED],
    ],
)
def test_the_judge_accepts_what_the_manual_allows(events):
    assert faults_of(events) == []


@pytest.mark.parametrize(
    ("error", "excusing"),
    [
        (NOT_APPLIED, [*OUTAGES, REFUSAL]),
        (Raised("w", 9, 11, "PermissionDenied", ""), [REFUSAL]),
        (Raised("w", 13, 14, "PermissionDenied", ""), []),
        (Raised("w", 9, 11, "IndexError", "while handling PermissionDenied"), []),
        (Raised("log", 9, 11, MESSAGE + "paxoskv", f"the job failed: {VANISHED}"), [KILL, REFUSAL]),
        (Raised("log", 9, 11, MESSAGE + "paxoskv", "the job is no longer scheduled"), []),
    ],
)
def test_a_trouble_excuses_only_the_errors_that_it_causes(error, excusing):
    assert [outage for outage in (*OUTAGES, KILL, REFUSAL) if not faults_of([error], [outage])] == excusing


def test_a_killed_worker_excuses_a_broken_round_but_a_killed_leader_does_not():
    broken = Raised("w", 9, 11, "BrokenBarrier", "")
    assert not faults_of([broken], [KILL])
    assert faults_of([broken], [Outage(10, 12, AFTER_FAILOVER)])


def test_a_stall_names_the_exceptions_that_came_instead_of_units():
    ledger = Ledger()
    ledger.expect(1, 0)
    for event in (NOT_APPLIED, Done("w", 11), Raised("w", 11, 12, "PermissionDenied", "")):
        ledger.add(event)
    [fault] = ledger.faults_so_far([REFUSAL], 12 + STALL_S)
    assert fault.endswith("since the last unit: PermissionDenied (1 in all)")


def test_a_troubled_worker_rests_only_after_a_success_that_began_in_the_round(paxoskv_node):
    events = []
    with sync.connect(paxoskv_node.endpoints) as kv:
        worker = Worker(kv, "w", 0, events.append)
        steps = iter([lambda: worker.orders.put(1), [].pop, lambda: None, lambda: worker.orders.put(0)])
        worker.repeat(lambda: next(steps)())
    assert [type(event) for event in events] == [Raised, Done, Rested]


@pytest.mark.parametrize("kind", [BadWork, IndexError])
def test_the_log_leaves_out_only_the_failures_that_are_planned(kind):
    assert is_unplanned(logging.makeLogRecord({"exc_info": (kind, kind(), None)})) == (kind is not BadWork)


def test_one_stuck_worker_is_a_stall_even_if_it_goes_on_later():
    ledger = Ledger()
    ledger.expect(2, 100)
    ledger.add(Done("w", 110))
    ledger.add(Rested("w"))
    assert not ledger.has_stalled(110 + STALL_S)
    assert ledger.has_stalled(111 + STALL_S)
    ledger.add(Done("w", 111 + STALL_S))
    ledger.add(Rested("w"))
    [fault] = ledger.faults_so_far([], 112 + STALL_S)
    assert fault.startswith("stalled")


def test_the_rest_between_rounds_is_no_stall():
    ledger = Ledger()
    for began_s in (0, 1000):
        ledger.expect(1, began_s)
        ledger.add(Done("w", began_s + 1))
        ledger.add(Rested("w"))
        assert not ledger.has_stalled(began_s + 999)


@pytest.mark.parametrize(
    ("kind", "is_documented", "is_in_doubt"),
    [
        (paxoskv.SessionExpired, True, True),
        (paxoskv.NoAnswer, True, False),
        (paxoskv.GuardFailed, True, False),
        (paxoskv.NotHeld, False, False),
        (paxoskv.InternalError, False, False),
        (TimeoutError, False, False),
    ],
)
def test_only_the_errors_of_an_outage_count_as_documented(kind, is_documented, is_in_doubt):
    event = raised("w", 0, kind("why"))
    assert (event.is_documented, event.is_in_doubt) == (is_documented, is_in_doubt)


@pytest.mark.parametrize(
    ("record", "documented"),
    [
        ({"exc_info": (IndexError, IndexError(), None)}, [False]),
        ({"msg": "campaigning again: %s", "args": (paxoskv.Unavailable("why"),)}, [True]),
        ({"name": "paxoskv.client.losses"}, [True]),
        ({"levelno": logging.ERROR}, [False]),
        ({"msg": "still waiting"}, []),
    ],
)
def test_an_error_that_is_only_logged_is_reported_too(record, documented):
    events = []
    LoggedErrors(events.append).handle(logging.makeLogRecord({"levelno": logging.WARNING} | record))
    assert [event.is_documented for event in events] == documented


@pytest.mark.parametrize("names", [WORKLOADS, BAD_WORK, RECIPES], ids=["endurance", "troubles", "growth"])
def test_no_recipe_is_left_out(names):
    results = {"Claim", "Contender", "Hit", "Item", "JobRun", "Schedule", "Task"}
    assert set(recipes.__all__) - results <= {name.removeprefix("troubled ").split(".")[0] for name in names}


def twice(method):
    return lambda *arguments: [method(*arguments), method(*arguments)][-1]


@pytest.mark.parametrize(
    ("name", "owner", "attribute", "broken", "fault"),
    [
        ("Counter", sync.Counter, "add", twice, "doubled work"),
        ("Counter", sync.Counter, "add", lambda _: sync.Counter.value, "lost work"),
        ("Counter", sync.Counter, "add", lambda _: lambda _: [].pop(), "undocumented IndexError"),
        ("Queue.claim", sync.Queue, "put", twice, "doubled work"),
        ("Queue.get", sync.Queue, "put", lambda put: lambda queue, value: put(queue, value[1:]), "lost work"),
        ("RateLimiter", sync.RateLimiter, "hit", twice, "doubled work"),
        ("RateLimiter", sync.RateLimiter, "hit", lambda _: lambda *_: paxoskv.Hit(False, 0, 1), "lost work"),
        ("PeriodicJob", sync.PeriodicJob, "run", lambda _: lambda *_: False, "lost work"),
        ("PeriodicJob", sync.PeriodicJob, "run", lambda _: lambda _, work: twice(work)(), "doubled work"),
        ("Barrier", sync, "Barrier", lambda _: lambda *_, parties: nullcontext(), "a party went on"),
    ],
)
def test_a_workload_notices_a_broken_recipe(name, owner, attribute, broken, fault, paxoskv_node, monkeypatch):
    monkeypatch.setattr(owner, attribute, broken(getattr(owner, attribute)))
    events = []
    with sync.connect(paxoskv_node.endpoints) as kv:
        for place in reversed(range(WORKERS)):  # In this order, a worker that puts comes before one that only takes.
            worker = Worker(kv, name, place, events.append)
            worker.orders.put(2)
            worker.orders.put(0)
            worker.run(QUICK[name])
    [found] = faults_of(events, outages=[])
    assert found.startswith(fault)


@pytest.mark.parametrize(
    ("broken", "faults"),
    [(lambda put: put, []), (twice, ["doubled work"]), (lambda put: lambda queue, _: put(queue, "?"), ["lost work"])],
)
def test_the_store_shows_how_often_the_troubled_queue_has_finished_an_item(broken, faults, paxoskv_node, monkeypatch):
    monkeypatch.setattr(bad_work, "BAD_ITEMS", 0)
    monkeypatch.setattr(sync.Queue, "put", broken(sync.Queue.put))
    events = []
    with sync.connect(paxoskv_node.endpoints) as kv:
        worker = Worker(kv, "w", 0, events.append)
        worker.orders.put(1)
        worker.orders.put(0)
        worker.run(bad_work.delayed_items)
        events += finished_items(kv, "w")
    assert [fault.partition(":")[0] for fault in faults_of(events)] == faults


@pytest.mark.cluster
@pytest.mark.long
def test_a_short_run_uses_every_recipe_before_and_after_a_kill_and_the_end_of_sessions(tmp_path):
    """The release's step `endurance` has all troubled workloads and the fleet, with the machine to itself.

    Beside other tests, they leave the nodes too little processor time to restart, or to keep the fleet's locks.
    """
    faulthandler.cancel_dump_traceback_later()  # The troubles take minutes, and each wait has its own deadline.
    troubled = ["troubled Lock", "troubled Queue"]
    options = ["--units=8", "--rounds=1", "--session-s=10", "--seed=1", f"--dir={tmp_path}"]
    options += [f"--only={name}" for name in (*QUICK, *troubled)]
    done = subprocess.run(
        [sys.executable, "-m", "scripts.endurance", *options], cwd=ROOT, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr
    rows = re.findall(r"^([^\d\n]+?) +(\d+) .* s$", done.stdout, re.MULTILINE)
    units = {name: int(count) for name, count in rows}
    for name in QUICK:
        assert units[name] >= 8
        assert units[f"idle {name}"] == 2 * WORKERS
    assert all(units[name] for name in troubled)
    assert "Killed leaders: 1. A node was missing" in done.stdout
    assert f"Killed clusters: 1. Killed leaders: 1. Killed workers: {len(troubled)}." in done.stdout
    assert list(tmp_path.iterdir()) == []


@pytest.mark.cluster
def test_a_stall_ends_the_run_with_a_failure_and_removes_its_cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(judge, "STALL_S", 0)
    monkeypatch.setenv("PAXOSKV_SESSION_IDLE_S", "600")  # The run sets it, and the fixture then restores it.
    monkeypatch.chdir(ROOT)
    result = CliRunner().invoke(main, ["--only=Lock", f"--dir={tmp_path}"], catch_exceptions=False)
    assert result.exit_code == 1
    assert "FAULT idle Lock: stalled" in result.stdout
    assert list(tmp_path.iterdir()) == []
