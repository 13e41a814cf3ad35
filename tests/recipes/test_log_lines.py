"""What the log tells about locks and leases: one warning for each loss, and DEBUG lines for each turn."""

import asyncio
import logging
from contextlib import suppress

import pytest

from paxoskv import Barrier, Election, LeaseLost, Lock, PeriodicJob, Queue, RWLock, Semaphore, aio
from tests.client.fake import hold
from tests.support import eventually
from tests.virtual_time import suspend

pytestmark = pytest.mark.core

HELD = {
    "the lock 'name'": lambda kv, **options: Lock(kv, "name", **options),
    "the rwlock 'name'": lambda kv, **options: RWLock(kv, "name", **options).write(),
    "the semaphore 'name'": lambda kv, **options: Semaphore(kv, "name", 1, **options),
    "the election 'name'": lambda kv, **options: Election(kv, "name", **options),
    "the job 'name'": lambda kv, **options: PeriodicJob(kv, "name", 60, **options),
}
CLAIM = "the claim of item 1 in the queue 'name'"
ALL = {**HELD, CLAIM: lambda kv: Queue(kv, "name").claim(), "lease 1": lambda kv: kv.lease()}
del ALL["the job 'name'"]  # Its block has a warning of its own.


@pytest.fixture
async def item(kv):
    await Queue(kv, "name").put("item")


async def acquired(lock):
    return await lock.acquire()


async def revoke_all(node, other):
    async for lease in other.leases():
        await other.revoke(lease.lease)


async def revoke_and_wait(node, other):
    await revoke_all(node, other)
    await asyncio.sleep(5)


async def outage(node, other):
    await node.stop()
    await asyncio.sleep(15)
    await node.start()


async def pause(node, other):
    suspend(15)


@pytest.mark.parametrize("what", ALL)
@pytest.mark.parametrize("trouble", [revoke_all, revoke_and_wait, outage, pause])
async def test_each_loss_gets_one_warning(node, kv, other, item, caplog, what, trouble):
    with suppress(KeyError):
        async with ALL[what](kv):
            await trouble(node, other)
            if what == CLAIM and trouble is revoke_all:  # A claim whose block fails does not learn of a later loss.
                await asyncio.sleep(1)
            raise KeyError
    await asyncio.sleep(20)
    (message,) = caplog.messages
    assert message.startswith(f"{what} was lost: its ")
    assert caplog.records[0].name == "paxoskv.client.losses"


@pytest.mark.parametrize("trouble", [revoke_all, revoke_and_wait])
async def test_a_claim_that_cannot_be_finished_gets_one_warning(node, kv, other, item, caplog, trouble):
    await (claim := Queue(kv, "name").claim()).__aenter__()
    await trouble(node, other)
    with pytest.raises(LeaseLost):
        await claim.__aexit__(None, None, None)
    assert [message.partition(" was lost")[0] for message in caplog.messages] == [CLAIM]


@pytest.mark.parametrize("cleanup_s", [None, 0, 5], ids=["on leaving", "in the block", "with a slow cleanup"])
@pytest.mark.parametrize("is_applied", [False, True])
async def test_a_worker_that_is_cancelled_while_it_finishes_logs_no_loss(node, caplog, is_applied, cleanup_s):
    async def work(claim):
        async with claim:
            node.plan["release"].append(hold)
            if cleanup_s is not None:
                try:
                    await claim.finish()
                finally:
                    await asyncio.sleep(cleanup_s)

    async with aio.connect(node.endpoint) as kv:
        await (queue := Queue(kv, "name")).put("item")
        worker = asyncio.create_task(work(queue.claim()))
        await eventually(lambda: node.held)
        worker.cancel()
        if is_applied:
            node.release()
        await asyncio.sleep(20)
        assert worker.cancelled()
        assert (await queue.size(), node.store.machine.leases) == (0 if is_applied else 1, 0)
    assert caplog.messages == []


async def test_a_loss_before_a_cancelled_finish_gets_its_warning(node, kv, item, caplog):
    node.plan["release"].append(hold)
    await (claim := Queue(kv, "name").claim()).__aenter__()
    suspend(15)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await claim.__aexit__(None, None, None)
    assert [message.partition(" was lost")[0] for message in caplog.messages] == [CLAIM]


async def test_the_warning_names_the_limit_and_comes_while_the_holder_hangs(kv, caplog):
    lock = Lock(kv, "name", max_hold_s=2)
    await lock.acquire()
    await lock.lost.wait()
    assert caplog.messages == [
        "the lock 'name' was lost: it was held for longer than max_hold_s=2 without a call to `extend`"
    ]


@pytest.mark.parametrize("what", ALL)
async def test_a_release_and_closing_are_no_losses(node, caplog, what):
    async with aio.connect(node.endpoint) as kv:
        for _ in range(3):
            await Queue(kv, "name").put("item")
        async with ALL[what](kv):
            await asyncio.sleep(20)
        with suppress(KeyError):
            async with ALL[what](kv):
                raise KeyError
        left = ALL[what](kv)
        await left.__aenter__()
    with suppress(LeaseLost, RuntimeError):
        await left.__aexit__(None, None, None)
    assert caplog.messages == []


async def test_a_lease_that_is_handed_over_or_ended_twice_is_no_loss(kv, other, caplog):
    async with kv.lease() as lease:
        await lease.detach()
        async with other.lease(existing=lease.id) as taken:
            await taken.end()
            await taken.end()
        await asyncio.sleep(20)
    assert caplog.messages == []


async def test_a_waiter_that_rejoins_the_line_has_lost_nothing(node, kv, other, caplog):
    async with Lock(other, "name", ttl_s=600):
        waiter = Lock(kv, "name")
        waiting = asyncio.create_task(acquired(waiter))
        await asyncio.sleep(1)
        await outage(node, other)
    await waiting
    assert caplog.messages == []


async def test_a_leader_and_a_running_job_get_one_warning_too(node, kv, other, caplog):
    began = []

    async def work():
        began.append(True)
        await asyncio.Event().wait()

    tasks = [asyncio.create_task(one) for one in (Election(kv, "a").lead(work), PeriodicJob(kv, "b", 60).run(work))]
    await eventually(lambda: len(began) == 2)
    await revoke_and_wait(node, other)
    tasks[0].cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    assert sorted(message.split("'")[1] for message in caplog.messages if "was lost" in message) == ["a", "b"]


@pytest.mark.parametrize("recipe", ["election", "job"])
async def test_a_loss_that_only_the_release_finds_gets_one_warning(kv, caplog, recipe):
    held = Election(kv, "name") if recipe == "election" else PeriodicJob(kv, "name", 60)

    async def work():
        await asyncio.sleep(2)
        kv._state.follower.unfollow(held._held().lease.id)  # The news of the deletion is late.
        await kv.delete(held.key)

    await (held.lead(work) if recipe == "election" else held.run(work))
    assert [message.partition(" was lost")[0] for message in caplog.messages] == [f"the {recipe} 'name'"]


@pytest.mark.parametrize("what", [what for what in ALL if what != "lease 1"])
async def test_debug_lines_tell_the_time_waited_and_held(kv, other, caplog, what):
    async def let_in():
        await asyncio.sleep(3)
        await (Queue(other, "name").put("item") if what == CLAIM else first.release())

    if what != CLAIM:
        await (first := ALL[what](other)).acquire()
    caplog.set_level(logging.DEBUG, "paxoskv")
    letting_in = asyncio.create_task(let_in())
    async with ALL[what](kv):
        await asyncio.sleep(2)
    await letting_in
    assert caplog.messages == [f"{what} is acquired after a wait of 3.000 s", f"{what} is released after 2.000 s"]


@pytest.mark.parametrize("what", HELD)
async def test_acquire_warns_once_when_it_has_waited_for_longer_than_the_timeout_of_its_object(kv, other, caplog, what):
    await (first := HELD[what](other, timeout_s=0)).acquire()
    second = HELD[what](kv, timeout_s=1)
    with pytest.raises(TimeoutError):
        await second.acquire(timeout_s=3)
    waiting = asyncio.create_task(acquired(second))
    await asyncio.sleep(0.9)
    assert caplog.messages == []
    await asyncio.sleep(30)
    await first.release()
    assert await waiting
    (message,) = caplog.messages
    assert message.startswith(f"{what}: `acquire()` has waited for longer than timeout_s=1,")


async def test_a_barrier_warns_in_the_same_way(kv, other, caplog):
    async def party(barrier, pause_s):
        await asyncio.sleep(pause_s)
        await barrier.enter()
        await asyncio.sleep(pause_s)
        await barrier.leave()

    await asyncio.gather(
        party(Barrier(kv, "name", 2, timeout_s=1), 0), party(Barrier(other, "name", 2, timeout_s=1), 5)
    )
    assert [message.split("`")[1] for message in caplog.messages] == ["enter()", "leave()"]
