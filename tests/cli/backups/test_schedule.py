"""`paxoskv backup --keep-days` keeps a folder, and the cluster knows when it fails or stops."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import paxoskv
from paxoskv.aio import Client
from paxoskv.backup import writer
from paxoskv.backup.schema import BackupDamaged
from paxoskv.errors import NoAnswer
from paxoskv.kv.recipe_keys import backup_job
from paxoskv.net import protocol
from tests.cli.conftest import PATIENCE_S, Call


@pytest.fixture
def run(call: Call, monkeypatch: pytest.MonkeyPatch) -> Iterator[Call]:
    """Run a line against a real node."""
    monkeypatch.setenv("PAXOSKV_NEW_PASSWORD", "correct-horse")
    with paxoskv.testing.node() as node:
        yield lambda line: call("--endpoints", node.endpoints, "--timeout", str(PATIENCE_S), *line.split())


def alarm(run: Call) -> str:
    return " ".join(one["what"] for one in run("doctor -o json").document["problems"] if "backup" in one["what"])


def test_a_backup_without_the_option_writes_nothing_and_raises_no_alarm(run: Call, tmp_path: Path) -> None:
    for _ in range(2):
        assert run(f"backup {tmp_path}/monday.db --overwrite -o json").document["revision"] == 0
    assert not alarm(run)


def test_a_failed_job_that_a_user_has_named_after_the_backups_is_only_a_note(run: Call) -> None:
    assert run("lock --once-per 86400 paxoskv-backup false").code == 1
    assert b"note: failed jobs: 'paxoskv-backup'" in run("doctor").out
    assert not alarm(run)


def test_a_user_who_may_only_back_up_is_missed(run: Call, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for line in ("user add root", "user grant root admin", "user add night"):
        assert run(line).code == 0
    monkeypatch.setenv("PAXOSKV_USER", "root")
    monkeypatch.setenv("PAXOSKV_PASSWORD", "correct-horse")
    for line in ("user enforce on", "role allow-backup nightly", "user grant night nightly"):
        assert run(line).code == 0
    nightly = f"backup --user night --keep-days 2 {tmp_path}"
    for day in (1, 2):
        (tmp_path / f"2020-01-0{day}T030000.db").touch()

    done = run(f"{nightly} -o json")
    assert (done.code, done.err, alarm(run)) == (0, "", "")
    assert sorted(os.listdir(tmp_path)) == ["2020-01-02T030000.db", Path(done.document["file"]).name]
    assert run(f"put --user night {backup_job.KEY.split()[0].decode()} forged").code == 77

    assert run(f"{nightly}/unmounted").code == 2
    assert "fail: cannot write the backup: No such file" in alarm(run)
    assert run("role allow nightly app/ --prefix").code == 0
    assert b"jobs" not in run("doctor --user night").out
    assert (run(nightly).code, alarm(run)) == (0, "")

    assert run("role forbid-backup nightly").code == 0
    assert run(nightly).code == 77
    now = time.time
    with monkeypatch.context() as later:
        later.setattr(time, "time", lambda: now() + 49 * 3600)
        assert alarm(run) == "The scheduled backups have stopped. The last good one was taken 49 hours ago"
        assert run("doctor").code == 1
        assert run("jobs forget paxoskv-backup.keep-days").code == 0
        assert not alarm(run)


def test_a_change_to_the_record_says_that_it_does_not_reach_the_schedule(run: Call, tmp_path: Path) -> None:
    name = backup_job.NAME.decode()
    assert run(f"backup --keep-days 1 {tmp_path}/unmounted").code == 2
    paused = run(f"jobs pause {name}")
    assert (paused.code, b"only its alarm" in paused.out, alarm(run)) == (0, True, "")
    as_json = run(f"jobs pause {name} -o json")
    assert (as_json.document, as_json.err) == ({"name": name}, paused.err)
    assert "only the alarm is paused" in paused.err
    assert b"alarm resumed" in run(f"jobs resume {name}").out
    assert alarm(run)
    for again in run(f"rerun {name}"), run(f"jobs rerun {name}"):
        assert (again.code, b"due again" in again.out, "starts no backup" in again.err) == (0, False, True)
        assert "paxoskv-backup.timer" in again.err
    assert "paxoskv-backup.timer" in paused.err


def test_a_backup_that_cannot_be_recorded_succeeds(run: Call, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nodes of 0.6.0 do not know the request."""
    monkeypatch.setattr(protocol, "RECORD_BACKUP", 99)
    done = run(f"backup --keep-days 1 {tmp_path}")
    assert (done.code, len(os.listdir(tmp_path))) == (0, 1)
    assert "warning: this run was not recorded" in done.err


@pytest.mark.parametrize(("error", "code"), [(BackupDamaged("a bad disk"), 5), (paxoskv.DiskFull("a bad disk"), 3)])
def test_a_first_run_that_fails_while_the_cluster_works_is_reported(run, tmp_path, monkeypatch, error, code) -> None:
    def fail(*_: object) -> None:
        raise error

    monkeypatch.setattr(writer.Backup, "check_keys", fail)
    (tmp_path / "2020-01-01T030000.db").touch()
    failed = run(f"backup --keep-days 1 {tmp_path}")
    assert (failed.code, os.listdir(tmp_path)) == (code, ["2020-01-01T030000.db"])
    assert "a bad disk" in failed.err
    assert "a bad disk" in alarm(run)


@pytest.mark.parametrize("folder", ["-", __file__])
def test_the_option_needs_a_folder(call: Call, folder: str) -> None:
    refused = call("backup", "--keep-days", "14", folder, "--endpoints", "127.0.0.1:1")
    assert (refused.code, "needs a folder" in refused.err) == (2, True)


@pytest.mark.parametrize(("error", "hints"), [(paxoskv.Unavailable, 1), (NoAnswer, 1), (paxoskv.DiskFull, 0)])
def test_a_stale_backup_is_suggested_once_and_only_if_it_may_help(run, tmp_path, monkeypatch, error, hints) -> None:
    def fail(*_: object, **__: object) -> None:
        raise error("trouble")

    monkeypatch.setattr(Client, "_backup", fail)
    failed = run(f"backup {tmp_path}/monday.db")
    assert (failed.code, failed.err.count("--consistency stale")) == (3, hints)
