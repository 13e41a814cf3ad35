"""The manual's procedures beside a fleet: the judge, clients that meet a broken promise, and short runs."""

from __future__ import annotations

import asyncio
import faulthandler
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from paxoskv import sync
from scripts.cluster import wait_for
from scripts.endurance.events import MESSAGE, Held, Kept, Put, Raised, Seen
from scripts.endurance.fleet import clients, judge
from scripts.endurance.fleet.deployment import PREFIX
from scripts.endurance.fleet.procedures import PROCEDURES
from scripts.endurance.judge import Ledger
from scripts.release.__main__ import ROOT

KEPT = Kept("w", 0)
IN_DOUBT = Raised("w", 10, 11, "OutcomeUnknown", "", is_documented=True, is_in_doubt=True)


def ledger_of(events):
    ledger = Ledger()
    for event in events:
        ledger.add(event)
    return ledger


def faults_of(events):
    ledger = ledger_of(events)
    general = ledger.faults_so_far([judge.interruption(10, 12)], 0)
    return [*general, *judge.faults_so_far(ledger), *judge.faults_at_end(ledger, clients=1)]


def puts(*revisions):
    return [Put("w", 0, revision, 10, 11) for revision in revisions]


def seen(*revisions):
    return [Seen("w", 0, revision) for revision in revisions]


def term(began_s, ended_s):
    return Held("w", began_s, ended_s, 1, 1)


@pytest.mark.parametrize(
    ("events", "fault"),
    [
        ([IN_DOUBT], "lost lock"),
        ([KEPT, Raised("w", 10, 11, "LeaseLost", "", is_documented=True)], "LeaseLost"),
        ([KEPT, Raised("w", 10, 11, f"{MESSAGE}paxoskv.client.losses", "lost", is_documented=True)], MESSAGE),
        ([KEPT, term(10, 11), term(10.9, 12), IN_DOUBT], "too many holders"),
        ([KEPT, *puts(1, 2, 3), *seen(1, 3), IN_DOUBT], "missed event"),
        ([KEPT, *puts(1, 2), *seen(1), IN_DOUBT], "missed event"),
        ([KEPT, *puts(1)], "missed event"),
        ([KEPT, *puts(1, 2), *seen(1, 2, 2)], "an event came twice"),
        ([KEPT, *puts(1, 2), *seen(2, 1)], "an event came twice or out of order"),
        ([KEPT, *puts(1), *seen(1, 2)], "doubled work"),
        ([KEPT, Raised("w", 13, 14, "Unavailable", "", is_documented=True)], "Unavailable on a healthy cluster"),
        ([KEPT, Raised("w", 10, 11, "LoginFailed", "")], "undocumented LoginFailed"),
    ],
)
def test_the_judge_finds_a_broken_promise_even_during_an_interruption(events, fault):
    [found] = faults_of(events)
    assert found.startswith(fault)


def test_the_judge_accepts_a_put_that_times_out_during_an_interruption():
    assert faults_of([KEPT, term(10, 11), term(11, 12), *seen(1, 2, 3), *puts(1, 3), IN_DOUBT]) == []


def test_the_fleet_works_again_only_after_a_new_term_and_a_new_put_that_was_seen():
    events = [*puts(1), *seen(1), term(10, 11)]
    assert judge.works_since(ledger_of(events), 1, 9)
    assert not judge.works_since(ledger_of(events), 2, 9)
    assert not judge.works_since(ledger_of(events), 1, 10)
    assert not any(judge.works_since(ledger_of(set(events) - {one}), 1, 9) for one in events)


def test_the_longest_pause_is_that_of_one_client_and_includes_its_failed_puts():
    ends = [(0, 1), (0, 10), (1, 11), (1, 13), (0, 16), (1, 30)]
    ledger = ledger_of(Put("w", client, ended_s, ended_s - 1, ended_s) for client, ended_s in ends)
    assert judge.longest_pause_s(ledger, 10, 20) == 6


@pytest.mark.parametrize("is_blocking", [False, True], ids=["asyncio", "blocking"])
@pytest.mark.parametrize("is_robbed", [False, True], ids=["kept", "lost"])
def test_a_client_shows_whether_it_has_kept_its_lock(is_blocking, is_robbed, paxoskv_redirect, monkeypatch):
    events, ending = [], threading.Event()
    monkeypatch.setattr(clients, "report", events.append)
    with sync.connect(paxoskv_redirect.endpoints) as kv, ThreadPoolExecutor(1) as threads:
        if is_blocking:
            client = threads.submit(clients.blocking_client, 0, 0, ending)
        else:
            client = threads.submit(asyncio.run, clients.asyncio_client(0, 0, ending))
        try:
            wait_for("the client's work", lambda: judge.works_since(ledger_of(events), 1, 0))
            if is_robbed:
                kv.delete_range(f"{PREFIX}locks/")
        finally:
            ending.set()
        client.result()
    faults = faults_of(events)
    assert "lost lock: client 0 (1 in all)" in faults if is_robbed else faults == []


@pytest.mark.cluster
@pytest.mark.parametrize("only", ["new CA", pytest.param("fleet", marks=pytest.mark.long)])
def test_a_small_fleet_keeps_its_locks_and_the_run_removes_its_cluster(only, tmp_path):
    faulthandler.cancel_dump_traceback_later()  # The procedures take minutes, and each wait has its own deadline.
    command = [sys.executable, "-m", "scripts.endurance", f"--only={only}", "--clients=2", f"--dir={tmp_path}"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert [name for name in PROCEDURES if name in done.stdout] == ([only] if only in PROCEDURES else [*PROCEDURES])
    assert "Locks kept: 2 of 2." in done.stdout
    assert list(tmp_path.iterdir()) == []
