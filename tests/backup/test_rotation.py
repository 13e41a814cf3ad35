"""A folder of daily backups always has a good one, and a lasting failure is always reported."""

from __future__ import annotations

import errno
import os
from functools import cache
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import pytest

from paxoskv.backup.destinations import SUFFIX, NamedFile
from paxoskv.backup.rotation import name_at, rotate
from paxoskv.backup.writer import BackupWriter
from paxoskv.internal import draft_names
from paxoskv.kv.limits import KvLimits
from paxoskv.kv.recipe_keys import backup_job
from paxoskv.kv.recipe_keys.job_reports import BAD_STATES, StoredJob
from paxoskv.kv.recipe_keys.jobs import parse_record
from paxoskv.kv.state_machine import Machine
from tests.backup.making import sent, verified_backup, write

DAY_S = 86_400
LOCK_SUFFIX = SUFFIX + draft_names.LOCK_SUFFIX
START_S = 1_800_000_000 // DAY_S * DAY_S + 3 * 3600
STATE = sent(Machine(KvLimits()))


@cache
def whole_backup() -> bytes:
    with TemporaryDirectory() as folder:
        return write(Path(folder, "backup"), STATE).path.read_bytes()


class Killed(BaseException):
    """The process of a backup dies."""


class Schedule:
    """Takes backups as `paxoskv backup --keep-days` does. room: how many files the volume holds."""

    def __init__(self, folder: Path, days: int = 14) -> None:
        self.folder, self.days = folder, days
        self.room = 1000
        self.record = b""
        self.told: list[str] = []

    @property
    def names(self) -> list[str]:
        return sorted(os.listdir(self.folder))

    async def run(self, now_s: float, kill: str = "") -> bool:
        """Return whether the backup has succeeded. kill: "early" or "late", before or after the file has its name."""
        path = self.folder / name_at(now_s)

        async def save() -> None:
            if sum(not name.endswith(LOCK_SUFFIX) for name in self.names) >= self.room:
                raise OSError(errno.ENOSPC, "No space left on device")
            if kill == "early":
                for suffix in (SUFFIX, LOCK_SUFFIX):
                    path.with_name(path.name + suffix).touch()
            else:
                path.write_bytes(whole_backup())
            if kill:
                raise Killed

        error = ""
        try:
            await rotate(path, self.days, save, self.told.append)
        except Killed:
            return False
        except OSError as problem:
            error = problem.strerror
        self.record = backup_job.record_after(self.record, backup_job.Run(1.0, "host", 7, error), now_s)
        return not error

    def has_alarm(self, now_s: float) -> bool:
        (report,) = StoredJob(backup_job.NAME, {backup_job.KEY: self.record}, None).reports(now_s)
        return report.state in BAD_STATES


async def test_400_days_with_gaps_bursts_kills_and_a_full_volume(tmp_path: Path) -> None:
    random, schedule = Random(1), Schedule(tmp_path)
    spells = ["well"] * 3 + ["off", "burst", "killed", "tight", "full"]
    assert await schedule.run(START_S)
    succeeded_s, day, met = START_S, 0, set()
    while day < 400:
        spell = random.choice(spells)
        met.add(spell)
        schedule.room = {"tight": 5, "full": 0}.get(spell, 1000)
        for _ in range(random.randint(1, 3 if spell == "burst" else 20)):
            day += 1
            days_before = {name[:10] for name in schedule.names if name.endswith(".db")}
            is_well = False
            for minute in range({"off": 0, "burst": 20}.get(spell, 1)):
                now_s = START_S + day * DAY_S + 60 * minute
                if is_well := await schedule.run(now_s, random.choice(["early", "late"]) * (spell == "killed")):
                    succeeded_s = now_s
            backups = [name for name in schedule.names if name.endswith(".db")]
            verified_backup(tmp_path / backups[-1])
            assert is_well == (spell in ("well", "burst", "tight"))
            assert len(backups) >= min(2, len(days_before))
            assert len(schedule.names) <= len(backups) + 2, "what killed runs leave does not pile up"
            if is_well:
                assert backups == schedule.names
                assert len(backups) == min(len(days_before) + 1, 14, schedule.room)
            evening_s = START_S + day * DAY_S + 12 * 3600
            assert schedule.has_alarm(evening_s) or not (spell == "full" or evening_s - succeeded_s > 2 * DAY_S)
            assert not (is_well and schedule.has_alarm(evening_s + DAY_S)), "one missed night raises no alarm"
    assert met == set(spells)
    assert schedule.told


async def test_only_its_own_files_are_deleted(tmp_path: Path) -> None:
    foreign = ["2020-01-01.db", "2020-01-01T030000.db.gz", "monday.db", "monday.db.part", "x2020-01-01T030000.db"]
    for name in (*foreign, "2020-01-02T030000.db", "2020-01-03T030000.db.part"):
        (tmp_path / name).touch()
    (tmp_path / "2020-01-04T030000.db").mkdir()
    (tmp_path / "2020-01-05T030000.db").symlink_to("monday.db")
    schedule = Schedule(tmp_path, days=1)
    assert await schedule.run(START_S)
    assert set(schedule.names) == {*foreign, "2020-01-04T030000.db", "2020-01-05T030000.db", name_at(START_S)}


async def test_backups_with_dates_in_the_future_displace_no_others(tmp_path: Path) -> None:
    schedule = Schedule(tmp_path, days=2)
    for day in (5000, 5001, 0, 1, 2):
        assert await schedule.run(START_S + day * DAY_S)
    assert schedule.names == [name_at(START_S + day * DAY_S) for day in (1, 2, 5000, 5001)]


async def test_without_room_the_oldest_go_first_and_two_stay(tmp_path: Path) -> None:
    schedule = Schedule(tmp_path)
    for day in range(4):
        await schedule.run(START_S + day * DAY_S)
    names, schedule.room = schedule.names, 0
    assert not await schedule.run(START_S + 4 * DAY_S)
    assert schedule.names == names[2:]
    assert [text.rpartition("/")[2] for text in schedule.told] == names[:2]


async def test_another_failure_deletes_nothing(tmp_path: Path) -> None:
    for day in range(5):
        (tmp_path / name_at(START_S + day * DAY_S)).touch()

    async def save() -> None:
        raise OSError(errno.EIO, "Input/output error")

    with pytest.raises(OSError, match="Input/output"):
        await rotate(tmp_path / name_at(START_S + 9 * DAY_S), 1, save, pytest.fail)
    assert len(os.listdir(tmp_path)) == 5


async def test_the_draft_of_a_running_backup_stays(tmp_path: Path) -> None:
    running = BackupWriter(NamedFile(tmp_path / name_at(START_S), overwrite=False))
    running.begin()
    assert await Schedule(tmp_path).run(START_S + DAY_S)
    running.take(STATE)
    running.finish("c" * 32, 1)
    running.discard()
    assert len(os.listdir(tmp_path)) == 2


def test_the_record_stays_valid_whatever_a_client_reports() -> None:
    record = b"not a record"
    for error in ("", "\x01" * 100_000):
        run = backup_job.Run(2**63 / 1000, "\x01" * 100_000, 2**63 - 1, error)
        record = backup_job.record_after(record, run, START_S)
        assert parse_record(record) is not None


async def test_a_leftover_that_cannot_be_deleted_stops_no_backup(tmp_path: Path) -> None:
    """A killed run of another user leaves such files. A directory resists root too."""
    leftover = name_at(START_S) + LOCK_SUFFIX
    (tmp_path / leftover).mkdir()
    schedule = Schedule(tmp_path)
    assert await schedule.run(START_S + DAY_S)
    assert [leftover in text for text in schedule.told] == [True]
