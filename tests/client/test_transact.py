"""Read, compute and write over several keys as one step."""

from __future__ import annotations

import asyncio

import pytest

from paxoskv import aio, ops, sync
from paxoskv.errors import Compacted, TooLarge
from tests.client.fake import FakeNode
from tests.client.threaded import Threaded

pytestmark = pytest.mark.core

ACCOUNTS = ("a", "b", "c")
TOTAL = 300


async def balance(transaction: aio.Transaction, account: str) -> int:
    """Return what an account holds."""
    return int(await transaction.get(account) or 0)


async def test_transact_retries_after_a_concurrent_change(node: FakeNode) -> None:
    attempts: list[int] = []
    async with aio.connect(node.endpoint) as kv:
        await kv.put_many({"a": "10", "b": "0"})

        async def move(transaction: aio.Transaction) -> int:
            have = await balance(transaction, "a")
            if not attempts:
                await kv.put("a", "20")
            attempts.append(have)
            transaction.put("a", str(have - 1))
            transaction.put("b", str(await balance(transaction, "b") + 1))
            return await balance(transaction, "a")

        assert await kv.transact(move) == 19, "it sees what it has written itself"
        assert attempts == [10, 20]
        assert {key: entry.value for key, entry in (await kv.get_many(["a", "b"])).entries.items()} == {
            b"a": b"19",
            b"b": b"1",
        }


async def test_the_work_sees_one_state_and_money_is_neither_made_nor_lost(node: FakeNode) -> None:
    """Every attempt sees the same sum, also those that come to nothing."""
    async with aio.connect(node.endpoint) as one, aio.connect(node.endpoint) as other:
        await one.put_many(dict.fromkeys(ACCOUNTS, str(TOTAL // len(ACCOUNTS))))

        async def move(kv: aio.Store, number: int) -> None:
            giver, taker = ACCOUNTS[number % 3], ACCOUNTS[(number + 1) % 3]

            async def work(transaction: aio.Transaction) -> None:
                found = {account: await balance(transaction, account) for account in ACCOUNTS}
                assert sum(found.values()) == TOTAL
                transaction.put(giver, str(found[giver] - number))
                transaction.put(taker, str(found[taker] + number))

            await kv.transact(work)

        await asyncio.gather(*(move(kv, number) for number in range(12) for kv in (one, other)))
        entries = [entry async for entry in one.scan()]
        assert (await one.sync()).revision == 1 + 24, "each was stored once"
    assert sum(int(entry.value) for entry in entries) == TOTAL


async def test_keys_come_and_go_and_nothing_is_written_for_work_that_fails(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv, kv.lease(600) as lease:

        async def first(transaction: aio.Transaction) -> None:
            assert set(await asyncio.gather(transaction.get("k"), transaction.get("l"))) == {None}
            transaction.put("k", "v", lease=lease)
            transaction.put("l", "v")
            transaction.delete("l")
            assert await transaction.get("l") is None

        await kv.scoped("app/").transact(first)
        found = (await kv.get("app/k")).entry
        assert found is not None
        assert found.lease == lease.id

        async def fail(transaction: aio.Transaction) -> None:
            transaction.delete("app/k")
            raise ZeroDivisionError

        with pytest.raises(ZeroDivisionError):
            await kv.transact(fail)

        async def too_much(transaction: aio.Transaction) -> None:
            for number in range(129):
                transaction.put(f"{number}", "v")

        with pytest.raises(TooLarge):
            await kv.transact(too_much)
        assert (await kv.count()).key_count == 1


async def test_work_on_a_state_that_was_forgotten_begins_anew(node: FakeNode) -> None:
    attempts: list[bytes | None] = []
    async with aio.connect(node.endpoint) as kv:
        await kv.put("a", "1")

        async def work(transaction: aio.Transaction) -> None:
            attempts.append(await transaction.get("a"))
            if len(attempts) == 1:
                await kv.compact((await kv.put("a", "2")).revision)
            await transaction.get("b")

        await kv.transact(work)
        assert attempts == [b"1", b"2"]

        async def asks_for_the_past(transaction: aio.Transaction) -> None:
            await kv.get("a", revision=1)

        with pytest.raises(Compacted):
            await kv.transact(asks_for_the_past)


async def test_blocking_work_runs_on_the_threads_that_ask_for_it(node: FakeNode) -> None:
    def both(transaction: sync.Transaction) -> int:
        number = int(transaction.get("a") or 0)
        assert transaction.get("b") == str(number).encode()
        transaction.put("a", str(number + 1))
        transaction.put("b", str(number + 1))
        return number

    async with Threaded(node.endpoint) as kv:
        await kv.put_many({"a": "0", "b": "0"})
        assert sorted(await asyncio.gather(*(kv.transact(both) for _ in range(30)))) == list(range(30))
        assert (await kv.txn(compare=[ops.value("b", "=", "30")])).succeeded
        await kv.transact(lambda transaction: transaction.delete("a"))
        assert (await kv.get("a")).entry is None
