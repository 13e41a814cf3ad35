"""What a put costs, `put_all`, and the ids of items."""

import asyncio
from contextlib import AsyncExitStack, suppress
from datetime import UTC, datetime, timedelta

import pytest

from paxoskv import GuardFailed, OutcomeUnknown, Queue, TooLarge, Unavailable, aio, ops, sync
from paxoskv.net import protocol
from paxoskv.recipes.base import clock_periods
from tests.client.fake import hold, refuse, serve
from tests.recipes.queue.queues import fail, only_fallback, only_operations
from tests.virtual_time import in_thread

pytestmark = pytest.mark.usefixtures("either_way")

PAST = datetime(2000, 1, 1, tzinfo=UTC)
HOURLY = "0 * * * *"


async def next_id(queue):
    async with queue.claim(0) as item:
        return item.id


@only_operations
@pytest.mark.parametrize("when", [{}, {"key": "k"}, {"at": PAST}, {"key": "k", "cron": HOURLY}], ids=str)
async def test_a_put_is_one_request(node, kv, when):
    queue = Queue(kv, "name")
    await queue.put("first", **when)
    node.payloads.clear()
    await queue.put("second", **when)
    assert [name for name, _ in node.payloads] == ["schedule" if when else "enqueue"]


@only_operations
async def test_concurrent_puts_of_one_key_from_many_clients_take_one_write_each(node):
    at = datetime.now(UTC) + timedelta(days=1)
    async with AsyncExitStack() as stack:
        queues = [Queue(await stack.enter_async_context(aio.connect(node.endpoint)), "name") for _ in range(20)]
        await asyncio.gather(*(queue.put(str(number), key="k", at=at) for queue in queues for number in range(25)))
        assert (len(node.received("schedule")), node.received("get")) == (500, [])
        assert [key async for key, _ in queues[0].scheduled()] == ["k"]


@only_fallback
async def test_a_put_that_keeps_colliding_ends_within_its_timeout_and_names_the_remedy(node, kv):
    def collide(connection, request):
        node.store.machine.store.put(b"name/.queue/keys/k", b"")
        serve(connection, request)

    node.always["txn"] = collide
    with pytest.raises(Unavailable, match="paxoskv upgrade finish"):
        async with asyncio.timeout(3):
            await Queue(kv.with_timeout(2), "name").put("v", key="k")


async def test_put_and_get_work_in_a_guarded_view_while_its_guard_holds(kv):
    queue = Queue(kv.scoped("app/").guarded(ops.absent("halt")), "name")
    await queue.put_all(["plain", bytes(20_000), "left"])
    await queue.put("keyed", key="k", at=PAST)
    assert {await queue.get(0) for _ in range(3)} == {b"plain", b"keyed", bytes(20_000)}
    await kv.put("app/halt", "")
    for call in queue.get(0), queue.put("v"), queue.put("v", key="k"):
        with pytest.raises(GuardFailed):
            await call
    assert await queue.size() == 1


async def test_size_counts_the_keys_that_are_due(kv):
    queue = Queue(kv, "name")
    for delay_s in -1, 5, 60:
        await queue.put("v", at=datetime.fromtimestamp(clock_periods.now_s() + delay_s, UTC))
    await asyncio.sleep(6)
    assert await queue.size() == 2


# put_all


async def test_put_all_keeps_the_order_of_any_number_of_values(kv):
    queue, values = Queue(kv, "name"), [b"%d" % number for number in range(2500)]
    values[7:7] = [bytes(1_000_000)] * 3
    assert [await queue.put_all(iter(values)), await queue.put_all([])] == [2503, 0]
    assert [entry.value async for entry in kv.scan(queue._keys.items)] == values


@only_operations
@pytest.mark.parametrize(
    ("action", "error", "words"),
    [(hold, OutcomeUnknown, "and the next 976 may be"), (refuse(protocol.UNAVAILABLE), Unavailable, "and no others")],
)
async def test_a_put_all_that_fails_says_what_is_stored(node, kv, action, error, words):
    node.plan["enqueue"].append(serve)
    node.always["enqueue"] = action
    with pytest.raises(error, match=f"the first 1024 values are stored, {words}"):
        await Queue(kv.with_timeout(0.5), "name").put_all(map(str, range(2000)))


async def test_put_all_stores_nothing_beyond_a_value_that_is_too_large(kv):
    queue = Queue(kv, "name")
    with pytest.raises(TooLarge, match="the first 2 values are stored, and no others"):
        await queue.put_all(["a", "b", bytes(1_580_000), "c"])
    with pytest.raises(TypeError, match="a collection of values"):
        await queue.put_all("abc")
    assert await queue.size() == 2


@in_thread
def test_the_blocking_put_all_runs_its_generator_in_the_callers_thread(node):
    with sync.connect(node.endpoint, timeout_s=30) as kv:
        queue = sync.Queue(kv, "name")
        assert queue.put_all(f"{number} {bool(kv.get('absent'))}" for number in range(3)) == 3
        assert [queue.get(0) for _ in range(3)] == [b"0 False", b"1 False", b"2 False"]


# Ids


async def test_an_id_names_the_whole_queue(kv):
    queues = [Queue(kv, "mail"), Queue(kv.scoped("shop/"), "mail"), Queue(kv, "mäil:1")]
    for queue in queues:
        await queue.put("v")
    assert [await next_id(queue) for queue in queues] == ["mail:1", "shop/mail:1", "m%C3%A4il%3A1:1"]


@pytest.mark.parametrize("when", [{}, {"key": "k"}, {"at": PAST}, {"key": "k", "cron": HOURLY}], ids=str)
async def test_an_id_stays_through_attempts_parking_and_requeue(kv, when, set_date):
    queue = Queue(kv, "name", max_attempts=2)
    await queue.put("v", **when)
    set_date(3600)
    ids = [(await fail(queue)).id for _ in range(2)]
    [parked] = [item async for item in queue.parked()]
    await queue.requeue(parked.number)
    assert {*ids, parked.id, await next_id(queue)} == {ids[0]}


@pytest.mark.parametrize("when", [{}, {"at": PAST}, {"cron": HOURLY}], ids=str)
async def test_only_a_put_that_changes_the_value_gives_a_new_id(kv, when, set_date):
    queue, ids = Queue(kv, "name"), []
    await queue.put("a", key="k", **when)
    set_date(3600)
    for value in "aaba":
        await queue.put(value, key="k", **when)
        ids.append((await fail(queue)).id)
    assert (ids[0], len(set(ids))) == (ids[1], 3)


async def test_each_time_of_a_cron_expression_and_each_value_of_putting_has_an_id_of_its_own(kv, set_date):
    queue, ids = Queue(kv, "name"), set()
    await kv.txn(then=[await queue.putting("v", "v", at=PAST), await queue.putting("v", "v")])
    await queue.put("v", key="k", cron=HOURLY)
    for count in 4, 1, 1:
        ids |= {await next_id(queue) for _ in range(count)}
        set_date(3600)
    assert len(ids) == 6


async def test_a_value_that_is_put_during_a_failing_run_gets_attempts_of_its_own(kv, set_date):
    queue = Queue(kv, "name", max_attempts=1, retry_delay_s=600)
    await queue.put("bad", key="k", cron=HOURLY)
    set_date(3600)
    with suppress(ZeroDivisionError):
        async with queue.claim(0) as failed:
            await queue.put("good", key="k", cron=HOURLY)
            raise ZeroDivisionError
    async with queue.claim(0) as item:
        assert (item.value, item.attempts, item.id != failed.id) == (b"good", 1, True)
