"""However an export ends early, no reader mistakes its output for a whole export."""

from __future__ import annotations

import asyncio
import json
import os
import select
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from paxoskv.cli.common import failures
from paxoskv.cli.migration.import_parser import BadLine, CutOff
from paxoskv.net import protocol
from tests.cli.conftest import Shell, Spawn, ending, feed
from tests.cli.migration.parsing import read
from tests.client.fake import Action, hold, refuse, serve
from tests.programs import needs
from tests.support import eventually

LINE_BYTES = 256
"""Pipes and disks fill up at multiples of this, and so at the ends of lines."""
KEYS = 1500


@pytest.fixture
def filled(shell: Shell) -> Shell:
    """A store with several pages of keys, whose lines are all equally long."""

    def value(number: int) -> bytes:
        line = {"key": "k0000", "value": "", "created": number, "modified": number, "version": 1, "lease": 0}
        return b"v" * (LINE_BYTES - len(json.dumps(line) + "\n"))

    shell.seed({b"k%04d" % number: value(number) for number in range(1, KEYS + 1)})
    return shell


def after_one_page(shell: Shell, action: Action) -> None:
    shell.nodes[0].plan["range"].append(serve)
    for node in shell.nodes:
        node.always["range"] = action


def assert_cut_off(output: bytes) -> None:
    with pytest.raises(json.JSONDecodeError):
        json.loads(output.splitlines()[-1])
    with pytest.raises(CutOff):
        read(output)


@pytest.fixture
async def failed(filled: Shell) -> bytes:
    """The output of an export whose second page was refused."""
    after_one_page(filled, refuse(protocol.BAD_REQUEST))
    outcome = await filled("export")
    assert outcome.code == failures.USAGE
    return outcome.out


@pytest.mark.parametrize("form", ["text", "json"])
async def test_a_whole_export_has_one_line_for_each_key(filled: Shell, form: str) -> None:
    lines = (await filled("export", "-o", form)).out.splitlines(keepends=True)
    assert [(len(line), json.loads(line)["key"]) for line in lines] == [
        (LINE_BYTES, f"k{number:04}") for number in range(1, KEYS + 1)
    ]


async def test_import_says_that_the_export_was_cut_off_and_writes_nothing(
    shell: Shell, failed: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert_cut_off(failed)
    feed(monkeypatch, failed)
    outcome = await shell("import", "-", "--prefix", "copy/")
    assert (outcome.code, "the export was cut off" in outcome.err) == (2, True)
    assert (shell.keys(b"copy/"), "Nothing was imported" in outcome.err) == ([], True)
    assert "--from-line" not in outcome.err, "another export has other lines"


@needs("jq")
def test_jq_refuses_a_failed_export(failed: bytes) -> None:
    done = subprocess.run(["jq", "empty"], input=failed, capture_output=True, check=False)
    assert (done.returncode != 0, b"Unfinished JSON" in done.stderr) == (True, True)


async def test_with_json_the_error_is_a_line_that_import_refuses(filled: Shell) -> None:
    after_one_page(filled, refuse(protocol.BAD_REQUEST))
    output = (await filled("export", "-o", "json")).out
    *entries, error = map(json.loads, output.splitlines())
    assert (len(entries) > 0, list(error)) == (True, ["error", "code"])
    with pytest.raises(CutOff, match="an export that failed"):
        read(output)


@pytest.mark.parametrize(
    ("number", "options"),
    [(signal.SIGINT, "-o json"), (signal.SIGTERM, "-o json"), (signal.SIGHUP, "--file -"), (signal.SIGKILL, "")],
)
async def test_a_signal_between_pages_leaves_an_open_line(
    filled: Shell, spawn: Spawn, tmp_path: Path, number: int, options: str
) -> None:
    after_one_page(filled, hold)
    with (path := tmp_path / "export").open("wb") as file:
        process = await spawn("export", *options.split(), stdout=file.fileno())
    await eventually(lambda: any(node.held for node in filled.nodes), within_s=60)
    process.send_signal(number)
    await ending(process)
    assert_cut_off(path.read_bytes())


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
async def test_a_signal_at_a_full_pipe_leaves_an_open_line(filled: Shell, spawn: Spawn, number: int) -> None:
    reader, writer = os.pipe()
    with open(reader, "rb") as output:  # noqa: ASYNC230
        try:
            process = await spawn("export", stdout=writer)
            await eventually(lambda: not select.select([], [writer], [], 0)[1], within_s=60)
        finally:
            os.close(writer)
        process.send_signal(number)
        assert (await ending(process))[0] == -number
        assert_cut_off(output.read())


@pytest.mark.linux
@pytest.mark.parametrize("room", [20 * LINE_BYTES - 1, 20 * LINE_BYTES, 20 * LINE_BYTES + 1])
async def test_a_disk_that_fills_up_leaves_an_open_line(filled: Shell, tmp_path: Path, room: int) -> None:
    command = "prlimit", f"--fsize={room}", sys.executable, "-B", "-m", "paxoskv", "export", "--timeout", "60"
    with (path := tmp_path / "export").open("wb") as file:
        process = await asyncio.create_subprocess_exec(*command, "--endpoints", filled.endpoints, stdout=file)
    assert (await ending(process))[0] == failures.OUTPUT_LOST
    assert_cut_off(path.read_bytes())


def test_a_line_that_is_cut_anywhere_is_called_cut_off() -> None:
    line = json.dumps({"key": 'é😀"}\\\n', "value": "{", "lease": 0, "expires": True, "ttl_s": 1.5e-7})
    for end in range(1, len(line)):
        with pytest.raises(CutOff, match="line 2"):
            read(f"{line}\n{line[:end]}")


@pytest.mark.parametrize("line", ['{"key": "a", value: "1"}', '{"key": "a", "value": "1"}x', '{"key": "a}\n', "word"])
def test_a_mistake_in_the_last_line_is_not_called_cut_off(line: str) -> None:
    with pytest.raises(BadLine) as refused:
        read(line)
    assert not isinstance(refused.value, CutOff)


async def test_import_fails_after_an_export_that_failed_at_once(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    shell.nodes[0].always["range"] = refuse(protocol.BAD_REQUEST)
    feed(monkeypatch, (await shell("export")).out)
    outcome = await shell("import", "-")
    assert (outcome.code, "the input has no keys" in outcome.err) == (1, True)
