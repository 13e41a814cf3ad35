"""The requests and bytes that an item takes, and who is woken for it (P91)."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime

import pytest

from paxoskv import Queue, aio, ops
from paxoskv.net import protocol
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.base.retry import cancel_all
from tests.client.fake import FakeConnection, hold, serve
from tests.support import eventually


@asynccontextmanager
async def workers(node, count, work, **options):
    """Run workers, each with a client of its own."""
    async with AsyncExitStack() as stack:
        for _ in range(count):
            kv = await stack.enter_async_context(aio.connect(node.endpoint))
            stack.push_async_callback(cancel_all, asyncio.create_task(Queue(kv, "name").run_forever(work, **options)))
        await asyncio.sleep(1)
        yield


@pytest.fixture
def sent(monkeypatch):
    """The size of each message that a node has sent."""
    sizes = []
    monkeypatch.setattr(FakeConnection, "send", lambda self, *items: self.notify(protocol.encode(*items)))
    notify = FakeConnection.notify
    monkeypatch.setattr(FakeConnection, "notify", lambda self, news: (sizes.append(len(news)), notify(self, news)))
    return sizes


async def test_a_put_and_its_item_take_at_most_5_requests_and_no_more_bytes_with_50_idle_workers(node, kv, sent):
    async def cost(count):
        done = []

        async def work(item):
            done.append(item.number)

        async with workers(node, count, work):
            for _ in range(2):  # In the first round, each worker opens its session and gets its lease.
                node.payloads.clear()
                sent.clear()
                for _ in range(100):
                    await Queue(kv, "name").put(bytes(10_000))
                    await asyncio.sleep(0.04)
            assert len(done) == 200
            return len(node.payloads) / 100, sum(sent) / 100

    (_, few_bytes), (requests, many_bytes) = await cost(5), await cost(50)
    assert requests <= 5
    assert many_bytes < 1.01 * few_bytes < 10_500  # Only the renewals of more leases are added.


@pytest.mark.parametrize("count", [3, 50])
async def test_a_burst_of_due_keys_takes_a_write_for_each_handful_however_many_workers_wait(node, kv, count):
    queue, done, at = Queue(kv, "name"), [], datetime.fromtimestamp(clock_periods.now_s() + 3, UTC)

    async def work(item):
        done.append(item.id)

    for _ in range(20):
        await kv.txn(then=[await queue.putting(*["v"] * 60, at=at)])
    async with workers(node, count, work, limit=16):
        node.payloads.clear()
        await asyncio.sleep(2.5)
        writes = len(node.received("txn") + node.received("acquire"))
    assert len(set(done)) == len(done) == 1200
    assert writes <= 1200 / 16 + 2 * count  # A worker's last writes find nothing more to claim.


@pytest.mark.parametrize(("limit", "then", "writes"), [(16, [], 11), (1, [], 161), (16, [ops.incr("done")], 161)])
async def test_in_a_backlog_one_write_ends_the_runs_and_fills_their_places(node, kv, limit, then, writes):
    most_claims = 0

    async def work(item):
        nonlocal most_claims
        most_claims = max(most_claims, node.store.machine.store.count(b"name/.queue/claims/", b"name/.queue/claims0"))
        item.then += then

    await Queue(kv, "name").put_all(["v"] * 160)
    node.payloads.clear()
    async with workers(node, 1, work, limit=limit):
        assert len(node.received("txn") + node.received("acquire")) == writes
    assert (await Queue(kv, "name").size(), most_claims) == (0, limit)


async def test_runs_that_end_a_few_turns_of_the_loop_apart_share_a_write(node, kv):
    """So do threads, whose ends reach the loop one after the other."""

    async def work(item):
        for _ in range(item.number % 3):
            await asyncio.sleep(0)

    await Queue(kv, "name").put_all(["v"] * 160)
    node.payloads.clear()
    async with workers(node, 1, work, limit=16):
        assert len(node.received("txn") + node.received("acquire")) == 11
    assert await Queue(kv, "name").size() == 0


async def test_a_refused_then_fails_only_its_own_item_and_each_item_has_126_operations(either_way, node, kv):
    async def work(item):
        item.then += [ops.incr("text")] if item.value == b"bad" else [ops.incr("done")] * 126

    await kv.put("text", "no number")
    await Queue(kv, "name").put_all(["good", "bad", "good", "good"])
    async with workers(node, 1, work, limit=4):
        assert ((await kv.get("done")).value, await Queue(kv, "name").size()) == (b"%d" % (3 * 126), 1)


async def test_if_the_woken_consumer_takes_nothing_the_next_is_woken_after_a_second(node, kv, other):
    paused = asyncio.create_task(Queue(kv, "name").claim().__aenter__())
    await asyncio.sleep(0.1)
    second = asyncio.create_task(Queue(other, "name").get())
    await asyncio.sleep(0.1)
    node.always["acquire"] = hold
    await Queue(other, "name").put("v")
    assert not (await asyncio.wait([second], timeout=0.9))[0]
    assert await asyncio.wait_for(second, 0.2) == b"v"
    node.always.clear()
    await cancel_all(paused)


async def test_a_consumer_that_has_left_delays_no_item(kv, other):
    with pytest.raises(TimeoutError):
        await Queue(kv, "name").get(0.1)
    cancelled, waiting = (asyncio.create_task(Queue(one, "name").get()) for one in (kv, other))
    await asyncio.sleep(0.1)
    await cancel_all(cancelled)
    await asyncio.sleep(0.01)
    await Queue(other, "name").put("v")
    assert await asyncio.wait_for(waiting, 0.1) == b"v"


@pytest.mark.parametrize(("is_cut", "within_s"), [(True, 1), (False, 5.1)])
async def test_a_lost_wake_up_only_delays(node, kv, other, is_cut, within_s):
    getting = asyncio.create_task(Queue(kv, "name").get())
    await eventually(lambda: node.store.queue_waiters)
    node.store.queue_waiters.on_state_replaced("it forgets its consumers")
    await Queue(other, "name").put("v")
    if is_cut:
        node.cut()
    assert await asyncio.wait_for(getting, within_s) == b"v"


async def test_a_key_that_is_put_all_the_time_holds_back_no_other_item(either_way, node, kv):
    queue, done = Queue(kv, "name"), []

    async def work(item):
        await asyncio.sleep(600 if item.key == "busy" else 0)
        done.append(item.value)

    def collide(connection, request):
        """Change the busy key's record before each write, as a put from a nearer client would."""
        store = node.store.machine.store
        store.put(b"name/.queue/keys/busy", store.get(b"name/.queue/keys/busy")[0])
        serve(connection, request)

    await queue.put("old", key="busy")
    async with workers(node, 1, work, limit=4, stop_timeout_s=0):
        node.always["txn"] = hold
        putting = asyncio.create_task(queue.put("new", key="busy"))
        await eventually(lambda: node.held)
        node.always["txn"] = collide
        node.release()
        await putting
        await queue.put("plain")
        await asyncio.sleep(2)
        assert done == [b"plain"]
        node.always.clear()


async def test_a_running_client_changes_over_when_its_node_announces_the_operations(node):
    node.features = ()
    async with aio.connect(node.endpoint) as kv:
        getting = asyncio.create_task(Queue(kv, "name").get())
        await asyncio.sleep(1)
        assert not node.received("await_item")
        node.tell(protocol.FEATURE, protocol.QUEUE_OPERATIONS)
        await eventually(lambda: node.store.queue_waiters)
        await Queue(kv, "name").put("v")
        assert (await getting, node.received("incr")) == (b"v", [])
