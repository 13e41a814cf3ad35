"""XXH64 is used only in a directory whose format says so, and what was written before stays readable (P82)."""

import asyncio

import pytest

from paxoskv.paxos.ballot import Ballot, Vote
from paxoskv.storage.checkpoint_framing import Checksum, Framer, Head
from paxoskv.storage.errors import DiskFull
from paxoskv.storage.identity import FORMAT_XXH64
from paxoskv.storage.records import VOTE_COLUMNS, RowChecksums, VoteRecord, decode_vote, encode_vote
from tests.storage.journals import CLUSTER, FULL, Disk, opened, replayed, sqlite_error, tamper, vote

pytestmark = pytest.mark.core

SEAL = RowChecksums(CLUSTER)
LARGE = bytes(range(256)) * 256
"""The smallest value that gets XXH64."""


def record(value):
    return VoteRecord(7, Vote(Ballot(3, 2), value), 5, 99)


async def slots_with_xxh64(journal):
    rows = await journal._connection.query(f"SELECT {VOTE_COLUMNS} FROM votes")
    return [row[0] for row in rows if row != encode_vote(SEAL, decode_vote(SEAL, row))]


@pytest.mark.parametrize(
    ("value", "uses_xxh64", "checksum"),
    [
        (LARGE[1:], False, 2649608098418984891),
        (LARGE[1:], True, 2649608098418984891),
        (LARGE, False, 7848758376740907008),
        (LARGE, True, -8536620371065760901),
    ],
    ids=["small", "small in the new format", "large", "large in the new format"],
)
def test_the_checksums_of_votes_never_change(value, uses_xxh64, checksum):
    row = encode_vote(SEAL, record(value), uses_xxh64)
    assert row[6] == checksum
    assert decode_vote(SEAL, row) == record(value)
    assert decode_vote(RowChecksums("another cluster"), row) is None


@pytest.mark.parametrize(
    ("kind", "magic", "checksums"),
    [
        (Checksum.BLAKE2B, b"paxoskv-state-1\n", ["11d550cb71585f12", "2d2d8f75eb4c65b1"]),
        (Checksum.XXH64, b"paxoskv-state-2\n", ["61d6b9aead5b4807", "21b0e5967136369d"]),
    ],
)
def test_the_checksums_of_checkpoints_never_change(kind, magic, checksums):
    framer = Framer(kind)
    assert framer.begin(Head(5, Ballot(1, 1))).startswith(magic)
    assert [framer.add(payload)[0][4:].hex() for payload in (LARGE, b"")] == checksums


async def test_old_and_new_rows_share_a_journal(tmp_path):
    values = [LARGE, LARGE + b"2", b"small", LARGE + b"4"]
    async with opened(tmp_path) as journal:
        await journal.write([vote(1, values[0])])
        await journal.switch_to_xxh64()
        await journal.write([vote(2, values[1]), vote(3, values[2])])
    async with opened(tmp_path) as journal:
        await journal.write([vote(4, values[3]), vote(5)])
        assert await slots_with_xxh64(journal) == [2, 4]
        assert [found.value for _, found in await replayed(journal)] == values
    tamper(tmp_path, "UPDATE votes SET value = ? WHERE slot < 3", LARGE[::-1])
    async with opened(tmp_path) as journal:
        assert journal.recovered.faulty == (1, 2)


async def test_votes_keep_the_old_checksum_until_the_format_is_durable(tmp_path, monkeypatch):
    async with opened(tmp_path) as journal:
        disk = Disk(monkeypatch)
        disk.errors.append(sqlite_error(*FULL))
        with pytest.raises(DiskFull):
            await journal.switch_to_xxh64()
        await journal.write([vote(1, LARGE)])
        await journal.switch_to_xxh64()
        await journal.write([vote(2, LARGE)])
        assert await slots_with_xxh64(journal) == [2]


@pytest.mark.parametrize("is_concurrent", [False, True])
async def test_the_first_trim_does_not_lower_the_format(tmp_path, is_concurrent):
    async with opened(tmp_path) as journal:
        await journal.write([vote(1), vote(2)])
        switch = asyncio.create_task(journal.switch_to_xxh64())
        await (asyncio.sleep(0) if is_concurrent else switch)
        await journal.trim(1)
        await switch
    async with opened(tmp_path) as journal:
        assert journal.identity.format == FORMAT_XXH64


async def test_a_repaired_identity_keeps_the_format(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.switch_to_xxh64()
        await journal._connection.query("UPDATE meta SET checksum = 0 WHERE name = 'identity'")
        assert await journal.repair_facts() == 1
    async with opened(tmp_path) as journal:
        assert journal.identity.format == FORMAT_XXH64
