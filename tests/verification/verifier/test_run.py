"""Whole runs on real processes: a sound cluster passes, a lie fails, and the command says so with its exit code."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

import pytest

from paxoskv import PutResult, connect
from paxoskv.cli.app import run as run_command
from paxoskv.cli.verification import verify
from paxoskv.verification.checker import judge, read_history
from paxoskv.verification.verifier import watch_recorder
from paxoskv.verification.verifier.faults import FAULTS
from paxoskv.verification.verifier.run import CannotRun, Options, Run
from tests.support import processes_with, wait_for

pytestmark = pytest.mark.cluster

QUICK = "kill,pause,partition-one,loss,duplicate,garbage"
SEED = 20


Call = Callable[..., tuple[int, str, str]]


@pytest.fixture
def call(capsys: pytest.CaptureFixture[str]) -> Call:
    """Run the command in this process; return its exit code, standard output and standard error."""

    def call_now(*arguments: str) -> tuple[int, str, str]:
        code = run_command(["verify", *arguments])
        captured = capsys.readouterr()
        return code, captured.out, captured.err

    return call_now


@pytest.mark.long
def test_a_short_run_passes_and_leaves_a_history_and_a_page(tmp_path: Path) -> None:
    report, history = tmp_path / "report.html", tmp_path / "history.jsonl"
    arguments = ["--seconds", "10", "--clients", "4", "--faults", QUICK, "--seed", str(SEED), "-o", "json"]
    line = [sys.executable, "-m", "paxoskv", "verify", *arguments, "--report", str(report), "--history", str(history)]
    done = subprocess.run(line, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    document = json.loads(done.stdout)
    assert (document["passed"], document["linearizable"], document["digests_equal"]) == (True, True, True)
    assert (document["lost_writes"], document["surprises"], document["seed"]) == (0, [], SEED)
    assert document["ops"] > 0  # The run lasts a fixed time, so the number depends on the machine.
    assert sum(document["faults"].values()) >= 2
    assert set(document["faults"]) | set(document["not_run"]) == set(QUICK.split(","))
    verdict = judge(read_history(history))
    assert verdict.acceptable is True
    assert verdict.operations == document["ops"]
    assert "paxoskv verify: passed" in report.read_text(encoding="utf-8")


class Liar:
    """A client of the real cluster that reports every put as done and sends none."""

    def __init__(self, endpoints: Any, timeout_s: float) -> None:
        self._client = connect(endpoints, timeout_s=timeout_s)

    async def __aenter__(self) -> Liar:
        await self._client.__aenter__()
        return self

    async def __aexit__(self, *error: Any) -> None:
        await self._client.__aexit__(*error)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)

    async def put(self, key: bytes, value: bytes) -> PutResult:
        seen = await self._client.get(key)
        return PutResult(seen.revision, seen.slot, seen.ballot)


def test_a_cluster_that_lies_fails_the_run_and_everything_is_kept(call, tmp_path, monkeypatch):
    """Puts are acknowledged and not written. A verdict is worthless unless the judge sees that."""
    monkeypatch.setattr(verify, "Run", partial(Run, make_client=Liar))
    monkeypatch.setattr(watch_recorder, "SETTLE_TIMEOUT_S", 1.0)  # the events of those puts never come
    directory = tmp_path / "kept"
    code, out, _ = call(
        "--seconds", "3", "--clients", "4", "--faults", "delay", "--seed", str(SEED), "--dir", str(directory)
    )
    assert code == 1
    assert out.startswith("verify: FAILED")
    assert "the history is not linearizable" in (directory / "report.html").read_text()
    assert {"report.html", "history.jsonl", "node1", "node1.log", "node1.toml"} <= set(os.listdir(directory))


def test_a_cluster_that_does_not_start_is_no_verdict(call: Call, tmp_path: Path) -> None:
    no_python = shutil.which("false")
    assert no_python is not None
    code, out, err = call("--seconds", "1", "--dir", str(tmp_path / "run"), "--other-build", no_python)
    assert (code, out) == (3, "")
    assert "node 1 does not start" in err


def test_the_history_lies_beside_the_report(call: Call, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As the help says; it was left in a directory for temporary files."""
    written = []

    def torment(_: Options, *files: Path) -> NoReturn:
        written.extend(files)
        raise CannotRun("that is all")

    monkeypatch.setattr(verify, "_run", torment)
    call("--report", str(tmp_path / "monday.html"), "--dir", str(tmp_path / "new"))
    assert written == [tmp_path / "history.jsonl", tmp_path / "monday.html"]


def test_ctrl_c_ends_everything(tmp_path: Path) -> None:
    mark = f"interrupted-{os.getpid()}-{tmp_path.name}"
    line = [sys.executable, "-m", "paxoskv", "verify", "--seconds", "100", "--dir", str(tmp_path / "run")]
    process = subprocess.Popen(
        line, env={**os.environ, "VERIFY_TEST_MARK": mark}, stderr=subprocess.PIPE, stdout=subprocess.PIPE
    )
    try:
        wait_for(lambda: len(processes_with("VERIFY_TEST_MARK", mark)) >= 5)  # itself, the proxies, three nodes
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=60)
    finally:
        process.kill()
        process.communicate()
    assert process.returncode == 130
    wait_for(lambda: processes_with("VERIFY_TEST_MARK", mark) == {})


def test_the_list_names_every_fault(call: Call) -> None:
    code, out, _ = call("--faults", "list")
    assert code == 0
    assert [line.split()[0] for line in out.splitlines()[1:]] == list(FAULTS)
    code, out, _ = call("--faults", "list", "-o", "json")
    assert code == 0
    assert [fault["name"] for fault in json.loads(out)["faults"]] == list(FAULTS)


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        (["--faults", "kill,earthquake"], "there is no fault 'earthquake'"),
        (["--nodes", "4"], "'4' is not one of '3', '5'"),
        (["--seconds", "0"], "--seconds"),
        (["--exhaustive", "bits"], "--exhaustive"),
        (["--history", "/no/such/directory/h.jsonl"], "cannot write /no/such/directory/h.jsonl"),
        (["--report", "/no/such/directory/r.html"], "cannot write /no/such/directory/r.html"),
    ],
)
def test_invalid_arguments_are_refused(call: Call, arguments: list[str], complaint: str) -> None:
    code, out, err = call(*arguments)
    assert (code, out) == (2, "")
    assert complaint in err


def test_a_directory_with_something_in_it_is_not_used(call: Call, tmp_path: Path) -> None:
    (tmp_path / "mine").write_text("precious")
    code, _, err = call("--dir", str(tmp_path))
    assert code == 2
    assert "is not empty" in err
    assert (tmp_path / "mine").read_text() == "precious"
