"""Items that expire, return or block their schedule harm only themselves (P92)."""

import asyncio
from contextlib import suppress
from datetime import timedelta

import pytest

from paxoskv import Park, Retry, ops
from paxoskv.aio import Queue
from paxoskv.kv.queues.records import decode
from paxoskv.kv.queues.tallies import Tally
from tests.recipes.queue.queues import fail, filled
from tests.support import eventually

pytestmark = pytest.mark.usefixtures("either_way")


async def expire(queue, count):
    """End claims as a dead worker does: a block that an exit has hit records nothing."""
    claims = [queue.claim(0) for _ in range(count)]
    for claim in claims:
        await claim.__aenter__()
    for claim in claims:
        await claim.__aexit__(SystemExit, SystemExit(), None)


async def run_for(queue, work, time_s, **options):
    worker = asyncio.create_task(queue.run_forever(work, **options))
    await asyncio.sleep(time_s)
    await asyncio.gather(queue.stop(), worker)


async def parked(queue):
    return [(item.attempts, item.error) async for item in queue.parked()]


async def tally(kv, queue, number=1):
    """Return the tally that the next consumer would get if the present one died now."""
    return decode((await kv.get(queue._keys.tally(number))).value, Tally).unclaimed()


@pytest.mark.parametrize("limit", [2, 8])
async def test_a_worker_runs_one_suspect_at_a_time_beside_other_items(kv, limit):
    queue, running, seen = await filled(kv, "s", "s", "s", max_attempts=2), [], []
    for _ in range(2):
        await expire(queue, 3)
    await queue.put("new")

    async def work(item):
        running.append(item.value)
        seen.append(sorted(running))
        await asyncio.sleep(1 if item.value == b"s" else 0.3)
        running.remove(item.value)

    await run_for(queue, work, 4, limit=limit)
    assert (await queue.size(), max(seen, key=len)) == (0, [b"new", b"s"])
    assert max(values.count(b"s") for values in seen) == 1


async def test_the_fifth_expiry_parks_an_item(kv):
    queue = await filled(kv, "bad")
    for _ in range(5):
        await expire(queue, 1)
    with pytest.raises(TimeoutError):
        await fail(queue)
    assert [(item.attempts, "expired 5 times" in item.error) async for item in queue.parked()] == [(5, True)]


async def test_retry_uses_up_no_attempt_and_park_parks_at_once(node, kv):
    queue = await filled(kv, "v", max_attempts=1)

    async def work(item):
        item.then.append(ops.put("result", ""))
        raise Retry(after_s=2) if item.attempts < 4 else Park("why")

    running = asyncio.create_task(run_for(queue, work, 10))
    for attempts in 1, 2, 3:
        await asyncio.sleep(2)
        assert (await kv.get(queue._keys.attempts(1))).value == b"%d" % attempts
        node.store.pass_time(2.001)
    await running
    assert [(item.attempts, item.error) async for item in queue.parked()] == [(4, "why")]
    assert not await kv.get("result")


async def test_a_stop_uses_up_no_attempt(kv):
    await filled(kv, "v")

    async def work(_):
        await asyncio.sleep(99)

    for _ in range(3):
        queue = Queue(kv, "name", max_attempts=2)
        await run_for(queue, work, 1, stop_timeout_s=0.1)
    assert decode((await kv.get(queue._keys.tally(1))).value, Tally) == Tally(stopped=3)


async def test_work_that_removes_its_own_key_stores_its_result(kv):
    queue = Queue(kv, "name")
    await queue.put("v", key="k")

    async def work(item):
        await queue.remove(item.key)
        await asyncio.sleep(2)
        item.then.append(ops.incr("result"))

    await run_for(queue, work, 5)
    assert ((await kv.get("result")).value, await queue.size()) == (b"1", 0)


@pytest.mark.parametrize(("max_attempts", "expiries"), [(None, 4), (2, 3)])
async def test_a_suspect_runs_alone_before_an_expiry_can_park_it(kv, max_attempts, expiries):
    queue, running, beside = await filled(kv, "suspect", max_attempts=max_attempts), set(), set()
    for _ in range(expiries):
        await expire(queue, 1)
    await queue.put_all(map(str, range(20)))
    starts = []

    async def work(item):
        starts.append(item.attempts)
        running.add(item.value)
        if b"suspect" in running:
            beside.update(running)
        await asyncio.sleep(1)
        running.remove(item.value)

    await run_for(queue, work, 9, limit=4)
    assert (await queue.size(), await parked(queue), beside) == (0, [], {b"suspect"})
    assert starts == [expiries + 1, *[1] * 20]  # What was claimed with it could have killed the worker at once.


async def test_a_suspect_is_not_to_blame_while_it_waits_and_hung_work_stops_no_worker_for_long(kv):
    queue, begun = await filled(kv, "suspect", "hung"), []
    for _ in range(3):
        await expire(queue, 1)
    await (claim := queue.claim(0)).__aenter__()

    async def work(item):
        begun.append(item.value)
        await asyncio.sleep(0 if item.value == b"good" else 999)

    await queue.start(work, limit=4, stop_timeout_s=10)
    await eventually(lambda: begun)
    await claim.__aexit__(SystemExit, SystemExit(), None)
    await asyncio.sleep(1)
    await queue.put("good")
    await asyncio.sleep(5)
    assert (begun, (await tally(kv, queue)).expired) == ([b"hung"], 4)
    await asyncio.sleep(10)
    assert (begun, (await tally(kv, queue)).expired) == ([b"hung", b"suspect"], 5)
    await asyncio.sleep(10)
    assert begun == [b"hung", b"suspect", b"good"]
    await queue.stop(0)


@pytest.mark.parametrize(("time_limit_s", "counted"), [(None, Tally(stopped=1)), (1, None)])
async def test_a_stop_is_recorded_before_the_work_ends_unless_that_was_past_its_limit(kv, time_limit_s, counted):
    queue, may_end = await filled(kv, "v"), asyncio.Event()

    async def work(_):
        while not may_end.is_set():
            with suppress(asyncio.CancelledError):
                await may_end.wait()

    await queue.start(work, time_limit_s=time_limit_s)
    await asyncio.sleep(2)
    assert not await queue.stop(0)
    stored = decode((await kv.get(queue._keys.tally(1))).value, Tally)
    may_end.set()
    await queue.stop()
    assert (stored and stored.unclaimed()) == counted
    assert await tally(kv, queue) == (counted or Tally())


async def test_with_one_attempt_an_item_that_was_cut_off_is_parked_at_once(kv):
    queue = await filled(kv, "v", max_attempts=1)

    async def work(_):
        await asyncio.sleep(99)

    await run_for(queue, work, 1, stop_timeout_s=0.1)
    assert [attempts for attempts, _ in await parked(queue)] == [1]


@pytest.mark.usefixtures("ageing")
async def test_an_exit_waits_longer_each_time_but_not_for_earlier_returns_and_is_parked_with_its_reason(kv):
    queue, delays_s = await filled(kv, "v"), []

    async def work(item):
        raise Retry(after_s=0) if item.attempts <= 20 else SystemExit(3)

    for _ in range(5):
        with pytest.raises(SystemExit):
            await Queue(kv, "name").run_forever(work)
        delays_s.append(round(await kv.ttl(queue._keys.claim(1)) or 0))
    assert (delays_s, await parked(queue)) == ([1, 2, 4, 8, 0], [(25, "interrupted by SystemExit: 3")])


async def test_an_item_that_its_next_consumer_parks_keeps_its_last_error(kv):
    queue = await filled(kv, "v")
    await fail(queue)
    await fail(queue, KeyError)
    with pytest.raises(TimeoutError):
        await fail(Queue(kv, "name", max_attempts=2))
    assert await parked(queue) == [(2, "KeyError")]


class OwnRetry(Retry):
    def __init__(self):
        pass

    def __str__(self):
        raise KeyError


DECISIONS = {
    "a retry": (Retry("busy", after_s=30), 30, "busy"),
    "a careless subclass": (OwnRetry(), 1, "(its text raised KeyError)"),
    "several retries": (
        ExceptionGroup("", [Retry(after_s=5), ExceptionGroup("", [Retry(after_s=30)])]),
        30,
        "Retry",
    ),
    "a retry beside an error": (ExceptionGroup("g", [KeyError(), Retry()]), None, "KeyError, in ExceptionGroup: g"),
    "parking": (Park("why"), None, "why"),
    "parking beside others": (ExceptionGroup("", [Retry(), KeyError(), Park("why")]), None, "why"),
}


@pytest.mark.parametrize("in_block", [False, True])
@pytest.mark.parametrize("name", DECISIONS)
async def test_a_worker_and_a_block_follow_the_decision_of_the_work(kv, name, in_block):
    error, delay_s, reason = DECISIONS[name]
    queue = await filled(kv, "v", max_attempts=9 if "parking" in name else 1)

    async def work(_):
        raise error

    if in_block:
        with pytest.raises(type(error)):
            async with queue.claim(0) as item:
                await work(item)
    else:
        await run_for(queue, work, 0.5)
    assert await kv.ttl(queue._keys.claim(1)) == (delay_s and pytest.approx(delay_s, abs=0.6))
    assert (await kv.get(queue._keys.reason(1))).value.decode().startswith(reason)
    assert len(await parked(queue)) == (delay_s is None)


def test_a_wrong_delay_is_refused_in_the_work():
    with pytest.raises(TypeError, match="a number of seconds"):
        Retry(after_s=timedelta(seconds=1))


@pytest.mark.parametrize("error", [KeyError, Retry, asyncio.CancelledError])
@pytest.mark.usefixtures("ageing")
async def test_a_cron_item_gives_way_however_it_fails_and_only_the_latest_is_kept(kv, error, caplog):
    queue, numbers = Queue(kv, "name", retry_delay_s=1), []
    await queue.put("v", key="k", cron="* * * * *")
    while len(set(numbers)) < 4 and len(numbers) < 300:
        with suppress(error):
            async with queue.claim(99) as item:
                numbers.append(item.number)
                raise error
    *_, latest, _ = gone = sorted(set(numbers))
    assert [item.number async for item in queue.parked()] == [latest]
    assert (await tally(kv, queue, latest)).earlier == 2
    assert [caplog.text.count(f"goes on without item {number}, which is parked") for number in gone] == [1, 1, 1, 0]


async def test_a_block_can_remove_its_own_key_also_around_another_block(kv):
    queue = Queue(kv, "name")
    for key in "outer", "inner":
        await queue.put("v", key=key)
    async with (outer := queue.claim(0)), (inner := queue.claim(0)):
        assert await queue.remove("outer")
        assert [key async for key, _ in queue.scheduled()] == ["inner"]
        assert [await queue.remove("inner") for _ in range(2)] == [True, False]
        await inner.finish([ops.incr("result")])
        await outer.finish([ops.incr("result")])
    assert ((await kv.get("result")).value, await queue.size()) == (b"2", 0)


async def test_a_requeued_item_spares_no_other_run_of_its_key(kv):
    queue = Queue(kv, "name")
    await queue.put("requeued", key="k")
    await queue.requeue((await fail(queue, Park)).number)
    await queue.put("new", key="k")

    async def work(item):
        if item.value == b"requeued":
            await queue.remove("k")
        await asyncio.sleep(2)
        item.then.append(ops.put(b"done/" + item.value, ""))

    await run_for(queue, work, 5, limit=2)
    assert [entry.key async for entry in kv.scan("done/")] == [b"done/requeued"]


@pytest.mark.parametrize("max_attempts", [None, 2])
@pytest.mark.usefixtures("ageing")
async def test_a_stream_of_items_that_end_all_claims_of_their_worker_gets_no_good_one_parked(kv, max_attempts):
    queue = Queue(kv, "name", max_attempts=max_attempts)
    await queue.put_all(["slow", *["good", "good", "good", "good", "bad"] * 8])

    async def work(item):
        await asyncio.sleep({b"bad": 0.1, b"good": 0.2, b"slow": 10}[item.value])
        if item.value == b"bad" and (claim := (await kv.get(queue._keys.claim(item.number))).entry):
            await kv.revoke(claim.lease)
        item.then.append(ops.incr(item.value))

    async def is_drained():
        await asyncio.sleep(1)
        return not await queue.size()

    await queue.start(work, limit=2)
    await eventually(is_drained, 600)
    await queue.stop()
    assert ([item.value async for item in queue.parked()], (await kv.get("good")).value) == ([b"bad"] * 8, b"32")
