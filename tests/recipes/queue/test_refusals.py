"""The consumers of a queue work again once a refusal has passed."""

import asyncio
from contextlib import suppress

import pytest

from paxoskv.aio import Queue
from paxoskv.errors import PaxoskvError
from paxoskv.kv.limits import KvLimits
from paxoskv.net import protocol
from paxoskv.recipes.base.retry import cancel_all
from tests.client.fake import refuse
from tests.recipes.queue.queues import only_fallback, take

STEPS = {"get": ["await_item", "txn"], "claim": ["await_item", "acquire", "release", "release revoke"]}


@pytest.mark.parametrize("status", [protocol.OVERLOADED, protocol.DENIED, protocol.UNAVAILABLE])
@pytest.mark.parametrize(("how", "steps"), [(how, steps) for how in STEPS for steps in STEPS[how]])
async def test_a_consumer_gets_every_item_once_after_a_refusal_of_any_of_its_steps(node, kv, other, how, steps, status):
    queue, taken = Queue(kv.with_timeout(1), "name", retry_delay_s=1), []

    async def consume():
        while True:
            with suppress(PaxoskvError):
                taken.append(await take(queue, how, None))
            await asyncio.sleep(1)

    node.always |= dict.fromkeys(steps.split(), refuse(status))
    consumer = asyncio.create_task(consume())
    await asyncio.sleep(0.5)
    await other.put("name/.queue/items/0000000000000000", "during")  # The put of a queue could be refused too.
    await asyncio.sleep(3)
    assert all(map(node.received, steps.split()))
    node.always.clear()
    node.store.pass_time(10.01)  # A claim that could not be revoked has to expire.
    await asyncio.sleep(5)
    await Queue(other, "name").put("after")
    await asyncio.sleep(2)
    await cancel_all(consumer)
    assert taken == [b"during", b"after"]
    assert (await queue.size(), node.store.machine.leases) == (0, 0)


@only_fallback
async def test_cron_keys_whose_items_do_not_fit_into_one_write_all_run_on_time(either_way, node, kv):
    queue, begun = Queue(kv, "name", ttl_s=60), set()
    for number in range(9):
        await queue.put("", key=str(number), cron="* * * * *")
    node.store.limits = KvLimits(txn_operations_max=40)
    await asyncio.sleep(60)

    async def work(item):
        begun.add(item.key)

    await queue.start(work, limit=9)
    await asyncio.sleep(1)
    await queue.stop()
    assert len(begun) == 9
