"""Output that cannot be written: the command's effect remains, and the exit code says so."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from paxoskv.cli.app import run
from paxoskv.cli.common import failures, output
from paxoskv.net import protocol
from tests.cli.conftest import Shell, Spawn, ending
from tests.client.fake import refuse

FULL = Path("/dev/full")

FORMS = pytest.mark.parametrize("form", ["text", "json"])


@pytest.fixture
def unread_pipe() -> Iterator[int]:
    """A pipe whose reader has left."""
    reader, writer = os.pipe()
    os.close(reader)
    try:
        yield writer
    finally:
        os.close(writer)


@pytest.fixture
def full_disk() -> Iterator[int]:
    """A file that takes nothing."""
    if not FULL.exists():
        pytest.skip("no device here plays a full disk")
    with FULL.open("wb") as file:
        yield file.fileno()


@FORMS
async def test_a_write_whose_reader_has_left_is_not_called_a_failure(
    shell: Shell, spawn: Spawn, unread_pipe: int, form: str
) -> None:
    code, _, err = await ending(await spawn("put", "k", "v", "-o", form, stdout=unread_pipe))
    assert (code, err) == (failures.UNREAD, "")
    assert shell.value(b"k") == b"v"


@pytest.mark.parametrize("arguments", [["delete", "k"], ["range", ""], ["get", "k"], ["--help"], ["--version"]])
async def test_a_command_exits_quietly_if_its_output_pipe_is_closed(
    shell: Shell, spawn: Spawn, unread_pipe: int, arguments: list[str]
) -> None:
    shell.seed({b"k": b"v" * 100_000})
    code, _, err = await ending(await spawn(*arguments, stdout=unread_pipe))
    assert (code, err) == (failures.UNREAD, "")


@FORMS
async def test_a_full_disk_under_the_output_is_told_in_one_sentence(
    shell: Shell, spawn: Spawn, full_disk: int, form: str
) -> None:
    code, _, err = await ending(await spawn("put", "k", "v", "-o", form, stdout=full_disk))
    assert code == failures.OUTPUT_LOST
    assert err.startswith("paxoskv: cannot write the output (No space left on device); the command succeeded")
    assert err.count("\n") == 1
    assert shell.value(b"k") == b"v"


async def test_an_error_keeps_its_exit_code_when_it_cannot_be_told(shell: Shell, spawn: Spawn, full_disk: int) -> None:
    for node in shell.nodes:
        node.always["put"] = refuse(protocol.TOO_LARGE)
    code, _, _ = await ending(await spawn("put", "k", "v", "-o", "json", stdout=full_disk, stderr=full_disk))
    assert code == failures.USAGE


def test_error_output_is_flushed_after_each_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nor where Python runs unbuffered, and its own streams have no lines to wait for."""
    told = tmp_path / "told"
    with told.open("w") as out, told.open("a") as err:
        monkeypatch.setattr(sys, "stdout", out)
        monkeypatch.setattr(sys, "stderr", err)
        with output.guarded():
            sys.stderr.write("a warning\n")
            assert told.read_text() == "a warning\n"


COMMANDS = [
    *("put a b", "get a", "export", "export --file FILE", "import FILE", "backup FILE", "restore FILE", "watch a"),
    *("txn FILE", "lock a true", "elect a b true", "bench --op put", "bench --op get", "status", "doctor"),
    *("top --limit 1", "sysdump FILE", "member list", "login --user ana", "user add ana", "cluster status"),
    *("simulate --seeds 1 --faults none --jobs 1", "check FILE", "inspect FILE", "certs show", "docs"),
]


def test_no_command_needs_its_standard_streams(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Daemons and `<&- >&- 2>&-` close them; Python then has None in their places."""
    (tmp_path / "history").touch()
    monkeypatch.chdir(tmp_path)
    for name in ("stdin", "stdout", "stderr"):
        monkeypatch.setattr(sys, name, None)
    codes = {}
    for command in COMMANDS:
        with output.guarded():
            arguments = command.replace("FILE", str(tmp_path / "history")).split()
            codes[command] = run(["--endpoints", "127.0.0.1:1", "--timeout", "0.05", *arguments])
    assert {command: code for command, code in codes.items() if code == failures.BUG} == {}
    assert codes["get a"] == failures.UNAVAILABLE
