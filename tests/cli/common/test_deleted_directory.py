"""A shell may stand in a directory that was deleted. Only commands that need it fail, and they say why."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.conftest import Call

REASON = "the working directory was deleted"


@pytest.fixture
def command(call: Call, paxoskv_node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Call:
    (gone := tmp_path / "gone").mkdir()
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", paxoskv_node.endpoints)
    monkeypatch.chdir(gone)
    gone.rmdir()
    return lambda *words: call(*words)


@pytest.mark.parametrize(
    "line",
    [
        *("simulate --seed 1 --save plan.json", "backup ../copy.db", "export --file keys", "txn script", "import keys"),
        "node --node 1 --cluster 1=127.0.0.1:1 --bootstrap --dir data",
    ],
)
def test_a_relative_path_is_refused_with_the_reason(command: Call, line: str) -> None:
    outcome = command(*line.split())
    assert (outcome.code, REASON in outcome.err) == (2, True), outcome.err


def test_absolute_paths_keep_their_results(command: Call, tmp_path: Path) -> None:
    assert command("backup", str(tmp_path / "copy.db"), "--timeout", "60").code == 0
    missing = command("txn", str(tmp_path / "script"))
    assert (missing.code, REASON in missing.err) == (2, False)
