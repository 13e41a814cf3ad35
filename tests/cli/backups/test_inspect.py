"""`inspect` reports what a start would find, and never changes the directory (P3, P5)."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
import sqlite3
import sys
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from paxoskv import testing
from paxoskv.backup.restore import found_node
from paxoskv.node.config import NodeConfig
from paxoskv.node.process.offline_inspection import identity_of
from paxoskv.node.process.state_salvage import rescue
from paxoskv.paxos.ballot import Ballot
from paxoskv.paxos.effects import SavePromise
from paxoskv.storage import bad_sectors
from paxoskv.storage.checkpoints import NEWEST, OLDER
from paxoskv.storage.identity import FORMATS, encode_identity
from paxoskv.storage.journal import Journal
from paxoskv.storage.startup_checks import JOURNAL_NAME, MARK_NAME, WAL_NAME
from tests.backup.making import FIRST_REVISION, machine_of, sent, verified_backup, write
from tests.cli.conftest import Call

pytestmark = pytest.mark.usefixtures("both_formats")

RELEASED = Path(__file__).parents[2] / "released"


def picture(directory: Path) -> dict[str, tuple[bytes, int]]:
    """All files, with their contents and the time of their last change."""
    return {path.name: (path.read_bytes(), path.stat().st_mtime_ns) for path in directory.iterdir()}


@pytest.fixture(scope="module")
def crashed(tmp_path_factory: pytest.TempPathFactory, both_formats: None) -> Path:
    """What a node leaves behind that was killed, its latest votes in the write-ahead log alone."""
    directory = tmp_path_factory.mktemp("crashed") / "node1"
    patient = {"election_timeout_s": 60}  # an election after a slow sync would shift the slots
    with testing.node(settings=patient) as node, node.client(timeout_s=60) as kv:
        for number in range(20):
            kv.put(f"{number}", "x" * 1000)
        shutil.copytree(node._aio._directory / "node1", directory)
    return directory


@pytest.fixture
async def restored(tmp_path: Path) -> Path:
    """A founder that has never started: a checkpoint, and a journal that continues it."""
    backup = write(tmp_path / "backup", sent(machine_of(1)))
    config = NodeConfig(node=1, directory=tmp_path / "node1", cluster={1: "127.0.0.1:7399"}, cluster_token="new")
    await found_node(backup, config.directory, config.cluster_id, 1, config.kv_limits, FIRST_REVISION)
    return config.directory


def test_a_directory_of_a_node_that_was_killed_stays_as_it_is(call: Call, crashed: Path) -> None:
    before = picture(crashed)
    assert WAL_NAME in before
    found = call("inspect", str(crashed), "-o", "json")
    assert found.code == 0, found
    told = found.document
    assert (told["sound"], told["node"], told["keys"], told["revision"]) == (True, 1, 19, 19)
    assert told["open_slots"] == [told["commit_slot"] + 1]  # the last put: this node does not know that it was chosen
    assert told["files"] == {name: len(content) for name, (content, _) in before.items()}
    assert picture(crashed) == before


def test_recover_makes_a_backup_from_a_single_surviving_node(call: Call, crashed: Path, tmp_path: Path) -> None:
    """Also the last put, which was acknowledged, although this node alone cannot know that."""
    before, path = picture(crashed), tmp_path / "backup"
    told = call("recover", str(crashed), str(path), "-o", "json").document
    assert (told["keys"], told["revision"]) == (20, 20)
    assert told["open_slots"] == [told["commit_slot"] + 1]
    backup = verified_backup(path)
    assert backup.facts.slot == told["open_slots"][0]
    assert picture(crashed) == before
    assert call("recover", str(crashed), str(path)).code == 2, "the file exists"
    assert "chosen: slots up to" in call("recover", str(crashed), str(path), "--overwrite").out.decode()
    path.chmod(0o644)
    assert (call("recover", str(crashed), str(path), "--overwrite").err, path.stat().st_mode & 0o777) == ("", 0o600)


def test_inspect_describes_the_data_directory_of_an_earlier_release(call: Call) -> None:
    found = call("inspect", str(RELEASED / "0.1.0-early" / "data"))
    assert found.code == 0, found
    assert "revision 99 at slot 113: 56 keys, 1 lease, 1 session" in found.out.decode()
    assert "sound: the node can start" in found.out.decode()


def test_the_directory_of_a_later_release_is_refused_and_not_called_damaged(
    call: Call, restored: Path, tmp_path: Path
) -> None:
    """`recover` would otherwise skip all that it cannot read, and write a backup without it."""
    later = replace(identity_of(restored / JOURNAL_NAME), format=FORMATS[-1] + 1)
    with closing(sqlite3.connect(restored / JOURNAL_NAME)) as connection, connection:
        connection.execute("UPDATE meta SET payload = ?, checksum = ? WHERE name = 'identity'", encode_identity(later))
    for found in (call("inspect", str(restored)), call("recover", str(restored), str(tmp_path / "recovered"))):
        assert (found.code, found.out) == (5, b"")
        assert f"{restored / JOURNAL_NAME} has format {later.format}, made by paxoskv" in found.err
    assert not (tmp_path / "recovered").exists()


def test_a_restored_directory_has_its_checkpoint(call: Call, restored: Path) -> None:
    told = call("inspect", str(restored), "-o", "json").document
    machine = machine_of(1)
    assert told["sound"], told
    assert (told["revision"], told["keys"]) == (FIRST_REVISION, machine.keys)
    assert [(one["file"], one["slot"]) for one in told["checkpoints"]] == [(NEWEST, machine.applied_slot)]


def flip(name: str, at: int) -> Callable[[Path], None]:
    def spoil(directory: Path) -> None:
        content = bytearray((directory / name).read_bytes())
        content[at] ^= 1
        (directory / name).write_bytes(content)

    return spoil


def change(statement: str) -> Callable[[Path], None]:
    def spoil(directory: Path) -> None:
        with closing(sqlite3.connect(directory / JOURNAL_NAME)) as connection:
            connection.execute(statement)
            connection.commit()
        (directory / MARK_NAME).unlink()  # otherwise the change shows as a difference from the write-ahead log

    return spoil


def test_inspect_shows_the_promise_and_the_latest_votes(call: Call, crashed: Path, tmp_path: Path) -> None:
    directory = shutil.copytree(crashed, tmp_path / "node1")
    told = call("inspect", str(directory), "--votes", "2", "-o", "json").document
    [last], ballot, value = told["open_slots"], told["promised"], f"{'x' * 60}... (1,000 bytes)"
    assert told["votes"] == [
        {"slot": last - 1, "ballot": ballot, "state": "chosen", "commands": [f"18 = {value}"]},
        {"slot": last, "ballot": ballot, "state": "open", "commands": [f"19 = {value}"]},
    ]
    change(f"UPDATE votes SET value = x'00' WHERE slot = {last - 2}")(directory)
    lines = call("inspect", str(directory), "--votes", "1000").out.decode().splitlines()
    lines = [line for line in lines if not line.startswith(" ")]  # Further commands of a slot have rows of their own.
    ballot = ".".join(map(str, ballot))
    assert lines[-last - 2] == f"promised: no vote in a ballot below {ballot}"
    assert [line.split()[:4] for line in lines[-3:]] == [
        [str(last - 2), "damaged"],
        [str(last - 1), ballot, "chosen", "18"],
        [str(last), ballot, "open", "19"],
    ]


def test_inspect_says_where_there_are_no_votes(call: Call, restored: Path, tmp_path: Path) -> None:
    assert "the journal holds no votes" in call("inspect", str(restored), "--votes", "5").out.decode()
    assert call("inspect", str(tmp_path / "backup"), "--votes", "5").code == 2


@pytest.mark.parametrize(("is_merged", "code"), [(True, 0), (False, 5)])
def test_inspect_and_recover_tell_a_merged_log_from_a_lost_one(call, crashed, tmp_path, is_merged, code) -> None:
    """P66: they follow the same rule as a start."""
    directory = shutil.copytree(crashed, tmp_path / "node1")
    with closing(sqlite3.connect(directory / JOURNAL_NAME)) as connection:
        if not is_merged:
            connection.execute("DELETE FROM votes WHERE slot = (SELECT max(slot) FROM votes)")
        connection.execute("SELECT count(*) FROM votes")
        connection.commit()
    assert not (directory / WAL_NAME).exists()
    assert call("inspect", str(directory)).code == code
    assert call("recover", str(directory), str(tmp_path / "backup")).code == code


@pytest.mark.parametrize(
    ("spoil", "problem"),
    [
        (change("UPDATE votes SET value = x'00' WHERE slot = 7"), "damaged or lost votes: 1, the first in slot 7"),
        (change("UPDATE meta SET payload = x'00' WHERE name = 'promise'"), "the promise row fails its checksum"),
        (lambda directory: (directory / JOURNAL_NAME).unlink(), "journal.db cannot be read"),
        (flip(JOURNAL_NAME, 3), "cannot be read"),
        (flip(WAL_NAME, 40), "damaged"),
        (lambda directory: (directory / "quarantine").write_text("it was rolled back"), "it was rolled back"),
    ],
)
def test_inspect_reports_damage_and_changes_nothing(
    call: Call, crashed: Path, tmp_path: Path, spoil, problem: str
) -> None:
    directory = tmp_path / "node1"
    shutil.copytree(crashed, directory)
    spoil(directory)
    before = picture(directory)
    found = call("inspect", str(directory), "-o", "json")
    assert found.code == 5, found
    assert problem in " ".join(found.document["problems"])
    assert "/tmp/paxoskv-" not in " ".join(found.document["problems"])
    call("recover", str(directory), str(tmp_path / "backup"))
    assert picture(directory) == before


@pytest.mark.parametrize(
    ("spoil", "keys", "told"),
    [
        (change("UPDATE votes SET value = x'00' WHERE slot = 7"), 4, "the vote in slot 7 cannot be read"),
        (change("DELETE FROM votes WHERE slot = 7"), 4, "the vote in slot 7 is gone"),
        (change("UPDATE meta SET payload = x'00' WHERE name = 'promise'"), 20, ""),
        (change("UPDATE meta SET payload = x'00' WHERE name = 'compaction'"), 20, ""),
        (change("DELETE FROM meta WHERE name = 'identity'"), None, "the journal's identity is unknown"),
        (lambda directory: (directory / JOURNAL_NAME).unlink(), None, "has no state that can be read"),
        (flip(WAL_NAME, 40), 20, "journal.db-wal is damaged"),
        (lambda directory: (directory / "quarantine").write_text("it was rolled back"), 20, "it was rolled back"),
    ],
)
def test_recover_saves_the_readable_data_and_reports_the_missing_part(
    call: Call, crashed: Path, tmp_path: Path, spoil, keys: int | None, told: str
) -> None:
    """What is damaged and not needed costs nothing; what is missing is named, and all before it is there."""
    directory, path = tmp_path / "node1", tmp_path / "backup"
    shutil.copytree(crashed, directory)
    spoil(directory)
    found = call("recover", str(directory), str(path), "-o", "json")
    assert found.code == (5 if told else 0), found
    assert told in str(found.document)
    assert path.exists() is (keys is not None)
    if keys is not None:
        assert (verified_backup(path).facts.keys, found.document["missing"] is None) == (keys, not told)


@pytest.mark.skipif(sys.platform == "darwin", reason="on macOS the marker is empty")
def test_the_votes_of_a_removed_log_are_found_in_the_marker(call: Call, crashed: Path, tmp_path: Path) -> None:
    directory = shutil.copytree(crashed, tmp_path / "node1")
    (directory / WAL_NAME).unlink()
    before = picture(directory)
    found = call("inspect", str(directory))
    assert found.code == 5, found
    assert f"copy {directory / MARK_NAME} to {directory / WAL_NAME}" in found.out.decode()
    found = call("recover", str(directory), str(tmp_path / "backup"), "-o", "json")
    assert (found.code, found.document["keys"]) == (5, 20), found
    assert "the votes in journal.open were saved" in found.document["missing"]
    assert picture(directory) == before


def test_the_log_of_an_earlier_copy_misleads_neither_command(call: Call, crashed: Path, tmp_path: Path) -> None:
    async def promise_and_stop(directory: Path) -> None:
        journal = await Journal.open(directory, identity_of(directory / JOURNAL_NAME).cluster, 1)
        await journal.write([SavePromise(Ballot(987654321, 1))])
        await journal.close()

    source, directory = (shutil.copytree(crashed, tmp_path / name) for name in ("source", "node1"))
    asyncio.run(promise_and_stop(source))
    before = picture(shutil.copytree(source, directory, dirs_exist_ok=True))
    found = call("inspect", str(directory))
    assert found.code == 0, found
    assert b"987654321" in found.out
    found = call("recover", str(directory), str(tmp_path / "backup"), "-o", "json")
    assert (found.code, found.document["keys"]) == (0, 20), found
    assert picture(directory) == before


async def test_recover_warns_of_missing_slots_if_the_end_of_the_log_is_unreadable(
    crashed: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing in the log betrays that its last commit is gone."""
    log, read = (crashed / WAL_NAME).stat(), os.pread

    def pread(fd: int, size: int, at: int) -> bytes:
        if os.fstat(fd).st_ino == log.st_ino and at + size >= log.st_size:
            raise OSError(errno.EIO, "Input/output error")
        return read(fd, size, at)

    monkeypatch.setattr(bad_sectors.os, "pread", pread)
    rescued = await rescue(crashed, lambda node: None)
    assert rescued.machine.applied_slot > 0
    assert "perhaps the latest slots, since" in rescued.missing


def test_a_damaged_checkpoint_is_left_out_where_another_one_is_sound(
    call: Call, restored: Path, tmp_path: Path
) -> None:
    shutil.copy(restored / NEWEST, restored / OLDER)
    flip(OLDER, 300)(restored)
    found = call("recover", str(restored), str(tmp_path / "rescued"))
    assert found.code == 0, found
    assert "damaged and skipped: checkpoint.old of slot" in found.out.decode()
    assert "all of this node's data was recovered" in found.out.decode()
    flip(NEWEST, 300)(restored)
    found = call("recover", str(restored), str(tmp_path / "nothing"))
    assert (found.code, (tmp_path / "nothing").exists()) == (5, False)
    assert "checkpoint of slot" in found.err


def test_a_damaged_checkpoint_is_told(call: Call, restored: Path) -> None:
    flip(NEWEST, 300)(restored)
    found = call("inspect", str(restored))
    assert found.code == 5, found
    assert "damaged: checkpoint of slot" in found.out.decode()
    assert "Copy the file checkpoint from another member" in found.out.decode()


def test_a_node_that_runs_is_left_alone(call: Call) -> None:
    with testing.node() as node:
        found = call("inspect", str(node._aio._directory / "node1"), "-o", "json")
    assert (found.code, found.document["pid"], found.document["sound"]) == (0, os.getpid(), None)
    assert "its node is running as process" in found.document["unread"]


def test_inspect_describes_a_backup_and_detects_its_damage(call: Call, tmp_path: Path) -> None:
    told = call("inspect", str(RELEASED / "backup-1"), "-o", "json").document
    assert (told["kind"], told["revision"], told["keys"], told["sound"]) == ("backup", 98, 57, True)
    assert "revision         98" in call("inspect", str(RELEASED / "backup-1")).out.decode()
    shutil.copy(RELEASED / "backup-1", tmp_path / "backup")
    flip("backup", 9000)(tmp_path)
    assert call("inspect", str(tmp_path / "backup")).code == 5


@pytest.mark.parametrize("name", ["", "nothing", "file"])
def test_inspect_refuses_a_path_that_is_neither_backup_nor_data_directory(
    call: Call, tmp_path: Path, name: str
) -> None:
    (tmp_path / "file").write_text("hello")
    found = call("inspect", str(tmp_path / name))
    assert (found.code, found.err.count("\n")) == (2, 1)
    assert ("does not exist" in found.err) == (name == "nothing")
