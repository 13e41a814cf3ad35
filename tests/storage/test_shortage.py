"""Running out of file descriptors is not a disk failure: the process waits and then continues (R24)."""

from __future__ import annotations

import os
import resource
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from paxoskv.storage import writer as writer_module
from paxoskv.storage.async_files import Folder
from paxoskv.storage.errors import Shortage
from tests.storage.journals import Disk, slots_in, sqlite_error, vote, writing
from tests.support import eventually

pytestmark = pytest.mark.core


@contextmanager
def no_descriptors() -> Iterator[None]:
    """Let this process open nothing more."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    next_number = os.open(os.devnull, os.O_RDONLY)
    os.close(next_number)
    resource.setrlimit(resource.RLIMIT_NOFILE, (next_number, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


async def test_files_beside_the_journal_wait_for_a_descriptor(tmp_path: Path) -> None:
    folder = Folder(tmp_path)
    await folder.append("new", b"a state")
    with no_descriptors():
        for work in (folder.append("new", b"more"), folder.publish("new", "old"), folder.read("new", 0, 9)):
            with pytest.raises(Shortage, match="ulimit"):
                await work
    assert os.listdir(tmp_path) == ["new"], "who hears of a shortage takes it that nothing has happened"
    assert await folder.read("new", 0, 9) == b"a state"


async def test_a_journal_that_cannot_open_its_log_writes_when_it_can(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SQLite says only that it cannot open a file."""
    monkeypatch.setattr(writer_module, "RETRY_S", 0.001)
    async with writing(tmp_path) as (writer, reports):
        disk = Disk(monkeypatch)
        disk.errors = [sqlite_error(sqlite3.SQLITE_CANTOPEN, "SQLITE_CANTOPEN") for _ in range(20_000)]
        writer.submit(1, [vote(1)])
        await eventually(lambda: writer.stalled)
        assert "ulimit" in str(writer.stalled)
        disk.errors.clear()
        await eventually(lambda: reports.tickets == [1])
    assert reports.failures == []
    assert await slots_in(tmp_path) == {1}
