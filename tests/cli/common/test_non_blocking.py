"""Standard streams that another program has left non-blocking."""

from __future__ import annotations

import asyncio
import io
import os
import select
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest

from paxoskv.cli.common import output
from paxoskv.cli.common.options import make_input_wait
from paxoskv.cli.locks import lock_holders
from tests.cli.conftest import PATIENCE_S, Shell
from tests.support import eventually

Pipe = tuple[io.FileIO, io.FileIO]


@pytest.fixture
def pipe() -> Iterator[Pipe]:
    reader, writer = os.pipe()
    os.set_blocking(reader, False)
    os.set_blocking(writer, False)
    with io.FileIO(reader) as reading, io.FileIO(writer, "w") as writing:
        yield reading, writing


async def run(shell: Shell, *words: str, **streams: io.FileIO) -> None:
    """Run a command in a process. The event loop does not start it, because uvloop would clear the streams' flags."""
    command = [sys.executable, "-m", "paxoskv", "--endpoints", shell.endpoints, "--timeout", "60", *words]
    await asyncio.to_thread(subprocess.run, command, **streams, timeout=PATIENCE_S, check=True)


def when_waiting(monkeypatch: pytest.MonkeyPatch, act: Callable[[], object]) -> None:
    """Play the other end of a stream, which acts only when the command has to wait for it."""
    wait = select.select

    def act_and_wait(*lists: list[object]) -> object:
        act()
        ready = wait(*lists, 0)
        assert any(ready), "it waits for the wrong event"
        return ready

    monkeypatch.setattr(select, "select", act_and_wait)


@pytest.mark.parametrize(
    ("command", "first", "second"),
    [
        ("put k -", b"one ", b"two"),
        ("txn", b'then\nput k "one', b' two"'),
        ("shell", b"put k 'one", b" two'\n"),
        ("import -", b'{"key": "k", "value": "one', b' two"}\n'),
    ],
)
async def test_a_pause_in_the_input_is_not_its_end(
    shell: Shell, pipe: Pipe, monkeypatch: pytest.MonkeyPatch, command: str, first: bytes, second: bytes
) -> None:
    reading, writing = pipe
    writing.write(first)
    when_waiting(monkeypatch, lambda: (writing.write(second), writing.close()))
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.FileIO(reading.fileno(), closefd=False)))
    make_input_wait()
    done = await shell(*command.split())
    assert (done.code, shell.value(b"k")) == (0, b"one two"), done.err
    assert not os.get_blocking(reading.fileno())


@pytest.mark.parametrize("name", ["stdout", "stderr"])
def test_output_waits_for_room_in_a_full_pipe(pipe: Pipe, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    reading, writing = pipe
    received, data = bytearray(), os.urandom(1 << 20)
    when_waiting(monkeypatch, lambda: received.extend(reading.readall()))
    with open(writing.fileno(), "w", closefd=False) as stream:
        monkeypatch.setattr(sys, "stdout", stream)
        monkeypatch.setattr(sys, "stderr", stream)
        with output.guarded():
            getattr(sys, name).buffer.write(data)
    assert received + reading.readall() == data
    assert not os.get_blocking(writing.fileno())


async def test_a_real_process_reads_its_input_to_the_end(shell: Shell, pipe: Pipe) -> None:
    reading, writing = pipe
    writing.write(b"one ")
    process = asyncio.create_task(run(shell, "put", "k", "-", stdin=reading))
    try:
        await eventually(lambda: not any(select.select([reading], [], [], 0)), PATIENCE_S)
        writing.write(b"two")
    finally:
        writing.close()
        await process
    assert shell.value(b"k") == b"one two"


@pytest.mark.parametrize(("typed", "is_freed"), [(b"what\nYes\n", True), (b"n\n", False), (b"\n", False)])
def test_a_question_waits_for_its_answer(monkeypatch: pytest.MonkeyPatch, typed: bytes, is_freed: bool) -> None:
    keyboard, terminal = os.openpty()
    os.set_blocking(terminal, False)
    wait = select.select
    with open(keyboard, "wb", buffering=0) as keys, open(terminal) as stream:
        when_waiting(monkeypatch, lambda: (keys.write(typed), wait([terminal], [], [], PATIENCE_S)))
        monkeypatch.setattr(sys, "stdin", stream)
        make_input_wait()
        if is_freed:
            lock_holders._confirm(b"db", [])
        else:
            with pytest.raises(lock_holders.Failure, match="nothing was freed"):
                lock_holders._confirm(b"db", [])


@pytest.mark.parametrize("words", [["lock", "db"], ["elect", "db", "me"]])
async def test_a_command_under_a_lock_gets_the_streams_as_they_were(shell: Shell, pipe: Pipe, words: list[str]) -> None:
    reading, writing = pipe
    command = sys.executable, "-S", "-c", "import os; print([os.get_blocking(fd) for fd in range(3)])"
    await run(shell, *words, "--", *command, stdin=reading, stdout=writing, stderr=writing)
    assert [os.get_blocking(end.fileno()) for end in pipe] == [False, False]
    assert b"[False, False, False]" in reading.readall()
