"""A waiter costs the same in a line of any length, and still gets its turn in order."""

import asyncio
from random import Random

import pytest

from paxoskv import Lock, RWLock, Semaphore, ops
from paxoskv.kv.recipe_keys import wait_queues
from paxoskv.kv.state import wait_queue_index
from paxoskv.recipes.base.waiter_lookup import waiters_now
from tests.kv.driver import Driver

WAITERS = 150


@pytest.mark.parametrize(
    ("make", "most"),
    [
        (lambda kv, _: Lock(kv.scoped("view/"), "name"), 1),
        (lambda kv, _: Semaphore(kv, "name", 2), 2),
        (lambda kv, _: Semaphore(kv, "name", 9), 9),
        (lambda kv, at: RWLock(kv, "name").read() if at % 15 else RWLock(kv, "name").write(), 14),
    ],
)
async def test_a_waiter_reads_few_keys_and_the_line_is_sorted_once(node, kv, monkeypatch, make, most):
    inside, counts, sortings = set(), [], []
    real = wait_queue_index.SortedList
    monkeypatch.setattr(wait_queue_index, "SortedList", lambda keys: sortings.append(1) or real(keys))

    async def visit(at):
        async with make(kv, at):
            inside.add(at)
            counts.append(len(inside))
            await asyncio.sleep(0.001)
            inside.remove(at)

    await asyncio.gather(*map(visit, range(WAITERS)))
    assert (len(counts), max(counts), len(sortings)) == (WAITERS, most, 1)
    assert node.told_keys < 20 * WAITERS


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("directory", "endings"),
    [(b"n/.lock/", [b""]), (b"n/.rwlock/", [b".r"] * 20 + [b".w"]), (b"n/.semaphore/", [b".30"] * 20 + [b".12"])],
)
async def test_a_part_of_a_line_blocks_a_waiter_exactly_if_the_whole_does(kv, monkeypatch, directory, endings, seed):
    monkeypatch.setattr(wait_queues, "AHEAD_MAX", 3)
    rng, line = Random(seed), {}
    for _ in range(150):
        key = b"%b%x%b" % (directory, rng.getrandbits(48), rng.choice(endings))
        gone = rng.sample(list(line), rng.random() < 0.6 and bool(line))
        line = {other: token for other, token in line.items() if other not in gone}
        touched = [ops.put(other, "") for other in [*rng.sample(list(line), bool(line)), b"n/data", key]]
        line[key] = (await kv.txn(then=[*map(ops.delete, gone), *touched])).revision
        if rng.random() < 0.4:
            waiter = rng.choice(list(line))
            whole = [other for other in line if line[other] < line[waiter]]
            *part, last = [entry.key for entry in (await waiters_now(kv, directory, token=line[waiter])).entries]
            assert (last, part[-wait_queues.NEAR_MAX - 1 :]) == (waiter, whole[-wait_queues.NEAR_MAX - 1 :])
            assert bool(wait_queues.blockers(directory, part, waiter)) == bool(
                wait_queues.blockers(directory, whole, waiter)
            )


def test_the_order_that_was_used_longest_ago_makes_room(monkeypatch):
    monkeypatch.setattr(wait_queues, "AHEAD_MAX", 2)
    monkeypatch.setattr(wait_queue_index, "KEYS_MAX", 6)
    kv, orders = Driver(), wait_queue_index.WaitQueueIndex()
    for directory in (b"a/.lock/", b"b/.lock/", b"a/.lock/", b"c/.lock/"):
        for name in (b"1", b"2", b"3"):
            kv.put(directory + name, b"")
        assert directory + b"3" in orders.keys_for(kv.machine.store, directory, kv.machine.revision)
    assert list(orders._orders) == [b"a/.lock/", b"c/.lock/"]


def test_a_line_is_sorted_again_if_its_changes_have_left_the_history(monkeypatch):
    monkeypatch.setattr(wait_queues, "AHEAD_MAX", 2)
    kv, orders = Driver(), wait_queue_index.WaitQueueIndex()
    for number in range(5):
        kv.put(b"a/.lock/%d" % number, b"")
        kv.machine.store.history.restart(kv.machine.revision)
        keys = orders.keys_for(kv.machine.store, b"a/.lock/", kv.machine.revision)
    assert {b"a/.lock/3", b"a/.lock/4"} <= set(keys)
