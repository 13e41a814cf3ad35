"""SIGTERM or SIGINT ends a command whose reader has stopped reading, and no event loop leaves its handlers behind."""

from __future__ import annotations

import asyncio
import os
import select
import signal
import sys
from asyncio.subprocess import Process
from collections.abc import Iterator
from pathlib import Path

import pytest

import paxoskv
from paxoskv.cli.common.async_runner import run_loop
from paxoskv.cli.migration.import_parser import CutOff
from paxoskv.launcher.node_process_signals import _state_letter
from tests.cli.conftest import PATIENCE_S, Shell, Spawn, ending
from tests.cli.migration.parsing import read
from tests.support import PortLease, eventually

LARGE = "v" * 120_000
"""More than a pipe holds."""


@pytest.fixture
def pipe() -> Iterator[int]:
    """A pipe that nobody reads."""
    reader, writer = os.pipe()
    yield writer
    os.close(reader)
    os.close(writer)


def has_room(pipe: int) -> bool:
    return bool(select.select([], [pipe], [], 0)[1])


async def until_asleep(process: Process) -> None:
    """Wait until a process sleeps in a system call, which a signal then interrupts.

    If a signal comes in the microseconds before such a call, Python runs its handler only after the call has returned.
    """
    await eventually(lambda: _state_letter(process.pid) == "S", within_s=60)


async def until_stalled(process: Process, pipe: int) -> None:
    await eventually(lambda: not has_room(pipe), within_s=60)
    await until_asleep(process)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP, signal.SIGKILL])
async def test_a_signal_ends_a_stalled_backup_and_leaves_no_copy(
    spawn: Spawn, pipe: int, paxoskv_node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    async with paxoskv.connect(paxoskv_node.endpoints, timeout_s=60) as kv:
        await kv.put("large", LARGE)
    (scratch := tmp_path / "scratch").mkdir()
    monkeypatch.setenv("TMPDIR", str(scratch))
    process = await spawn("backup", "-", "--endpoints", paxoskv_node.endpoints, stdout=pipe)
    await until_stalled(process, pipe)
    process.send_signal(number)
    assert ((await ending(process))[0], os.listdir(scratch)) == (-number, [])


@pytest.mark.parametrize(
    ("line", "code"),
    [("elect --listen e", 130), *((line, -signal.SIGTERM) for line in ("get large", "range large -o json", "export"))],
)
async def test_sigterm_ends_a_command_that_waits_for_its_reader(
    shell: Shell, spawn: Spawn, pipe: int, line: str, code: int
) -> None:
    """Its messages go into the same pipe."""
    shell.seed({b"large": LARGE.encode()})
    if line.startswith("elect"):
        await spawn("elect", "e", LARGE, stdout=asyncio.subprocess.DEVNULL)
    process = await spawn(*line.split(), stdout=pipe, stderr=pipe)
    await until_stalled(process, pipe)
    process.terminate()
    assert (await ending(process))[0] == code


@pytest.mark.parametrize("shares_pipe", [False, True])
@pytest.mark.parametrize("line", ["get large", "range large -o json", "watch large --initial", "elect --listen e"])
async def test_one_sigint_ends_a_command_that_waits_for_its_reader(
    shell: Shell, spawn: Spawn, pipe: int, line: str, shares_pipe: bool
) -> None:
    shell.seed({b"large": LARGE.encode()})
    if line.startswith("elect"):
        await spawn("elect", "e", LARGE, stdout=asyncio.subprocess.DEVNULL)
    process = await spawn(*line.split(), stdout=pipe, **({"stderr": pipe} if shares_pipe else {}))
    await until_stalled(process, pipe)
    process.send_signal(signal.SIGINT)
    code, _, messages = await ending(process)
    assert (code, "Traceback" in messages) == (130, False)


async def test_one_sigint_ends_a_command_whose_error_waits_for_its_reader(spawn: Spawn, pipe: int) -> None:
    process = await spawn("get", "key", LARGE, stderr=pipe)
    await until_stalled(process, pipe)
    process.send_signal(signal.SIGINT)
    assert (await ending(process))[0] == 130


async def test_one_sigint_ends_a_command_outside_a_loop_whose_error_output_is_full(
    spawn: Spawn, pipe: int, tmp_path: Path
) -> None:
    while has_room(pipe):
        os.write(pipe, bytes(select.PIPE_BUF))
    os.mkfifo(script := tmp_path / "script")
    process = await spawn("txn", str(script), stderr=pipe)
    with await asyncio.to_thread(script.open, "wb"):  # This returns when the command has opened it too.
        await until_asleep(process)
        process.send_signal(signal.SIGINT)
        assert (await ending(process))[0] == 130


async def test_an_export_that_sigint_has_cut_cannot_be_imported(shell: Shell, spawn: Spawn) -> None:
    shell.seed({b"k%d" % number: b"v" * 1000 for number in range(200)})
    reader, writer = os.pipe()
    with os.fdopen(reader, "rb") as output:
        with os.fdopen(writer, "wb"):
            process = await spawn("export", stdout=writer)
            await until_stalled(process, writer)
        process.send_signal(signal.SIGINT)
        assert (await ending(process))[0] == 130
        with pytest.raises(CutOff):
            read(output.read())


async def test_the_shell_prints_into_its_pipe_again_after_ctrl_c(shell: Shell, tmp_path: Path) -> None:
    shell.seed({b"large": LARGE.encode(), b"small": b"still printing"})
    (reader, writer), (keyboard, terminal) = os.pipe(), os.openpty()
    with (
        os.fdopen(reader, "rb") as output,
        os.fdopen(writer, "wb") as ours,
        os.fdopen(keyboard, "wb", 0) as keys,
        os.fdopen(terminal),
    ):
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "paxoskv", "shell", "--endpoints", shell.endpoints, "--timeout", "60"),
            stdin=terminal,
            stdout=writer,
            stderr=asyncio.subprocess.PIPE,
            env=os.environ | {"XDG_STATE_HOME": str(tmp_path), "TERM": "dumb"},
        )
        try:
            keys.write(b"range large\n")
            await until_stalled(process, writer)
            ours.close()
            process.send_signal(signal.SIGINT)
            assert await asyncio.wait_for(process.stderr.readline(), PATIENCE_S) == b"\n", "it ends the line of ^C"
            keys.write(b"get small\nexit\n")
            printed = await asyncio.wait_for(asyncio.to_thread(output.read), PATIENCE_S)
        finally:
            if process.returncode is None:
                process.terminate()
            await ending(process)
    assert (b"still printing\n" in printed, LARGE.encode() in printed) == (True, False)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
async def test_a_local_cluster_stops_as_usual_although_its_reader_has_stalled(
    spawn: Spawn, pipe: int, ports: PortLease, tmp_path: Path, number: int
) -> None:
    """A service manager would take any other exit code for a failure."""
    where = "--dir", str(tmp_path / "cluster"), "--base-port", str(ports.base(nodes=1))
    process = await spawn("cluster", "up", "--nodes", "1", *where, stdout=pipe)
    while b"Ctrl-C stops it" not in (message := await asyncio.wait_for(process.stderr.readline(), PATIENCE_S)):
        assert message, "the command has ended"
    while has_room(pipe):
        os.write(pipe, bytes(select.PIPE_BUF))
    process.send_signal(number)
    assert (await ending(process))[0] == 0


async def test_sigint_stops_the_nodes_of_a_local_cluster_whose_first_line_waits_for_its_reader(
    spawn: Spawn, pipe: int, ports: PortLease, tmp_path: Path
) -> None:
    while has_room(pipe):
        os.write(pipe, bytes(select.PIPE_BUF))
    base, where = ports.base(nodes=1), ("--dir", str(tmp_path / "cluster"))
    process = await spawn("cluster", "up", "--nodes", "1", "--base-port", str(base), *where, stdout=pipe)
    try:
        async with paxoskv.connect(f"127.0.0.1:{base + 1}", timeout_s=PATIENCE_S):
            process.send_signal(signal.SIGINT)
        assert (await ending(process))[0] == 0
    finally:
        await ending(await spawn("cluster", "down", *where))


@pytest.mark.parametrize("shares_streams", [False, True])
def test_a_loop_gives_the_handlers_back(shares_streams: bool) -> None:
    def handler(*_: object) -> None:
        raise AssertionError("no signal is sent")

    before = signal.signal(signal.SIGTERM, handler)
    try:
        run_loop(asyncio.sleep(0), shares_streams=shares_streams)
        assert signal.getsignal(signal.SIGTERM) is handler
    finally:
        signal.signal(signal.SIGTERM, before)
