"""Trimming removes the votes that a checkpoint covers, and loses nothing else (P4, P15)."""

import asyncio
import shutil
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from paxoskv.paxos.ballot import Vote
from paxoskv.paxos.effects import SaveCompaction, Write
from paxoskv.storage import journal as module
from paxoskv.storage.errors import JournalCorrupt
from paxoskv.storage.identity import FORMAT_TRIMMED, FORMAT_WHOLE
from paxoskv.storage.journal import Journal
from paxoskv.storage.startup_checks import WAL_NAME
from tests.storage.journals import B1, B2, B3, opened, replayed, tamper, vote, written

pytestmark = pytest.mark.core


class PowerCut(Exception):
    """Nothing is written from here on."""


class Power:
    """Allows `left` more statements that write, and then raises PowerCut."""

    def __init__(self, journal: Journal, left: int) -> None:
        self.left = left
        self._query = journal._connection.query

    async def query(self, sql: str, parameters: Any = ()) -> Any:
        if not sql.startswith("SELECT"):
            if not self.left:
                raise PowerCut
            self.left -= 1
        return await self._query(sql, parameters)


def votes(*slots: int) -> list[Write]:
    return [vote(slot, b"%d" % slot, commit_slot=slot - 1) for slot in slots]


async def test_trimmed_slots_are_gone_and_later_slots_are_replayed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "TRIM_ROWS_MAX", 2)
    await written(tmp_path, *votes(*range(1, 9)))
    async with opened(tmp_path) as journal:
        assert journal.identity.format == FORMAT_WHOLE
        await journal.trim(5)
    for _ in range(2):
        async with opened(tmp_path) as journal:
            found = journal.recovered
            assert (found.compacted_slot, found.commit_slot, found.faulty, found.seq) == (5, 7, (), 10)
            assert journal.identity.format == FORMAT_TRIMMED
            assert await replayed(journal, 6) == [(6, Vote(B1, b"6")), (7, Vote(B1, b"7"))]
            with pytest.raises(JournalCorrupt, match="begins at slot 6"):
                await replayed(journal, 5)


@pytest.mark.parametrize(("written_bytes", "steps"), [(0, [2] * 10), (1_000, [2, 4, 4, 4, 4, 2])])
async def test_a_trim_takes_small_steps_unless_writes_would_outrun_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, written_bytes: int, steps: list[int]
) -> None:
    monkeypatch.setattr(module, "TRIM_BYTES", 2_000)
    await written(tmp_path, *[vote(slot, bytes(1_000), commit_slot=slot - 1) for slot in range(1, 22)])
    async with opened(tmp_path) as journal:
        query, ends = journal._connection.query, [0]

        async def write_meanwhile(sql: str, parameters: Any = ()) -> Any:
            if sql.startswith("DELETE"):
                ends.append(parameters[1])
                await journal.write([vote(20 + len(ends), bytes(written_bytes), commit_slot=20)])
            return await query(sql, parameters)

        monkeypatch.setattr(journal._connection, "query", write_meanwhile)
        await journal.trim(20)
        assert [end - before for before, end in pairwise(ends)] == steps
        assert not await journal._reader.sizes(1, 20, 100)


async def test_rows_left_below_a_trim_still_count_for_the_sequence_number_and_promise(tmp_path: Path) -> None:
    """The trim was durable, its deletions were not; the last transaction of all stood in one of the rows (P4)."""
    await written(tmp_path, *votes(*range(1, 4)))
    async with opened(tmp_path) as journal:
        seq = journal.seq
        await journal.trim(2)
        await journal.write([vote(2, b"late", ballot=B2)])
        assert journal.seq > seq
        await journal.trim(2)
    async with opened(tmp_path) as journal:
        assert journal.recovered.seq == seq + 2
        assert journal.recovered.promised == B2
        assert (journal.recovered.compacted_slot, journal.recovered.commit_slot) == (2, 2)
        await journal.trim(3)
        assert await journal._connection.query("SELECT slot FROM votes") == []
    async with opened(tmp_path) as journal:
        assert journal.recovered.seq == seq + 2


async def test_a_sweep_takes_trimmed_rows_for_what_they_are(tmp_path: Path) -> None:
    """Trimmed rows are not fetched again, and a damaged compaction row is repaired with its current value."""
    await written(tmp_path, *votes(*range(1, 9)))
    async with opened(tmp_path) as journal:
        await journal.trim(4)
        assert (await journal.inspect(1)).damaged == ()
        await journal._connection.query("UPDATE meta SET payload = x'00' WHERE name = 'compaction'")
        assert await journal.repair_facts() == 1
    async with opened(tmp_path) as journal:
        assert journal.recovered.compacted_slot == 4
        assert journal.recovered.faulty == ()


async def test_a_laggard_that_asks_for_what_is_being_trimmed_gets_nothing(tmp_path: Path) -> None:
    await written(tmp_path, *votes(*range(1, 9)))
    async with opened(tmp_path) as journal:
        await journal.trim(4)
        assert await journal.load(3, 6, 1_000) == []
        assert [slot for slot, _ in await journal.load(5, 6, 1_000)] == [5, 6]


async def test_a_damaged_row_below_the_trim_harms_nobody(tmp_path: Path) -> None:
    await written(tmp_path, *votes(*range(1, 5)))
    async with opened(tmp_path) as journal:
        await journal.trim(2)
        await journal.write([vote(1, b"late", ballot=B2)])
    tamper(tmp_path, "UPDATE votes SET value = x'00' WHERE slot = 1")
    async with opened(tmp_path) as journal:
        assert journal.recovered.faulty == ()


async def test_a_damaged_vote_covered_by_a_checkpoint_does_not_block_the_replay(tmp_path: Path) -> None:
    """P5: slots 1 to 4 are chosen; the one after the checkpoint is read from the journal as if nothing had happened."""
    await written(tmp_path, *votes(*range(1, 6)))
    tamper(tmp_path, "UPDATE votes SET value = x'00' WHERE slot = 2")
    async with opened(tmp_path) as journal:
        assert (journal.recovered.commit_slot, journal.recovered.known_slot) == (1, 4)
        await journal.continue_from(3, B1)
        found = journal.recovered
        assert (found.commit_slot, found.known_slot, found.compacted_slot, found.faulty) == (4, 4, 3, ())
        assert await replayed(journal, 4) == [(4, Vote(B1, b"4"))]


async def test_votes_that_the_state_has_overtaken_are_not_taken_for_chosen(tmp_path: Path) -> None:
    """P14: the state came from a peer or was written before them, so these votes must not be sent as chosen."""
    await written(tmp_path, *votes(*range(1, 6)))
    async with opened(tmp_path) as journal:
        await journal.continue_from(7, B2)
        found = journal.recovered
        assert (found.commit_slot, found.known_slot, found.compacted_slot) == (7, 7, 7)
        assert (found.promised, found.open_votes) == (B2, {})
        assert await journal.load(5, 7, 1_000) == []
    async with opened(tmp_path) as journal:
        assert journal.recovered.commit_slot == 7


@pytest.mark.parametrize(("slot", "promised", "trimmed"), [(5, B1, 0), (5, B2, 5), (6, B1, 6)])
async def test_a_start_keeps_the_last_votes_only_if_their_ballot_proves_them_chosen(tmp_path, slot, promised, trimmed):
    await written(tmp_path, *votes(*range(1, 6)))
    for _ in range(2):
        async with opened(tmp_path) as journal:
            await journal.continue_from(slot, promised)
            assert (journal.commit_slot, journal.compacted_slot) == (slot, trimmed)
            assert await journal.load(5, 5, 1_000) == ([] if trimmed else [(5, Vote(B1, b"5"))])


@pytest.mark.parametrize(("slow", "statements"), [("", 1), ("DELETE", 4)], ids=["slow syncs", "slow reads"])
async def test_a_trim_takes_fewer_statements_only_if_syncs_are_slow(tmp_path, monkeypatch, slow, statements):
    await written(tmp_path, *votes(*range(1, 1_002)))
    async with opened(tmp_path) as journal:
        seen, query = [], journal._connection.query
        loop = SimpleNamespace(time=lambda: sum(sql.startswith(slow) for sql in seen))
        with monkeypatch.context() as patch:
            patch.setattr(journal._connection, "query", lambda sql, *rest: seen.append(sql) or query(sql, *rest))
            patch.setattr("paxoskv.storage.journal.asyncio", SimpleNamespace(get_running_loop=lambda: loop))
            await journal.trim(1_000)
    assert sum(sql.startswith("DELETE") for sql in seen) == statements


async def test_votes_of_before_a_state_are_never_told_as_chosen(tmp_path: Path) -> None:
    """P14: the state of slot 9 was taken over; what this node had voted for before need not be what was chosen."""
    stale = [vote(6, b"stale", commit_slot=5), vote(8, b"stale", commit_slot=5)]
    async with opened(tmp_path) as journal:
        await journal.write([*votes(*range(1, 6)), stale[0]])
        await journal.write([stale[1], SaveCompaction(9), vote(10, b"new", commit_slot=9)])  # in one transaction, too
        for slot in range(1, 10):
            assert await journal.load(slot, 9, 1_000) == [], f"slot {slot} is told"
    async with opened(tmp_path) as journal:
        found = journal.recovered
        assert (found.compacted_slot, found.commit_slot, found.faulty) == (9, 9, ())
        assert found.open_votes == {10: Vote(B1, b"new")}
        assert await journal.load(6, 9, 1_000) == []


async def test_concurrent_writes_and_trims_never_lower_the_compacted_slot(tmp_path: Path) -> None:
    async with opened(tmp_path) as journal:
        await journal.write(votes(*range(1, 9)))
        await asyncio.gather(journal.trim(7), journal.write([SaveCompaction(4)]), journal.trim(5))
        assert journal.compacted_slot == 7
    async with opened(tmp_path) as journal:
        assert journal.recovered.compacted_slot == 7


async def test_votes_that_an_earlier_version_called_chosen_go(tmp_path: Path) -> None:
    """P14: It was killed after it had taken over the state of slot 9, and before the journal knew of it."""
    await written(tmp_path, *votes(*range(1, 6)), vote(6, b"stale", commit_slot=5), vote(11, b"new", commit_slot=9))
    async with opened(tmp_path) as journal:
        assert journal.recovered.known_slot == 9
        await journal.continue_from(9, B2)
        assert await journal.load(6, 9, 1_000) == []
    async with opened(tmp_path) as journal:
        assert (journal.recovered.compacted_slot, journal.recovered.faulty) == (9, ())


async def test_open_votes_above_the_state_stay(tmp_path: Path) -> None:
    await written(tmp_path, *votes(*range(1, 6)), vote(9, b"open", commit_slot=4))
    async with opened(tmp_path) as journal:
        await journal.continue_from(6, B1)
        assert journal.recovered.open_votes == {9: Vote(B1, b"open")}


async def test_the_promise_of_an_installed_state_survives_a_restart(tmp_path: Path) -> None:
    """P1a: the node acts on the promise from startup on, and the next start may use another checkpoint."""
    await written(tmp_path, *votes(*range(1, 6)))
    async with opened(tmp_path) as journal:
        await journal.continue_from(7, B3)
        assert journal.recovered.promised == B3
    async with opened(tmp_path) as journal:
        assert journal.recovered.promised == B3


async def test_a_trim_is_durable_before_the_first_vote_is_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P15: the disk fails at each statement of a trim in turn; what is left is always a whole journal."""
    monkeypatch.setattr(module, "TRIM_ROWS_MAX", 2)
    statements = 0
    while True:
        directory = tmp_path / str(statements)
        await written(directory, *votes(*range(1, 8)))
        async with opened(directory) as journal:
            seq, power = journal.seq, Power(journal, statements)
            with suppress(PowerCut), pytest.MonkeyPatch.context() as patch:
                patch.setattr(journal._connection, "query", power.query)
                await journal.trim(5)
        async with opened(directory) as journal:
            found = journal.recovered
            assert (found.commit_slot, found.faulty, found.seq) == (6, (), seq), f"after {statements} statements"
            assert [slot for slot, _ in await replayed(journal, found.compacted_slot + 1)][-1] == 6
        if power.left:
            break
        statements += 1
    assert statements > 4


async def test_the_latest_transaction_is_known_when_its_row_is_trimmed(tmp_path: Path) -> None:
    """P4: otherwise the node would look rolled back, and its peers would refuse it."""
    async with opened(tmp_path) as journal:
        for one in votes(*range(1, 4)):
            await journal.write([one])
        seq = journal.seq
        await journal.trim(3)
        assert await journal._connection.query("SELECT slot FROM votes") == []
    async with opened(tmp_path) as journal:
        assert journal.recovered.seq == seq


async def test_a_trimmed_journal_gives_its_space_back_unless_much_would_have_to_be_copied(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "VACUUM_BYTES_MAX", 200_000)
    value = bytes(100_000)
    await written(tmp_path, *(vote(slot, value, commit_slot=slot - 1) for slot in range(1, 11)))
    async with opened(tmp_path) as journal:
        await journal.trim(5)
        await journal.shrink()
        assert journal.file_bytes() > 1_000_000
        await journal.trim(9)
        await journal.shrink()
        assert journal.file_bytes() < 200_000
        assert 4096 < (tmp_path / WAL_NAME).stat().st_size < 20_000
        await journal.write([vote(11, b"next", commit_slot=10)])
    async with opened(tmp_path) as journal:
        assert await journal.load(10, 10, 1 << 20) == [(10, Vote(B1, value))]
        assert (journal.compacted_slot, list(journal.recovered.open_votes)) == (9, [11])


async def test_a_kill_at_any_step_of_shrinking_leaves_the_whole_journal(tmp_path, monkeypatch):
    """A kill leaves the files as they are, so a copy of them stands for it. Some are made inside the VACUUM."""
    live, value, copies = tmp_path / "live", bytes(20_000), []
    await written(live, *(vote(slot, value) for slot in range(1, 11)))

    def copy(*_):
        copies.append(shutil.copytree(live, tmp_path / str(len(copies))))

    async with opened(live) as journal:
        await journal.trim(8)
        await journal._connection._connection.set_trace_callback(copy)
        await journal.shrink()
        await journal._connection._connection.set_trace_callback(None)
        copy()
    assert len({(one / "journal.db").stat().st_size for one in copies}) > 1
    for one in copies:
        async with opened(one) as journal:
            assert await journal.load(9, 9, 1 << 20) == [(9, Vote(B1, value))]
            assert (journal.compacted_slot, journal.recovered.open_votes) == (8, {10: Vote(B1, value)})


async def test_a_long_trim_keeps_the_write_ahead_log_short(tmp_path, monkeypatch):
    """P8."""
    await written(tmp_path, *votes(*range(1, 9)))
    monkeypatch.setattr(module, "WAL_BYTES_MAX", 0)
    async with opened(tmp_path) as journal:
        await journal.trim(5)
        assert journal.unsettled_bytes == 0
