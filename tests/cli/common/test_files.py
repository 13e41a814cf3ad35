"""Files that commands write and read: - is a standard stream, and a signal leaves no draft behind."""

from __future__ import annotations

import io
import os
import signal
import stat
import subprocess
import sys
import tarfile
from contextlib import suppress
from pathlib import Path

import pytest

from tests.backup.making import machine_of, sent, verified_backup, write
from tests.cli.conftest import Call, Shell, Spawn, ending, feed
from tests.client.admin.backups import give
from tests.client.fake import hold
from tests.support import eventually, processes_with


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current one, empty."""
    path = tmp_path / "here"
    path.mkdir()
    monkeypatch.chdir(path)
    return path


async def test_a_backup_goes_into_a_pipe(shell: Shell, spawn: Spawn, folder: Path, tmp_path: Path) -> None:
    """`paxoskv backup - | gzip` packed one line of text, and made a file named -."""
    give(shell.nodes[0])
    code, out, err = await ending(await spawn("backup", "-"))
    assert (code, err.startswith("standard output: revision ")) == (0, True)
    (tmp_path / "backup").write_bytes(out)
    assert verified_backup(tmp_path / "backup").facts.revision == machine_of(1).revision
    assert os.listdir(folder) == []


async def test_export_and_sysdump_can_write_to_standard_output(shell: Shell, folder: Path) -> None:
    shell.seed({b"a": b"1"})
    assert (await shell("export", "--file", "-")).out == (await shell("export")).out != b""
    with tarfile.open(fileobj=io.BytesIO((await shell("sysdump", "-")).out)) as archive:
        assert "sysdump/status.json" in archive.getnames()
    assert os.listdir(folder) == []


def test_a_backup_is_read_from_a_pipe(
    call: Call, folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = write(tmp_path / "backup", sent(machine_of(1))).path.read_bytes()
    feed(monkeypatch, data)
    assert call("inspect", "-", "-o", "json").document["revision"] == machine_of(1).revision
    feed(monkeypatch, data)
    assert call("restore", "-", "--dir", "new", "--nodes", "1").code == 0
    assert os.listdir(folder) == ["new"]


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("backup - -o json", "cannot be combined with -o json"),
        ("simulate --seed 1 --html -", "For a file named -, write ./-"),
        ("verify --report -", "For a file named -, write ./-"),
        ("check x --html -", "For a file named -, write ./-"),
    ],
)
def test_standard_output_has_one_use(call: Call, folder: Path, line: str, problem: str) -> None:
    outcome = call(*line.split())
    assert outcome.code == 2
    assert problem in outcome.err
    assert os.listdir(folder) == []


async def test_an_empty_name_does_not_rotate_the_backups_in_the_current_folder(shell: Shell, folder: Path) -> None:
    outcome = await shell("backup", "--keep-days", "1", "")
    assert (outcome.code, "the name is empty" in outcome.err, os.listdir(folder)) == (2, True, [])


async def test_a_file_may_be_named_like_the_stream(shell: Shell, folder: Path) -> None:
    assert (await shell("export", "--file", "./-")).code == 0
    assert os.listdir(folder) == ["-"]


async def test_nothing_is_written_to_a_closed_standard_output(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    """A backup was called written, and there was none."""
    monkeypatch.setattr(sys, "__stdout__", None)
    outcome = await shell("backup", "-")
    assert (outcome.code, "standard output is closed" in outcome.err) == (2, True)


async def test_export_does_not_replace_a_pipe(shell: Shell, folder: Path) -> None:
    """An export of root to /dev/null made a file of it, for everybody."""
    os.mkfifo("pipe")
    output = os.pipe()
    for name in ("pipe", f"/dev/fd/{output[1]}"):  # as /dev/stdout is in a pipe
        assert "it is not a regular file" in (await shell("export", "--file", name)).err
    for end in output:
        os.close(end)
    assert os.listdir(folder) == ["pipe"]
    assert stat.S_ISFIFO(os.stat("pipe").st_mode)


@pytest.mark.parametrize("line", ["export --file monday.jsonl", "backup monday.db"])
async def test_a_signal_leaves_no_draft(shell: Shell, spawn: Spawn, folder: Path, line: str) -> None:
    """`timeout` sends it twice at once; a job every night filled the disk with what it had left."""
    for node in shell.nodes:
        node.always |= {"range": hold, "backup": hold}
    process = await spawn(*line.split())
    await eventually(lambda: os.listdir(folder) and any(node.held for node in shell.nodes), within_s=60)
    with suppress(ProcessLookupError):  # `send_signal` would reap a process that has ended, and lose its exit code
        for _ in range(2):
            os.kill(process.pid, signal.SIGTERM)
    code, out, err = await ending(process)
    assert (code, out, err.strip()) in ((-signal.SIGTERM, b"", ""), (130, b"", ""))
    assert os.listdir(folder) == []


def test_a_signal_after_the_clean_up_ends_the_process_without_a_traceback() -> None:
    """The second one of `timeout` can come that late."""
    program = """
import atexit, signal
from paxoskv.cli.common.signals import run_to_end
atexit.register(lambda: signal.raise_signal(signal.SIGTERM))
run_to_end(list)
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (-signal.SIGTERM, b"")


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
async def test_a_signal_to_bench_also_ends_its_workers(
    shell: Shell, spawn: Spawn, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    """It went on writing for as long as --seconds said."""
    monkeypatch.setenv("BENCH_TEST_MARK", str(tmp_path))

    def load() -> list[str]:
        found = processes_with("BENCH_TEST_MARK", str(tmp_path)).values()
        return [command for command in found if "bench_worker" in command]

    process = await spawn("bench", "--op", "put", "--clients", "1", "--seconds", "600", "--warmup", "0")
    await eventually(lambda: shell.keys(b"bench/") != [], within_s=60)
    assert load() != []
    process.send_signal(number)
    await ending(process)
    await eventually(lambda: load() == [], within_s=30)
