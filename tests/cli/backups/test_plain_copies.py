"""No copy of the data outlives a command that is killed or stopped twice, and none is readable by everybody."""

from __future__ import annotations

import os
import signal
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from tests.backup.making import machine_of, sent, verified_backup, write
from tests.cli.conftest import PATIENCE_S, Call, Shell, Spawn, ending, feed
from tests.client.admin.backups import STATE, give
from tests.client.fake import drop
from tests.kv.driver import Driver

PAUSING = """
import os, pkgutil, select

def pause_before(name):
    '''Let a function say that it was called, and wait until the test closes the pipe that PAUSE_FD names.'''
    owner, _, attribute = name.rpartition(".")
    function = getattr(owner := pkgutil.resolve_name(owner), attribute)

    def paused(*arguments, **keywords):
        os.write(2, f"{attribute}\\n".encode())
        while not select.select([int(os.environ["PAUSE_FD"])], [], [], 0.05)[0]:
            pass  # A signal that arrives just before the wait is handled here.
        return function(*arguments, **keywords)

    setattr(owner, attribute, paused)

for name in os.environ["PAUSES"].split():
    pause_before(name)
"""
COMMAND = "from paxoskv.__main__ import main; main()"
SEAL = "paxoskv.backup.writer.seal"


class Paused:
    """A program that waits before the given functions until `finish`."""

    def __init__(self, process: subprocess.Popen[bytes], gate) -> None:
        self.process = process
        self._gate = gate

    def reach(self, function: str) -> None:
        assert f"{function.rpartition('.')[2]}\n".encode() in iter(self.process.stderr.readline, b"")

    def finish(self) -> int:
        self._gate.close()
        self.process.communicate(timeout=PATIENCE_S)
        return self.process.returncode


@contextmanager
def paused(words: str, *functions: str, program: str = COMMAND) -> Iterator[Paused]:
    """Run a program in the folder `work`, which is also its TMPDIR, with the file `backup` as its input."""
    waiting, opening = os.pipe()
    variables = {"PAUSES": " ".join(functions), "PAUSE_FD": str(waiting), "TMPDIR": os.path.abspath("work")}
    with (
        open(waiting, "rb"),
        open(opening, "wb") as gate,
        open("backup", "rb") as backup,
        subprocess.Popen(
            [sys.executable, "-c", PAUSING + program, *words.split()],
            cwd="work",
            env=os.environ | variables,
            pass_fds=[waiting],
            stdin=backup,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
        ) as process,
    ):
        try:
            yield Paused(process, gate)
        finally:
            process.kill()


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    os.mkdir("work")
    write(Path("backup"), STATE)


@pytest.fixture
def sources(call: Call, paxoskv_node, monkeypatch: pytest.MonkeyPatch) -> None:
    """A running node, and the directory `stopped` of another."""
    founder = ("--node=1", "--cluster=1=app:7401", "--cluster-token=new")
    assert call("restore", "backup", "--dir", "stopped", *founder).code == 0
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", paxoskv_node.endpoints)


@pytest.mark.usefixtures("sources")
@pytest.mark.parametrize(
    ("words", "function"),
    [
        ("backup - --timeout 60", SEAL),
        ("recover ../stopped -", SEAL),
        ("inspect -", "paxoskv.backup.reader.check_seal"),
        ("restore - --dir ../new", "paxoskv.backup.reader.check_seal"),
    ],
)
def test_sigkill_leaves_no_copy_of_a_backup_in_a_pipe(words: str, function: str) -> None:
    with paused(words, function) as command:
        command.reach(function)
        command.process.kill()
        assert command.finish() == -signal.SIGKILL
    assert os.listdir("work") == []


@pytest.mark.usefixtures("sources")
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.parametrize(
    ("words", "working", "undoing"),
    [
        ("recover ../stopped rescued", SEAL, "paxoskv.backup.writer.BackupWriter.discard"),
        ("restore - --dir new", "paxoskv.backup.restore.mark_finished", "paxoskv.backup.restore._clear"),
    ],
    ids=["recover", "restore"],
)
def test_a_second_signal_does_not_interrupt_the_removal(words: str, working: str, undoing: str, number: int) -> None:
    with paused(words, working, undoing) as command:
        for function in (working, undoing):
            command.reach(function)
            command.process.send_signal(number)
        assert command.finish() == 130
    assert os.listdir("work") == []


@pytest.mark.usefixtures("sources")
def test_a_backup_that_is_stopped_twice_on_a_slow_disk_leaves_no_draft() -> None:
    telling = """
from paxoskv.backup.writer import BackupWriter

def give_up(self, give_up=BackupWriter.give_up):
    give_up(self)
    os.write(2, b"give_up\\n")

BackupWriter.give_up = give_up
"""
    with paused("backup monday.db --timeout 60", SEAL, program=telling + COMMAND) as command:
        for function in (SEAL, "give_up"):
            command.reach(function)
            command.process.terminate()
        assert command.finish() == 130
    assert os.listdir("work") == []


@pytest.mark.usefixtures("sources")
def test_a_blocking_backup_that_is_interrupted_leaves_no_draft() -> None:
    """The loop cancels the call a second time when the program exits. Only then does the disk go on."""
    program = """
import asyncio, paxoskv.sync
from paxoskv.sync import loop_thread

def close(self, close=asyncio.Runner.close):
    self.get_loop().call_soon(os.write, 2, b"close\\n")
    close(self)

asyncio.Runner.close, loop_thread.LINGER_S = close, 0
paxoskv.sync.connect(timeout_s=60).backup("monday.db")
"""
    with paused("", SEAL, program=program) as command:
        command.reach(SEAL)
        command.process.send_signal(signal.SIGINT)
        command.reach("close")
        assert command.finish() == -signal.SIGINT
    assert os.listdir("work") == []


@pytest.mark.usefixtures("sources")
def test_the_draft_of_an_export_is_gone_before_a_second_sigterm_can_end_the_command() -> None:
    writing, closing = "paxoskv.cli.migration.exporting._documents", "paxoskv.client.client.Client.__aexit__"
    with paused("export --file keys --timeout 60", writing, closing) as command:
        command.reach(writing)
        command.process.terminate()
        command.reach(closing)
        assert os.listdir("work") == []


@pytest.mark.parametrize("command", ["backup", "sysdump"])
@pytest.mark.parametrize(("before", "after"), [(0o644, 0o600), (0o640, 0o640)])
async def test_a_file_that_the_shell_has_opened_is_not_left_to_everybody(
    shell: Shell, spawn: Spawn, tmp_path: Path, command: str, before: int, after: int
) -> None:
    give(shell.nodes[0])
    with (tmp_path / "redirected").open("wb") as output:
        os.fchmod(output.fileno(), before)
        assert (await ending(await spawn(command, "-", stdout=output.fileno())))[0] == 0
    assert os.stat("redirected").st_mode & 0o777 == after


async def test_a_pipe_gets_only_the_attempt_that_has_succeeded(shell: Shell, spawn: Spawn, tmp_path: Path) -> None:
    for node in shell.nodes:
        give(node)
    for node in shell.nodes[1:]:
        send = node.always["part"]
        node.always["part"] = lambda connection, request, send=send: (drop if request[3] else send)(connection, request)
    code, out, _ = await ending(await spawn("backup", "-"))
    (tmp_path / "piped").write_bytes(out)
    assert (code, verified_backup(Path("piped")).facts.digest) == (0, machine_of(1).digest())


def test_a_backup_with_large_pages_that_exceeds_sqlites_cache_is_restored_from_a_pipe(call: Call, monkeypatch) -> None:
    """SQLite has opened the copy while it was empty, and must not keep the size or the page size of that time."""
    d, random = Driver(), Random(1)
    for number in range(800):
        d.put(b"%d" % number, random.randbytes(5000))
    feed(monkeypatch, write(Path("large"), sent(d.machine)).path.read_bytes())
    assert call("restore", "-", "--dir", "new", "--nodes", "1").code == 0
    assert call("inspect", "new/node1", "-o", "json").document["keys"] == 800


@pytest.fixture
def apples_sqlite(monkeypatch: pytest.MonkeyPatch) -> None:
    """It has a source id of its own, and fails once the file of a database is unlinked."""

    class Connection(sqlite3.Connection):
        def __init__(self, database, **options) -> None:
            super().__init__(database, **options)
            self.create_function("sqlite_source_id", 0, lambda: "2022-10-14 20:58:05 554764a6aapl")
            self.file = super().execute("PRAGMA database_list").fetchone()[2]

        def execute(self, *arguments):
            if self.file and not os.path.exists(self.file):
                raise sqlite3.OperationalError("disk I/O error")
            return super().execute(*arguments)

    monkeypatch.setattr(sqlite3, "connect", Connection)


@pytest.fixture
def no_signals(monkeypatch: pytest.MonkeyPatch) -> None:
    """`shell` runs a command in a thread, which cannot handle signals."""
    monkeypatch.setattr("paxoskv.cli.common.async_runner.call_on_signal", lambda *_: None)


@pytest.mark.usefixtures("apples_sqlite", "no_signals")
async def test_backups_pass_through_pipes_with_apples_sqlite(shell: Shell, call: Call, monkeypatch) -> None:
    give(shell.nodes[0])
    piped = await shell("backup", "-")
    feed(monkeypatch, piped.out)
    assert call("inspect", "-", "-o", "json").document["digest"] == machine_of(1).digest()
    for given, code in ((b"", 2), (b"no backup", 2), (piped.out[:-1], 5)):
        feed(monkeypatch, given)
        assert call("inspect", "-").code == code


@pytest.mark.usefixtures("no_signals")
async def test_a_backup_for_a_pipe_without_a_temporary_directory_names_the_variable(shell: Shell, monkeypatch) -> None:
    give(shell.nodes[0])
    with monkeypatch.context() as patch:
        patch.setattr("tempfile.tempdir", "absent")
        outcome = await shell("backup", "-")
    assert (outcome.code, outcome.out, "Set TMPDIR to a writable directory" in outcome.err) == (2, b"", True)
