"""Items with a key, a time or a cron expression, as `claim` and `get` receive them."""

import asyncio
import random
from contextlib import suppress
from contextvars import Context
from dataclasses import replace
from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

import pytest

from paxoskv import BadRequest, GuardFailed, LeaseLost, Queue, Schedule, TooLarge, aio, ops, sync
from paxoskv.client.arguments import parse_endpoints
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from paxoskv.recipes.base import clock_periods
from tests.client.fake import FakeNode, hold
from tests.recipes.queue.queues import fail, only_operations, take
from tests.support import eventually
from tests.virtual_time import in_thread

KEYS = QueueLayout(b"name/.queue/")
EACH_MINUTE = "* * * * *"

pytestmark = pytest.mark.usefixtures("either_way")

each_way = pytest.mark.parametrize("how", ["get", "claim"])


def after(delay_s):
    return datetime.fromtimestamp(clock_periods.now_s() + delay_s, UTC)


async def stored(kv):
    """Return the keys of the queue, apart from the one that always stays."""
    return [entry.key.removeprefix(KEYS.base) async for entry in kv.scan(KEYS.base) if entry.key != KEYS.last]


async def drained(queue):
    items = []
    with suppress(TimeoutError):
        while True:
            async with queue.claim(0) as item:
                items.append(item)
    return items


async def values(queue):
    return [item.value for item in await drained(queue)]


@pytest.fixture
def queue(kv):
    return Queue(kv, "name")


# Times


@each_way
async def test_an_item_starts_at_its_time_and_leaves_nothing(kv, queue, how):
    due = after(100)
    assert await queue.put("later", at=due) is None
    assert (await queue.size(), bool(await kv.get(KEYS.last))) == (0, True)
    with pytest.raises(TimeoutError):
        await take(queue, how, 99)
    assert await take(queue, how, None) == b"later"
    assert 0 <= clock_periods.now_s() - due.timestamp() < 0.1
    assert await stored(kv) == []


@each_way
async def test_a_consumer_that_does_not_wait_gets_what_is_due(queue, how):
    await queue.put("long ago", at=datetime(1900, 1, 1, tzinfo=UTC))
    await queue.put("never", at=datetime.max.replace(tzinfo=UTC))
    assert await take(queue, how, 0) == b"long ago"
    assert await values(queue) == []


async def test_an_earlier_time_wakes_a_waiting_consumer(node, other, queue):
    await queue.put("late", at=after(3600))
    getting = [asyncio.create_task(queue.get()) for _ in range(5)]
    await asyncio.sleep(10)
    await Queue(other, "name").put("early", at=after(5))
    done, waiting = await asyncio.wait(getting, timeout=5.1)
    assert [task.result() for task in done] == [b"early"]
    for task in waiting:
        task.cancel()
    await eventually(lambda: not node.store.queue_waiters, 30)


async def test_a_due_item_joins_a_backlog_that_never_ends(queue):
    await queue.put("timed", at=after(1))
    await queue.put("plain")
    for _ in range(200):
        await queue.put("plain")
        if await queue.get(0) == b"timed":
            return
        await asyncio.sleep(0.01)
    pytest.fail("it was never moved")


@only_operations
async def test_an_item_that_a_cancelled_get_puts_back_still_belongs_to_its_key(node, kv, queue):
    await queue.put("old", key="k")
    node.plan["txn"].append(hold)
    getting = asyncio.create_task(queue.get())
    await eventually(lambda: node.held)
    getting.cancel()
    node.release()
    await asyncio.wait([getting])
    assert [(key, one.value) async for key, one in queue.scheduled()] == [("k", b"old")]
    await queue.put("new", key="k")
    assert await queue.size() == 1
    assert await queue.remove("k")
    assert await stored(kv) == []


async def test_an_item_shows_its_key_and_time_in_every_attempt(queue):
    due = after(-5).astimezone(ZoneInfo("Asia/Tokyo"))
    await queue.put("v", key="acme/ü", at=due)
    first = await fail(queue)
    [second] = await drained(queue)
    assert [(one.key, one.due, one.attempts) for one in (first, second)] == [("acme/ü", due, 1), ("acme/ü", due, 2)]


async def test_after_an_outage_each_single_item_runs_and_a_cron_expression_once(queue, set_date):
    await queue.put("cron", key="report", cron=EACH_MINUTE)
    for minutes in range(1, 61):
        await queue.put(str(minutes), at=after(60 * minutes))
    set_date(3 * 3600)
    items = await drained(queue)
    assert [int(item.value) for item in items if item.key != "report"] == list(range(1, 61))
    [report] = [item for item in items if item.key == "report"]
    assert report.due.timestamp() == clock_periods.now_s() // 60 * 60


async def test_a_cron_expression_follows_its_zone(queue, set_date):
    await queue.put("v", key="report", cron="0 6 * * *", timezone=ZoneInfo("Europe/Berlin"))
    [(key, schedule)] = [pair async for pair in queue.scheduled()]
    assert (key, schedule) == ("report", Schedule(b"v", schedule.due_s, "0 6 * * *", "Europe/Berlin"))
    for day in range(2):
        set_date(schedule.due_s + day * 86400 - clock_periods.now_s() - 1)
        async with queue.claim(2) as item:
            assert (item.due.timestamp(), item.due.hour) == (schedule.due_s + day * 86400, 5)


async def test_times_during_a_run_and_its_retries_make_one_item_afterward(kv, other, ageing):
    queue = Queue(kv, "name", retry_delay_s=30)
    await queue.put("v", key="report", cron=EACH_MINUTE)
    with suppress(ZeroDivisionError):
        async with queue.claim() as first:
            with pytest.raises(TimeoutError):
                await Queue(other, "name").get(130)
            raise ZeroDivisionError
    async with queue.claim() as retry:
        assert (retry.number, await queue.size()) == (first.number, 1)
    async with queue.claim() as following:
        assert following.due.timestamp() == clock_periods.now_s() // 60 * 60


# Changes


async def test_a_put_replaces_a_time_that_has_not_come(kv, queue):
    await queue.put("old", key="k", at=after(10))
    await queue.put("new", key="k", at=after(20))
    await asyncio.sleep(15)
    assert await values(queue) == []
    assert await queue.get(6) == b"new"
    assert await stored(kv) == []


@pytest.mark.parametrize("when", [{"cron": EACH_MINUTE}, {"at": datetime(2000, 1, 1, tzinfo=UTC)}, {}], ids=str)
async def test_a_put_that_changes_nothing_writes_nothing(kv, queue, when):
    async def revision_after_put():
        await queue.put("v", key="k", **when)
        return (await kv.sync()).revision

    assert await revision_after_put() == await revision_after_put()
    await asyncio.sleep(60)
    await fail(queue)
    assert (await kv.sync()).revision == await revision_after_put()


@pytest.mark.parametrize("when", [{"cron": "0 * * * *"}, {"at": datetime(2000, 1, 1, tzinfo=UTC)}, {}], ids=str)
async def test_a_new_value_starts_with_new_attempts_and_no_delay(kv, when, ageing, set_date):
    queue = Queue(kv, "name", retry_delay_s=5)
    await queue.put("bad", key="k", **when)
    set_date(3600)
    failed = await fail(queue)
    await queue.put("good", key="k", **when)
    async with queue.claim(0) as item:
        assert (item.number, item.value, item.attempts) == (failed.number, b"good", 1)
    assert await values(queue) == []


@pytest.mark.parametrize("retry_delay_s", [0, 5], ids=["ready", "retrying"])
async def test_a_new_schedule_withdraws_an_item_that_is_not_running(kv, retry_delay_s):
    queue = Queue(kv, "name", retry_delay_s=retry_delay_s)
    await queue.put("old", key="k")
    await fail(queue)
    await queue.put("new", key="k", at=(due := after(100)))
    async with queue.claim() as item:
        assert (item.value, item.due, item.attempts) == (b"new", due, 1)
    assert await stored(kv) == []


async def test_frequent_puts_leave_a_ready_item_in_its_place(kv, queue):
    await queue.put("1", key="k")
    await queue.put("other")
    await queue.put("2", key="k")
    assert await values(queue) == [b"2", b"other"]
    await queue.put("2", key="k")
    assert await queue.get(0) == b"2"
    assert await stored(kv) == []


async def test_a_single_item_that_is_put_during_its_run_runs_once_more(kv, other, queue):
    await queue.put("1", key="k")
    async with queue.claim() as item:
        for value in "123":
            await queue.put(value, key="k")
        with pytest.raises(TimeoutError):
            await Queue(other, "name").get(2)
        assert item.value == b"1"
    assert await queue.get(60) == b"3"
    assert await stored(kv) == []


@each_way
@pytest.mark.parametrize("retry_delay_s", [0, 3600])
async def test_a_run_that_was_replaced_is_not_retried(kv, how, retry_delay_s):
    queue = Queue(kv, "name", retry_delay_s=retry_delay_s)
    await queue.put("old", key="k")
    with suppress(ZeroDivisionError):
        async with queue.claim():
            await queue.put("new", key="k", at=(due := after(100)))
            raise ZeroDivisionError
    assert await take(queue, how, 101) == b"new"
    assert (clock_periods.now_s() >= due.timestamp(), await stored(kv)) == (True, [])


async def test_remove_ends_a_run_and_its_schedule(kv, other, queue):
    await queue.put("v", key="k", cron=EACH_MINUTE)
    claim = queue.claim()
    with pytest.raises(LeaseLost):  # noqa: PT012
        async with claim:
            removals = (asyncio.create_task(Queue(other, "name").remove("k"), context=Context()) for _ in range(2))
            assert [await removal for removal in removals] == [True, False]
            with pytest.raises(GuardFailed):
                await kv.guarded(claim.guard).put("result", "")
            await asyncio.wait_for(claim.lost.wait(), 1)
    assert await stored(kv) == []


async def test_scheduled_lists_the_keys_with_a_time_or_an_item(queue):
    await queue.put("waits", key="acme/a", at=(due := after(60)))
    await queue.put("ready", key="acme/b")
    await queue.put("other", key="bolt/a")
    listed = {key: schedule async for key, schedule in queue.scheduled("acme/")}
    assert {key: schedule.value for key, schedule in listed.items()} == {"acme/a": b"waits", "acme/b": b"ready"}
    assert listed["acme/a"] == Schedule(b"waits", due.timestamp(), None, None)


@pytest.mark.parametrize(
    ("options", "error", "words"),
    [
        ({"at": datetime(2030, 1, 1)}, BadRequest, "has no time zone"),
        ({"at": 1.9e9}, TypeError, "must be a datetime"),
        ({"at": datetime.min.replace(tzinfo=timezone(timedelta(hours=1)))}, BadRequest, "before the year 1"),
        ({"cron": EACH_MINUTE}, BadRequest, "cron needs a key"),
        ({"key": "k", "cron": EACH_MINUTE, "at": datetime.now(UTC)}, BadRequest, "takes no `at`"),
        ({"key": "k", "cron": "61 * * * *"}, BadRequest, "no cron expression"),
        ({"key": "k", "cron": "@every 5m"}, BadRequest, "put its key again with `at`"),
        ({"key": "k", "cron": "*/90 * * * *"}, BadRequest, "of its field: list the times instead"),
        ({"key": "k", "cron": 60}, TypeError, "must be a str"),
        ({"key": "k", "timezone": "UTC"}, BadRequest, "timezone belongs to cron"),
        ({"key": "k", "cron": EACH_MINUTE, "timezone": "Mars/Base"}, BadRequest, "no time zone"),
        ({"key": "k", "cron": EACH_MINUTE, "timezone": timezone(timedelta(hours=2))}, BadRequest, "has no name"),
        ({"key": ""}, BadRequest, "the key is empty"),
        ({"key": b"\xff"}, BadRequest, "not UTF-8"),
        ({"key": "k" * 513}, TooLarge, "may have 512"),
        ({"key": "k", "value": "v" * (16 * 1024 + 1)}, TooLarge, "may have 16,384"),
    ],
)
async def test_a_wrong_put_stores_nothing(kv, queue, options, error, words):
    with pytest.raises(error, match=words):
        await queue.put(**{"value": "v"} | options)
    assert not await kv.count("")


async def test_the_largest_items_move_together(queue):
    for number in range(60):
        await queue.put("v" * 16 * 1024, key=f"{number:0512}", cron=EACH_MINUTE)
    await asyncio.sleep(60)
    assert len(await drained(queue)) == 60


# Failures


async def test_a_parked_run_leaves_its_key_and_keeps_its_error(kv, set_date):
    queue = Queue(kv, "name", max_attempts=1)
    await queue.put("old", key="k", cron="0 * * * *")
    set_date(3600)
    failed = await fail(queue)
    await queue.put("new", key="k", cron="0 * * * *")
    [parked] = [item async for item in queue.parked()]
    assert (parked.value, parked.key, parked.due, parked.error) == (b"old", "k", failed.due, "ZeroDivisionError")
    assert await queue.requeue(parked.number)
    await queue.put("newer", key="k", cron="0 * * * *")
    set_date(3600)
    assert [(item.key, item.value) for item in await drained(queue)] == [("k", b"old"), ("k", b"newer")]
    assert await queue.remove("k")
    assert await stored(kv) == []


async def test_remove_leaves_a_parked_item_and_discard_leaves_nothing(kv):
    queue = Queue(kv, "name", max_attempts=1)
    await queue.put("v", key="k")
    number = (await fail(queue)).number
    assert not await queue.remove("k")
    assert [item.key async for item in queue.parked()] == ["k"]
    assert [await queue.discard(number) for _ in range(2)] == [True, False]
    assert await stored(kv) == []


@pytest.mark.parametrize(("first_s", "delays_s"), [(0, [1, 2, 4]), (1000, [1000, 2000, 3600]), (5000, [5000, 5000])])
async def test_retries_can_back_off(kv, first_s, delays_s):
    queue = Queue(kv, "name", retry_delay_s=first_s, backoff=True)
    await queue.put("v")
    for delay_s in delays_s:
        await fail(queue)
        assert await kv.ttl(KEYS.claim(1)) == pytest.approx(delay_s, abs=0.1)
        await kv.delete(KEYS.claim(1))


# Pipelines


async def test_putting_adds_items_in_order_with_a_transaction_of_any_view(node, kv):
    queue = Queue(kv.scoped("app/"), "name")
    assert not await kv.txn(compare=[ops.present("paid")], then=[await queue.putting("lost")])
    assert await kv.scoped("other/").txn(then=[ops.put("paid", ""), await queue.putting("a", "b" * 100_000)])
    await kv.scoped("other/").txn(then=[await queue.putting(*"cdefghijklmnopqrs", at=after(5)), await queue.putting()])
    assert [(item.number, item.value[:1]) for item in await drained(queue)] == [(2, b"a"), (3, b"b")]
    await asyncio.sleep(5.01)
    assert b"".join(await values(queue)) == b"cdefghijklmnopqrs"
    assert [entry.key async for entry in kv.scan("other/")] == [b"other/paid"]


async def test_finish_passes_an_item_on_and_keeps_the_places_of_its_results(kv, queue):
    following = Queue(kv, "next")
    await queue.put("v", key="k")
    async with (claim := queue.claim()) as item:
        done = await claim.finish([ops.incr("sold", 7), await following.putting(item.value)])
    assert (done.results[2], await following.get(0), await stored(kv)) == (7, b"v", [])


# What other programs leave behind


async def finish_as_released(kv, number):
    await kv.txn(then=[ops.delete(KEYS.item(number)), ops.delete(KEYS.claim(number))])


async def test_a_record_whose_item_is_gone_swallows_no_put(kv, queue):
    due = after(-1)
    await queue.put("v", key="k", at=due)
    await finish_as_released(kv, (await fail(queue)).number)
    assert [pair async for pair in queue.scheduled()] == []
    await queue.put("v", key="k", at=due)
    assert await values(queue) == [b"v"]


async def test_stray_and_damaged_keys_block_nothing(kv, queue):
    strays = [KEYS.waiting(number, b"gone") for number in range(60)] + [KEYS.all_waiting + name for name in (b"", b"x")]
    await kv.put_many(dict.fromkeys([*strays, KEYS.waiting(1, b"k"), KEYS.record(b"k")], b"\xc1"))
    await queue.put("v", at=after(0))
    await asyncio.sleep(0.01)
    assert await values(queue) == [b"v"]
    await queue.put("w", key="k")
    assert (await values(queue), await stored(kv)) == ([b"w"], [])


@each_way
async def test_a_consumer_ignores_a_stray_key_among_the_items_or_beside_them(kv, queue, how):
    taking = asyncio.create_task(take(queue, how, 60))
    await asyncio.sleep(1)
    await kv.put(KEYS.base + b"documentation", "")
    await queue.put("v")
    assert await taking == b"v"
    await kv.put(KEYS.items + b"1", "")
    with pytest.raises(TimeoutError):
        await take(queue, how, 0)


@pytest.mark.parametrize("operations_max", [128, 16])
@only_operations
async def test_a_waiting_consumer_sweeps_what_belongs_to_no_item(node, kv, operations_max):
    node.store.limits = replace(node.store.limits, txn_operations_max=operations_max)
    queue = Queue(kv, "name", max_attempts=1, retry_delay_s=3600)
    await queue.put("parked", key="parked")
    await fail(queue)
    kept = await stored(kv)
    for number in range(2, 100):
        await queue.put("v", key=str(number))
        await finish_as_released(kv, number)
    await kv.put(KEYS.reason(200), "its item was discarded")
    with pytest.raises(TimeoutError):
        await queue.get(70)
    assert await stored(kv) == kept


# Clocks


async def test_a_worker_far_ahead_of_every_node_moves_nothing_and_puts_no_schedule(node, queue, caplog):
    await queue.put("v", at=after(10))
    node.date_offset_s = -3600
    with pytest.raises(TimeoutError):
        await queue.get(20)
    assert caplog.text.count("clock is 3600 s ahead of every node's") == 1
    with pytest.raises(BadRequest, match="clock is 3600 s ahead"):
        await queue.put("v", key="k", cron=EACH_MINUTE)
    await queue.put("now", key="k")
    assert await queue.get(0) == b"now"
    node.date_offset_s = -59
    assert await queue.get(6) == b"v"


async def test_one_node_with_a_wrong_date_stops_no_move(node):
    second = FakeNode()
    await second.start()
    node.date_offset_s = -3600
    async with aio.connect(node.endpoint) as kv:
        await Queue(kv, "name").put("v", at=after(1))
        kv._state.channel.connection.members = parse_endpoints([node.endpoint, second.endpoint])
        assert await Queue(kv, "name").get(2) == b"v"
    await second.stop()


# Many at once


@pytest.mark.parametrize("seed", range(4))
async def test_the_last_put_of_each_key_runs_once_while_workers_race_and_fail(kv, other, seed, ageing):
    rng, last, running, done = random.Random(seed), {}, set(), []

    async def work(worker):
        queue = Queue(worker, "name", retry_delay_s=rng.choice([0, 0.3]))
        while True:
            try:
                async with (claim := queue.claim()) as item:
                    assert item.due.timestamp() <= clock_periods.now_s()
                    assert item.key not in running
                    running.add(item.key)
                    await asyncio.sleep(rng.random())
                    running.remove(item.key)
                    if rng.random() < 0.3:
                        raise ZeroDivisionError
                    await claim.finish([ops.put(f"result/{item.key}", item.value)])
                    done.append(item.value)
            except ZeroDivisionError:
                continue

    async with asyncio.TaskGroup() as tasks:
        workers = [tasks.create_task(work(worker)) for worker in (kv, other, other)]
        for number in range(100):
            key = rng.choice("abcd")
            await Queue(kv, "name").put(str(number), key=key, at=rng.choice([None, after(rng.uniform(-1, 2))]))
            last[key] = b"%d" % number
            await asyncio.sleep(rng.random() / 2)
        await asyncio.sleep(50)
        for worker in workers:
            worker.cancel()
    assert len(done) == len(set(done)) > 20
    assert {key: (await kv.get(f"result/{key}")).value for key in last} == last
    assert await stored(kv) == []


@in_thread
def test_the_blocking_client_has_keys_and_times(node):
    with sync.connect(node.endpoint, timeout_s=30) as kv:
        queue = sync.Queue(kv, "name", max_attempts=1, backoff=True)
        queue.put("old", key="k", at=after(3600))
        queue.put("new", key="k", at=(due := after(5)))
        queue.put("report", key="daily", cron="0 6 * * *", timezone="Europe/Berlin")
        assert [(key, schedule.value) for key, schedule in queue.scheduled()] == [("daily", b"report"), ("k", b"new")]
        assert [queue.remove("daily") for _ in range(2)] == [True, False]
        with pytest.raises(ZeroDivisionError), queue.claim(30) as item:
            raise ZeroDivisionError
        assert (item.key, item.due, clock_periods.now_s() >= due.timestamp()) == ("k", due, True)
        assert [(one.key, one.error) for one in queue.parked()] == [("k", "ZeroDivisionError")]
        kv.scoped("other/").txn(then=[queue.putting("a", "b")])
        assert [queue.get(0), queue.get(0)] == [b"a", b"b"]
