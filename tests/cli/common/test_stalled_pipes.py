"""SIGTERM ends a command whose reader has stopped reading, and no event loop leaves its handlers behind."""

from __future__ import annotations

import asyncio
import os
import select
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

import paxoskv
from paxoskv.cli.common.async_runner import run_loop
from tests.cli.conftest import Shell, Spawn, ending
from tests.support import eventually

LARGE = "v" * 120_000
"""More than a pipe holds."""


@pytest.fixture
def pipe() -> Iterator[int]:
    """A pipe that nobody reads."""
    reader, writer = os.pipe()
    yield writer
    os.close(reader)
    os.close(writer)


async def until_full(pipe: int) -> None:
    await eventually(lambda: not select.select([], [pipe], [], 0)[1], within_s=60)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP, signal.SIGKILL])
async def test_a_signal_ends_a_stalled_backup_and_leaves_no_copy(
    spawn: Spawn, pipe: int, paxoskv_node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    async with paxoskv.connect(paxoskv_node.endpoints, timeout_s=60) as kv:
        await kv.put("large", LARGE)
    (scratch := tmp_path / "scratch").mkdir()
    monkeypatch.setenv("TMPDIR", str(scratch))
    process = await spawn("backup", "-", "--endpoints", paxoskv_node.endpoints, stdout=pipe)
    await until_full(pipe)
    process.send_signal(number)
    assert ((await ending(process))[0], os.listdir(scratch)) == (-number, [])


@pytest.mark.parametrize("line", ["elect --listen e", "get large", "range large -o json", "export"])
async def test_sigterm_ends_a_command_that_waits_for_its_reader(
    shell: Shell, spawn: Spawn, pipe: int, line: str
) -> None:
    """Its messages go into the same pipe."""
    shell.seed({b"large": LARGE.encode()})
    if line.startswith("elect"):
        await spawn("elect", "e", LARGE, stdout=asyncio.subprocess.DEVNULL)
    process = await spawn(*line.split(), stdout=pipe, stderr=pipe)
    await until_full(pipe)
    process.terminate()
    assert (await ending(process))[0] != 0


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
