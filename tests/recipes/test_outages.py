"""A timed wait rides out a failover, and ends at its own timeout in a longer outage."""

import asyncio
from contextlib import suppress

import pytest

from paxoskv import Barrier, Election, Lock, Partitioner, Queue, RWLock, Semaphore
from paxoskv.errors import NoAnswer, Unavailable
from paxoskv.net import protocol
from tests.client.fake import COMMANDS, drop, hold, refuse, serve

FAULTS = {"dead": None, "no majority": refuse(protocol.UNAVAILABLE), "silent": hold, "dropping": drop}


async def begin_outage(node, fault):
    if fault is None:
        await node.stop()
        return
    node.always = dict.fromkeys([*COMMANDS.values(), "get", "range", "follow"], fault)
    node.always["sync"] = lambda to, request: (serve if request[2] == protocol.STALE else fault)(to, request)


async def seconds_until_no_answer(wait):
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    with pytest.raises(NoAnswer):
        await wait
    return round(loop.time() - began_s, 1)


@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
async def test_only_the_first_wait_of_an_outage_outlasts_its_timeout(node, kv, fault):
    member = await Partitioner(kv, "parts", ["a"], ttl_s=600).__aenter__()
    party = await Barrier(kv, "entered", 1, ttl_s=600).__aenter__()
    waits = {
        "lock": Lock(kv, "name").acquire,
        "reader": RWLock(kv, "name").read().acquire,
        "semaphore": Semaphore(kv, "name", 2).acquire,
        "election": Election(kv, "name").campaign,
        "enter": Barrier(kv, "name", 1).enter,
        "leave": party.leave,
        "changed": member.changed,
        "get": Queue(kv, "name").get,
        "claim": lambda timeout_s: Queue(kv, "name").claim(timeout_s).__aenter__(),
    }
    await begin_outage(node, fault)
    assert 3 <= await seconds_until_no_answer(Lock(kv, "name").acquire(0.5)) <= 3.5
    assert {name: await seconds_until_no_answer(wait(0.5)) for name, wait in waits.items()} == dict.fromkeys(waits, 0.5)
    tasks = len(asyncio.all_tasks())
    assert {await seconds_until_no_answer(Lock(kv, "name").acquire(blocking=False)) for _ in range(20)} == {0.2}
    assert len(asyncio.all_tasks()) < tasks + 5


async def test_a_waiter_ends_at_its_timeout_if_the_outage_began_long_before(node, kv, other):
    await Lock(other, "name", ttl_s=600).acquire()
    waiting = asyncio.create_task(seconds_until_no_answer(Lock(kv, "name", ttl_s=600).acquire(10)))
    await asyncio.sleep(1)
    await node.stop()
    assert await waiting == 10


@pytest.mark.parametrize("call", [lambda kv: kv.get("key"), lambda kv: Lock(kv, "first").acquire(0)])
async def test_a_failover_after_an_outage_is_ridden_out(node, kv, call):
    await node.stop()
    await seconds_until_no_answer(Lock(kv, "name").acquire(0))
    await node.start()
    await call(kv)
    await node.stop()
    acquiring = asyncio.create_task(Lock(kv, "name").acquire(0))
    await asyncio.sleep(2)
    await node.start()
    assert await acquiring


async def test_an_outage_that_has_ended_unnoticed_does_not_shorten_a_wait(node, kv):
    await node.stop()
    with suppress(Unavailable):
        await kv.get("key")
    await node.start()
    await asyncio.sleep(60)
    node.plan["open"].append(hold)
    asyncio.get_running_loop().call_later(0.4, node.release)
    assert await Lock(kv, "name").acquire(0)


@pytest.mark.parametrize(("outage_s", "idle_s"), [(1, 20), (5, 70)])
async def test_a_failover_does_not_continue_an_outage_that_has_ended_unnoticed(node, kv, outage_s, idle_s):
    await node.stop()
    with pytest.raises(Unavailable):
        await kv.with_timeout(outage_s).get("key")
    await node.start()
    await asyncio.sleep(idle_s)
    await node.stop()
    acquiring = asyncio.create_task(Lock(kv, "name").acquire(0))
    await asyncio.sleep(2)
    await node.start()
    assert await acquiring


@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
async def test_the_first_wait_of_an_outage_does_not_also_wait_for_its_cleanup(node, kv, fault):
    await kv.put("key", "")
    await asyncio.sleep(5)
    await begin_outage(node, fault)
    assert await seconds_until_no_answer(Lock(kv, "name").acquire(0)) == 3


async def test_a_rare_caller_remembers_an_outage(node, kv):
    await node.stop()
    await seconds_until_no_answer(Queue(kv, "name").get(0))
    for _ in range(4):
        await asyncio.sleep(20)
        assert await seconds_until_no_answer(Queue(kv, "name").get(1)) == 1
