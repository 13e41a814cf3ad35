"""Votes stop while there is still room for a checkpoint, and begin again by themselves (P9)."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from paxoskv.node.state import disk_space
from paxoskv.node.state.disk_space import LOG_BYTES, SLACK_BYTES_MAX, DiskSpace
from paxoskv.storage.async_files import Folder
from tests.support import eventually

MB = 1 << 20
TOTAL = 1 << 40
SIZE = 100 * MB
ENOUGH = SIZE + SLACK_BYTES_MAX


class Disk:
    """Folder, journal and checkpointer in one. room_for_saves: whether a checkpoint can be written at all."""

    directory = Path("/data")

    def __init__(self, free, written=0, spare=0):
        self.free, self.written_bytes, self.spare = free, written, spare
        self.room_for_saves = True
        self.log_bytes = LOG_BYTES
        self.spare_after_saves = spare
        self.saves = 0
        self.told = []
        self.waits = []
        self.room = DiskSpace(self, self, self, self)

    def hold_back(self, reason):
        self.told.append(reason)

    async def grown(self, size_bytes):
        self.waits.append(size_bytes)
        if len(self.waits) < 3:
            return
        await asyncio.Event().wait()

    async def space(self):
        return self.free, TOTAL

    @property
    def needed_bytes(self):
        return SIZE

    async def size(self, name):
        return self.log_bytes

    async def spare_bytes(self):
        return self.spare

    async def save(self, is_urgent):
        self.saves += 1
        self.written_bytes = 0 if self.room_for_saves else self.written_bytes
        self.spare = self.spare_after_saves
        return self.room_for_saves


async def test_a_disk_with_room_for_the_next_checkpoint_is_left_alone():
    disk = Disk(free=ENOUGH + 50 * MB, written=50 * MB)
    await disk.room.check()
    assert (disk.saves, disk.told) == (0, [])


async def test_a_checkpoint_comes_while_there_still_is_room_for_the_next():
    disk = Disk(free=ENOUGH, written=50 * MB)
    await disk.room.check()
    assert (disk.saves, disk.told) == (1, [])


async def test_votes_are_held_back_without_any_checkpoint_too():
    """The first one found no room: that is not the same as if it needed none."""
    disk = Disk(free=SIZE, written=50 * MB)
    disk.room_for_saves = False
    await disk.room.check()
    assert len(disk.told) == 1
    disk.room_for_saves, disk.spare_after_saves = True, SIZE
    await disk.room.check()
    assert disk.told[1:] == [None], "keys were deleted meanwhile, and the journal can forget"


async def test_votes_stop_before_a_checkpoint_has_no_room_and_go_on_when_it_has():
    disk = Disk(free=ENOUGH - 1, written=50 * MB)
    await disk.room.check()
    assert len(disk.told) == 1
    assert "disk full, free space in /data or raise its disk quota" in disk.told[0]
    disk.written_bytes = 1
    await disk.room.check()
    assert (disk.saves, len(disk.told)) == (2, 1)
    await disk.room.check()
    assert disk.saves == 2, "no checkpoint after the other while nobody writes"
    disk.free = ENOUGH + MB
    await disk.room.check()
    assert len(disk.told) == 1, "not to and fro with every byte"
    disk.free = ENOUGH + SLACK_BYTES_MAX
    await disk.room.check()
    assert disk.told[1:] == [None]


@pytest.mark.parametrize(("spare", "goes_on"), [(SLACK_BYTES_MAX, True), (SLACK_BYTES_MAX - 1, False)])
async def test_free_pages_in_the_journal_are_room_for_votes(spare, goes_on):
    """Its file never becomes smaller: on a disk that it has filled nothing else would ever let writes go on."""
    disk = Disk(free=ENOUGH - 1, written=50 * MB)
    disk.spare_after_saves = spare
    await disk.room.check()
    assert (disk.told == []) is goes_on


async def test_free_pages_are_no_room_for_the_write_ahead_log():
    disk = Disk(free=LOG_BYTES - 1, written=50 * MB, spare=SIZE)
    disk.log_bytes = 0
    await disk.room.check()
    assert len(disk.told) == 1
    disk = Disk(free=0, written=50 * MB, spare=SIZE)
    await disk.room.check()
    assert disk.told == []


async def test_space_reserved_for_the_write_ahead_log_does_not_count_as_free():
    """The journal may not take it: a log that finds no room is the end of all writing."""
    disk = Disk(free=ENOUGH + LOG_BYTES - 1)
    disk.log_bytes = 0
    await disk.room.check()
    assert len(disk.told) == 1


async def test_a_disk_that_fills_up_quickly_is_looked_at_more_often(monkeypatch):
    monkeypatch.setattr(disk_space, "CHECK_S", 3600)
    disk = Disk(free=10 * ENOUGH)
    looking = asyncio.create_task(disk.room.run())
    await eventually(lambda: len(disk.waits) == 3, 10, "a look as soon as much was written")
    looking.cancel()
    assert disk.waits[-1] < SLACK_BYTES_MAX


async def test_a_checkpoint_that_finds_no_room_stops_votes():
    disk = Disk(free=0, written=50 * MB)
    disk.room_for_saves = False
    await disk.room.check()
    assert (disk.saves, len(disk.told)) == (1, 1)


async def test_a_real_directory_knows_its_disk(tmp_path):
    free, total = await Folder(tmp_path).space()
    assert 0 < free <= total
    with pytest.raises(Exception, match="nowhere"):
        await asyncio.wait_for(Folder(tmp_path / "nowhere").space(), 10)


async def test_votes_stop_if_they_use_up_the_room_while_a_checkpoint_is_written():
    disk = Disk(free=ENOUGH, written=50 * MB)

    async def save(is_urgent):
        disk.free, disk.written_bytes = ENOUGH - 1, 0
        await eventually(lambda: disk.told, 10, "votes that are held back")
        disk.free = 2 * ENOUGH
        return True

    disk.save = save
    await disk.room.check()
    assert [reason is None for reason in disk.told] == [False, True]
