"""What an operator can list and change through the library."""

import asyncio
from datetime import UTC, datetime

import pytest

from paxoskv import BadRequest, Queue, Unavailable
from paxoskv.client.admin import queue_listing, queue_tending
from paxoskv.kv.queues.amendments import COPIED_BYTES_MAX
from paxoskv.kv.recipe_keys.queue_keys import PICKS_MAX, QueueLayout
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.base.retry import cancel_all
from paxoskv.recipes.queue import mending, sweep
from tests.recipes.queue.queues import fail, filled, only_operations, take

pytestmark = pytest.mark.usefixtures("either_way")

KEYS = QueueLayout(b"name/.queue/")
EARLIER, LATER = datetime(2000, 1, 1, tzinfo=UTC), datetime(2999, 1, 1, tzinfo=UTC)


async def listed(queue, state=None):
    return [item async for item in queue.items(state)]


async def stored(kv):
    return [entry.key.removeprefix(KEYS.base) async for entry in kv.scan(KEYS.base)]


async def park_by_hand(kv, count, value=b"v"):
    await kv.put_all({KEYS.parked(number) + b"1": value for number in range(1, count + 1)} | {KEYS.last: str(count)})


async def one_in_each_state(kv):
    """Leave item 1 parked and item 2 retrying for 600 s. Items 3 and 4 are ready."""
    await fail(await filled(kv, "parked", max_attempts=1), KeyError)
    queue = Queue(kv, "name", retry_delay_s=600)
    await queue.put("retrying", key="k")
    await fail(queue)
    await queue.put_all(["claimed", "ready"])
    return queue


async def test_each_item_is_listed_with_its_state_its_last_error_and_its_next_attempt(kv):
    queue = await one_in_each_state(kv)
    async with queue.claim() as running:
        items = await listed(queue)
        assert [(one.number, one.state, one.attempts, one.key, one.error) for one in items] == [
            (2, "retrying", 1, "k", "ZeroDivisionError"),
            (3, "claimed", 1, None, None),
            (4, "ready", 0, None, None),
            (1, "parked", 1, None, "KeyError"),
        ]
        for item in items:
            assert [one.value for one in await listed(queue, item.state)] == [item.state.encode()]
    assert items[1].id == running.id
    assert items[0].next_attempt.timestamp() == pytest.approx(clock_periods.now_s() + 600, abs=2)
    assert [one.next_attempt for one in items[1:]] == [None] * 3
    with pytest.raises(BadRequest, match="pass one of ready, claimed, retrying, parked"):
        await listed(queue, "failed")


async def test_items_that_lie_far_apart_keep_their_keys_and_their_own_delays(kv):
    """The origins of the ready items between them fill the range that a page reads first."""
    queue = Queue(kv, "name")
    for key in "abcdef":
        await queue.put("v", key=key)
    for number, ttl_s in (1, 500), (6, 100):
        await kv.put(KEYS.claim(number), "", ttl_s=ttl_s)
    found = [(one.key, one.next_attempt.timestamp() - clock_periods.now_s()) for one in await listed(queue, "retrying")]
    assert found == [("a", pytest.approx(500, abs=2)), ("f", pytest.approx(100, abs=2))]


async def test_a_view_lists_and_changes_its_own_queue(kv):
    queue = await one_in_each_state(kv.scoped("tenant/"))
    assert [one.id for one in await listed(queue, "parked")] == ["tenant/name:1"]
    assert (await queue.requeue_parked(), await queue.clear()) == (1, 4)
    assert [entry.key async for entry in kv.scan("")] == [b"tenant/" + KEYS.last]


async def test_any_item_but_a_running_one_is_discarded_with_all_its_keys(kv):
    queue = await one_in_each_state(kv)
    async with queue.claim():
        assert [await queue.discard(number) for number in (1, 2, 3, 4, 5, 1)] == [True, True, False, True, False, False]
    assert await stored(kv) == [b"last"]


async def test_a_schedule_goes_on_after_its_item_was_discarded(kv, set_date):
    queue = Queue(kv, "name", retry_delay_s=600)
    await queue.put("report", key="k", cron="* * * * *")
    set_date(60)
    first = await fail(queue)
    set_date(60)
    with pytest.raises(TimeoutError):  # This look postpones the key, because its item is in the way.
        await queue.get(0)
    assert await queue.discard(first.number)
    assert await queue.get(0) == b"report"


async def test_clearing_deletes_everything_but_running_work_which_ends_as_usual(kv, set_date):
    queue = Queue(kv, "name")
    await queue.put("running", key="cron", cron="* * * * *")
    set_date(60)
    async with queue.claim(0):
        await one_in_each_state(kv)
        for key, at in ("due", EARLIER), ("later", LATER):
            await queue.put("v", key=key, at=at)
        assert await queue.clear() == 4 + 2 + 1  # the items, the two times, and the schedule of the running item
        assert [one.value for one in await listed(queue)] == [b"running"]
    assert await stored(kv) == [b"last"]


@pytest.mark.parametrize("value", [b"v", bytes(COPIED_BYTES_MAX // 100)], ids=["small", "large"])
async def test_all_parked_items_are_requeued_in_their_order_or_discarded(kv, value):
    queue, count = Queue(kv, "name"), PICKS_MAX + 10
    await park_by_hand(kv, count, value)
    assert await queue.requeue_parked() == count
    assert await listed(queue, "ready") == [(number, value) for number in range(1, count + 1)]
    assert (await queue.discard_parked(), await queue.clear()) == (0, count)
    await park_by_hand(kv, count)
    await queue.put("stays")
    assert await queue.discard_parked() == count
    assert [one.value for one in await listed(queue)] == [b"stays"]


@only_operations
async def test_many_items_take_requests_in_proportion_and_no_write_is_large(node, kv):
    async def requests(work):
        node.payloads.clear()
        await work
        return len(node.payloads)

    queue, count = Queue(kv, "name"), 20 * PICKS_MAX
    await park_by_hand(kv, count)
    revision = (await kv.sync()).revision
    assert await requests(queue.requeue_parked()) <= 2 * 20 + 3  # a read and a write for each batch
    assert (await kv.sync()).revision == revision + 20
    assert await requests(listed(queue)) <= 6 * (count // queue_listing.PAGE_KEYS + 2)  # a range of each of six folders
    assert await requests(queue.clear()) <= 2 * 20 + 4


@only_operations
async def test_clearing_ends_although_puts_go_on_and_an_error_says_how_far_it_has_come(kv, monkeypatch):
    async def amend(access, action, keys):
        if len(calls := amended) == fails_at:
            raise Unavailable("no leader")
        calls.append(await queue.put_all(["new"] * PICKS_MAX))
        return await real(access, action, keys)

    queue, real, amended, fails_at = Queue(kv, "name"), queue_tending._amend, [], None
    monkeypatch.setattr(queue_tending, "_amend", amend)
    await queue.put_all(["old"] * 2 * PICKS_MAX)
    assert await queue.clear() == 2 * PICKS_MAX
    assert {one.value for one in await listed(queue)} == {b"new"}
    fails_at = len(amended) + 1
    with pytest.raises(Unavailable, match=f"{PICKS_MAX} items are done. Repeat it"):
        await queue.clear()


@pytest.mark.parametrize("how", ["get", "claim"])
@pytest.mark.parametrize("at", [None, EARLIER], ids=["item", "due key"])
async def test_a_paused_queue_hands_out_nothing_and_its_resumption_wakes_a_consumer(node, kv, other, how, at):
    queue, operator = Queue(kv, "name"), Queue(other, "name")
    assert [await operator.pause(), await operator.pause()] == [True, False]
    await operator.put("v", at=at)
    taking, revision = asyncio.create_task(take(queue, how, None)), (await kv.sync()).revision
    node.payloads.clear()
    await asyncio.sleep(31)
    assert not taking.done()
    assert len(node.payloads) < 100  # The consumer waits, and does not keep asking.
    assert (await kv.sync()).revision == revision
    assert [await operator.resume(), await operator.resume()] == [True, False]
    assert await asyncio.wait_for(taking, 0.5) == b"v"


async def test_running_work_ends_in_a_pause_and_its_worker_gets_no_further_item(kv):
    async def work(item):
        begun.append(item.value)
        if item.value == b"first":
            await queue.pause()

    queue, begun = await filled(kv, "first", "second"), []
    worker = asyncio.create_task(queue.run_forever(work))
    await asyncio.sleep(30)
    assert (begun, await queue.size()) == ([b"first"], 1)
    await queue.resume()
    await asyncio.sleep(0.5)
    assert (begun, await queue.size()) == ([b"first", b"second"], 0)
    await cancel_all(worker)


async def test_the_sweep_puts_back_a_waiting_key_that_was_deleted_by_hand(kv, monkeypatch):
    monkeypatch.setattr(mending, "PAGE_KEYS", 2)
    queue = Queue(kv, "name")
    for key in "abcdef":
        await queue.put("later", key=key, at=LATER)
    await queue.put("lost", key="z", at=EARLIER)
    [waiting] = (await kv.range(KEYS.all_waiting, limit=1)).entries
    await kv.delete(waiting.key)
    assert await queue.get(sweep.SWEEP_S + 10) == b"lost"


@pytest.mark.parametrize("how", ["get", "claim", "run_forever"])
async def test_a_consumer_that_is_never_idle_puts_back_a_waiting_key_too(kv, how):
    async def work(value):
        seen.append(value)
        await queue.put("busy")
        await asyncio.sleep(1)

    async def work_on(item):
        await work(item.value)

    async def consume():
        if how == "run_forever":
            await queue.run_forever(work_on)
        while True:
            await work(await take(queue, how, 0))

    queue, seen = await filled(kv, "busy", "busy", "busy"), []
    await queue.put("lost", key="k", at=EARLIER)
    await kv.delete_range(KEYS.all_waiting)
    consuming = asyncio.create_task(consume())
    await asyncio.sleep(sweep.SWEEP_S + 10)
    await cancel_all(consuming)
    assert seen.count(b"lost") == 1
