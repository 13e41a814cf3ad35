"""What a crash leaves on a simulated disk, and the ways in which it fails."""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Callable, Coroutine, Iterator
from contextlib import ExitStack
from random import Random
from typing import Any
from unittest.mock import Mock

import pytest

from paxoskv.paxos.ballot import Ballot
from paxoskv.storage.async_files import Unreadable
from paxoskv.storage.checkpoints import DRAFT, FETCHED, NEWEST, OLDER
from paxoskv.storage.errors import DiskFull
from paxoskv.storage.identity import Identity
from paxoskv.verification.simulator.faults.disks import rotten_checkpoint
from paxoskv.verification.simulator.machines.disk import Disk, SimulatedBallast, SimulatedFolder
from paxoskv.verification.simulator.machines.links import LinkFaults
from paxoskv.verification.simulator.machines.network import Network
from paxoskv.verification.simulator.machines.process import Process
from paxoskv.verification.simulator.tracing.rare_events import Marks
from paxoskv.verification.simulator.world import World

INSERT = "INSERT OR REPLACE INTO peers VALUES (?, 'x', 1, 0)"


class Bench:
    """A disk, and a process that writes rows of `peers` into it. done: numbers of the rows reported as written."""

    def __init__(self, seed: int = 1) -> None:
        self.world = World(seed)
        self.marks = Marks()
        self.disk = Disk(self.world, Identity("cluster", 1, "life"), self.marks)
        self.done: list[int] = []
        self.errors: list[str] = []
        self._network = Network(self.world, LinkFaults(), 1 << 16, self.marks)

    def run(self, work: Callable[[], Coroutine[Any, Any, None]]) -> Process:
        process = Process(self.world, self._network, 1, "writer")
        process.start(work())
        return process

    def write(self, *numbers: int) -> Process:
        """Begin a process that writes rows one after the other, until an error."""

        async def work() -> None:
            process = asyncio.get_running_loop()._process
            connection = self.disk.connect(process)
            for number in numbers:
                try:
                    await connection.execute_fetchall(INSERT, (number,))
                except sqlite3.Error as error:
                    self.errors.append(str(error))
                    return
                self.done.append(number)

        return self.run(work)

    def rows(self) -> list[int]:
        return [row[0] for row in self.disk.database.execute("SELECT node FROM peers ORDER BY node")]

    def wait(self, seconds: float) -> None:
        self.world.run_until(self.world.now + seconds)


NewBench = Callable[..., Bench]


@pytest.fixture
def new_bench() -> Iterator[NewBench]:
    """Makes benches like `Bench`, and lets go of their disks at the end."""
    with ExitStack() as disks:

        def make(seed: int = 1) -> Bench:
            bench = Bench(seed)
            disks.callback(bench.disk.close)
            return bench

        yield make


@pytest.mark.parametrize("seed", range(20))
def test_a_crash_keeps_what_was_reported_and_at_most_one_more(new_bench: NewBench, seed: int) -> None:
    bench = new_bench(seed)
    process = bench.write(*range(1, 1000))
    bench.wait(0.05)
    process.die()
    bench.disk.lose_power()
    assert bench.done
    assert bench.rows() in (bench.done, [*bench.done, len(bench.done) + 1])


def test_both_fates_of_a_transaction_under_way_occur(new_bench: NewBench) -> None:
    extra = set()
    for seed in range(20):
        bench = new_bench(seed)
        process = bench.write(*range(1, 1000))
        bench.wait(0.05)
        process.die()
        bench.disk.lose_power()
        extra.add(len(bench.rows()) - len(bench.done))
    assert extra == {0, 1}


def test_a_hung_disk_reports_nothing_until_it_goes_on(new_bench: NewBench) -> None:
    bench = new_bench()
    bench.disk.hangs = True
    bench.write(1, 2)
    bench.wait(60)
    assert bench.done == []
    bench.disk.resume()
    bench.wait(1)
    assert bench.done == [1, 2]


def test_a_full_disk_takes_nothing_but_what_its_reserve_holds(new_bench: NewBench) -> None:
    """P9."""
    bench = new_bench()
    bench.disk.full = True
    bench.write(1)
    bench.wait(1)
    assert bench.errors == ["database or disk is full"]
    bench.disk.reserve = 1
    bench.write(2)
    bench.write(3)
    bench.wait(1)
    assert bench.rows() == [2]


def test_a_ballast_makes_room_and_cannot_be_had_on_a_full_disk(new_bench: NewBench) -> None:
    bench = new_bench()
    ballast, told = SimulatedBallast(bench.disk), []

    async def work() -> None:
        await ballast.acquire()
        bench.disk.full = True
        told.append(await ballast.release())
        with pytest.raises(DiskFull):
            await ballast.acquire()
        told.append(bench.disk.reserve > 0)

    bench.run(work)
    bench.wait(1)
    assert told == [True, True]


@pytest.mark.parametrize(("failing", "rows"), [("EIO", []), ("false", [1])])
def test_a_failed_write_is_there_or_not(new_bench: NewBench, failing: str, rows: list[int]) -> None:
    """P6: the error says nothing about the data."""
    bench = new_bench()
    bench.disk.failing = failing
    bench.write(1)
    bench.wait(1)
    assert bench.errors == ["disk I/O error"]
    assert bench.rows() == rows


def test_a_lying_disk_forgets_only_if_power_is_lost_in_time(new_bench: NewBench) -> None:
    bench = new_bench()
    bench.write(1)
    bench.wait(1)
    bench.disk.begin_to_lie()
    process = bench.write(2)
    bench.wait(1)
    assert bench.done == [1, 2]
    process.die()
    bench.disk.lose_power()
    assert bench.rows() == [1]
    assert bench.disk.rolled_back
    bench.disk.begin_to_lie()
    bench.write(3)
    bench.wait(1)
    bench.disk.stop_lying()
    bench.disk.lose_power()
    assert bench.rows() == [1, 3]


def test_an_image_brings_back_what_was_there(new_bench: NewBench) -> None:
    bench = new_bench()
    bench.write(1)
    bench.wait(1)
    image = bench.disk.image()
    bench.write(2)
    bench.wait(1)
    bench.disk.restore(image)
    assert bench.rows() == [1]


def test_a_process_can_be_killed_in_the_middle_of_a_write(new_bench: NewBench) -> None:
    bench = new_bench()
    process = bench.write(1, 2, 3)
    count = 0

    def strike() -> None:
        nonlocal count
        count += 1
        if count == 2:
            process.die()
            bench.disk.lose_power()

    bench.disk.on_write = strike
    bench.wait(1)
    assert bench.done == [1]
    assert bench.rows() in ([1], [1, 2])


def test_a_new_journal_has_promised_nothing(new_bench: NewBench) -> None:
    disk = new_bench().disk
    assert disk.promised() == Ballot(0, 0)
    assert disk.vote(1) is None
    assert disk.seq() == 1
    assert not disk.knows(2)
    assert disk.seq_of(2) == 0


def test_a_bad_sector_stays_with_its_file(new_bench: NewBench) -> None:
    """S12: a renaming takes it along, and a new file has none."""
    bench, seen = new_bench(), []

    async def work() -> None:
        folder = SimulatedFolder(bench.disk, asyncio.get_running_loop()._process)
        await folder.append(DRAFT, bytes(100))
        await folder.publish(DRAFT, NEWEST)
        bench.disk.unreadable = NEWEST
        await folder.publish(NEWEST, OLDER)
        await folder.append(DRAFT, bytes(100))
        await folder.flush(DRAFT)
        await folder.publish(DRAFT, NEWEST)
        assert len(await folder.read(OLDER, 0, 50)) == len(await folder.read(NEWEST, 0, 100)) // 2
        with pytest.raises(Unreadable):
            await folder.read(OLDER, 40, 20)
        await folder.publish(NEWEST, OLDER)
        seen.append(len(await folder.read(OLDER, 40, 20)))

    bench.run(work)
    bench.wait(1)
    assert seen == [20]
    assert bench.marks.hits["bad sector met"] == 1


@pytest.mark.parametrize("is_large", [False, True])
@pytest.mark.parametrize("beside", [DRAFT, FETCHED])
def test_damage_beside_the_next_checkpoint_ruins_only_the_disk_of_a_large_state(new_bench, beside, is_large):
    disk = new_bench().disk
    disk.files = dict.fromkeys((NEWEST, OLDER, beside), bytes(100))
    node = Mock(disk=disk)
    node.server.checkpointer.checkpoints.is_large = is_large
    rotten_checkpoint(Mock(victim=lambda rng: node), Random(1))
    assert (disk.rotten, bool(disk.ruined)) == (True, is_large)
