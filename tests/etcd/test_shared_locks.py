"""One name is one lock, for our recipes and for etcd's clients (P27)."""

import asyncio
from contextlib import aclosing

import pytest

from paxoskv import Election, Lock, PeriodicJob, RWLock, Semaphore
from paxoskv.client.arguments import Interval
from paxoskv.errors import BadRequest
from paxoskv.etcd import methods
from paxoskv.kv.recipe_keys.wait_queues import KINDS
from paxoskv.net import protocol
from tests.support import eventually

PATIENCE_S = 30


async def has_contenders(holding, count):
    return len(await holding.contenders()) == count


async def test_every_kind_of_lock_waits_for_a_holder_of_etcd(etcd, kv):
    ours = [
        Lock(kv, "app/job"),
        Lock(kv.scoped("app/"), "job"),
        Election(kv, "app/job"),
        RWLock(kv, "app/job").read(),
        Semaphore(kv, "app/job", 5),
        PeriodicJob(kv, "app/job", 60),
    ]
    for lease in (0, 7, -7):
        held = await etcd(methods.CAMPAIGN, b"app/job", await etcd.grant(lease=lease << 20), b"host7")
        for holding in ours:
            assert not await holding.acquire(blocking=False)
            assert [(one.value, one.is_holder) for one in await holding.contenders()] == [(b"host7", True)]
        async with Lock(kv, "app", timeout_s=0), Lock(kv, "app/job/part", timeout_s=0):
            await etcd(methods.RESIGN, held.leader)
    for holding in ours:
        assert await holding.acquire(blocking=False)
        await holding.release()


async def test_waiters_of_both_kinds_take_turns_in_order_of_arrival(etcd, kv):
    order = []

    async def ours(number):
        async with Lock(kv, "job"):
            order.append(number)
            await kv.sync()
            order.append(number)

    async def theirs(number):
        held = await etcd(methods.LOCK, b"job", await etcd.grant())
        order.append(number)
        await kv.sync()
        order.append(number)
        await etcd(methods.UNLOCK, held.key)

    tasks = []
    async with Lock(kv, "job") as gate:
        for number, visit in enumerate((theirs, ours, ours, theirs, theirs, ours, theirs)):
            tasks.append(asyncio.create_task(visit(number)))
            await eventually(lambda: has_contenders(gate, 1 + len(tasks)), PATIENCE_S)
        assert [one.is_holder for one in await gate.contenders()] == [True] + [False] * len(tasks)
    await asyncio.wait_for(asyncio.gather(*tasks), PATIENCE_S)
    assert order == sorted([*range(len(tasks))] * 2)


@pytest.mark.parametrize("lease", [0, 700])
async def test_an_observer_sees_the_leaders_of_both_kinds(etcd, kv, lease):
    election = Election(kv, "boss", value="ours")
    async with asyncio.timeout(PATIENCE_S), aclosing(election.observe()) as leaders:
        assert await anext(leaders) is None
        held = await etcd(methods.CAMPAIGN, b"boss", await etcd.grant(lease=lease), b"theirs")
        assert (await anext(leaders)).value == b"theirs"
        accident = await kv.grant(600)
        await kv.put(f"boss/{accident.id}", "data", lease=accident)
        campaign = asyncio.create_task(election.campaign())
        await etcd(methods.PROCLAIM, held.leader, b"moved")
        assert (await anext(leaders)).value == b"moved"
        await eventually(lambda: has_contenders(election, 2), PATIENCE_S)
        await etcd(methods.RESIGN, held.leader)
        assert (await anext(leaders)).value == b"ours"
        await campaign


@pytest.mark.parametrize(
    ("start", "end", "line", "options"),
    [(b"a/-", b"a/g", len(KINDS) + 1, 0), (b"a/-", b"a/h", 1, 0), (b"", b"a/g", 1, 0), (b"a/-", b"a/g", 1, 1)],
)
async def test_a_line_is_read_only_forwards_in_the_interval_of_a_name(kv, start, end, line, options):
    where = Interval(start, end)
    with pytest.raises(BadRequest, match="unknown options"):
        await kv._ask(protocol.LINEARIZABLE, where, 0, options | line << protocol.LINE_SHIFT, 0, 0, (0, 0), (0, 0))
