"""`run_ready` of a queue, with both clients."""

import asyncio
import sys
import threading
from datetime import datetime

import pytest

from paxoskv import BadRequest, LeaseLost, Park, Queue, Retry, TooLarge, ops, sync
from tests.recipes.queue.programs import after
from tests.recipes.queue.queues import filled, only_operations

pytestmark = pytest.mark.usefixtures("either_way")
HOUR_S = 3600


@pytest.fixture
def queue(either_way, program):
    return program.module.Queue(program.kv, "name")


async def test_it_runs_the_ready_items_in_their_order_and_stores_their_results(program, queue, kv):
    seen = []

    def work(item):
        seen.append(item.value)
        item.then.append(ops.incr("done"))

    await program.do(queue.put_all, ["a", "b", "c"])
    await program.do(queue.put, "later", at=after(HOUR_S))
    assert [await program.do(queue.run_ready, work) for _ in range(2)] == [3, 0]
    assert (seen, (await kv.get("done")).value) == ([b"a", b"b", b"c"], b"3")
    assert await program.do(queue.size) == 0


async def test_an_item_that_the_work_puts_runs_too(program, queue):
    following = await program.do(queue.putting, "second")
    await program.do(queue.put, "first")
    assert await program.do(queue.run_ready, lambda item: item.value == b"first" and item.then.append(following)) == 2


@pytest.mark.parametrize("error", [ValueError("no"), SystemExit(3), pytest.fail.Exception("no")], ids=repr)
async def test_the_first_error_is_recorded_and_raised(program, kv, error):
    queue = program.module.Queue(program.kv, "name", max_attempts=1)

    def work(item):
        if item.value == b"bad":
            raise error

    def blocking_run():  # An exit must not pass through a task.
        with pytest.raises(type(error)) as raised:
            queue.run_ready(work)
        return raised

    await program.do(queue.put_all, ["good", "bad", "behind"])
    if program.module is sync:
        raised = await asyncio.to_thread(blocking_run)
    else:
        with pytest.raises(type(error)) as raised:
            await queue.run_ready(work)
    assert raised.value is error
    assert [item.value async for item in Queue(kv, "name").parked()] == [b"bad"]
    assert await program.do(queue.run_ready, work) == 1


async def test_an_exit_with_0_in_a_thread_is_a_success(program, queue):
    await program.do(queue.put, "a")
    assert await program.do(queue.run_ready, lambda _: sys.exit(0)) == 1


async def test_a_refused_then_is_raised(program, queue):
    await program.do(queue.put, "a")
    with pytest.raises(TooLarge):
        await program.do(queue.run_ready, lambda item: item.then.extend(ops.put(f"k{n}", "") for n in range(200)))


async def test_an_item_that_returns_at_once_runs_once_in_each_call(program, queue):
    seen = []

    def work(item):
        seen.append((item.value, item.attempts))
        if item.value == b"again":
            raise Retry(after_s=0)
        if item.value == b"aside":
            raise Park("why")

    await program.do(queue.put_all, ["again", "aside", "plain"])
    assert [await program.do(queue.run_ready, work) for _ in range(3)] == [3, 1, 1]
    assert seen == [(b"again", 1), (b"aside", 1), (b"plain", 1), (b"again", 2), (b"again", 3)]


async def test_a_cron_key_runs_once_although_its_next_time_comes_meanwhile(kv, set_date):
    async def slow(_):
        set_date(120)

    await (queue := Queue(kv, "name")).put("a", key="k", cron="* * * * *")
    set_date(120)
    assert [await queue.run_ready(slow) for _ in range(2)] == [1, 1]


async def test_until_runs_what_is_due_by_then_in_the_order_of_time(program, queue):
    seen, times = [], {"b": after(HOUR_S), "a": after(2 * HOUR_S), "c": after(4 * HOUR_S)}
    for key, at in times.items():
        await program.do(queue.put, "", key=key, at=at)
    assert await program.do(queue.run_ready, seen.append, until=after(3 * HOUR_S)) == 2
    assert [(item.key, item.due, item.attempts) for item in seen] == [(key, times[key], 1) for key in "ba"]
    assert await program.do(queue.run_ready, seen.append) == 0


async def test_until_runs_a_cron_key_once_with_its_latest_time(program, queue):
    seen, until = [], after(72 * HOUR_S)
    await program.do(queue.put, "", key="k", cron="0 * * * *")
    assert [await program.do(queue.run_ready, seen.append, until=until) for _ in range(2)] == [1, 0]
    assert seen[0].due == until.replace(minute=0, second=0, microsecond=0)


async def test_until_ends_only_the_delays_that_would_have_ended_and_only_at_the_start(program, queue):
    def work(item):
        raise Retry(after_s=int(item.value))

    await program.do(queue.put_all, ["30", "3000"])
    assert await program.do(queue.run_ready, work, until=after(HOUR_S)) == 2
    assert await program.do(queue.run_ready, work) == 0
    assert await program.do(queue.run_ready, work, until=after(600)) == 1


async def test_until_leaves_what_the_work_puts_for_later(program, queue):
    following = await program.do(queue.putting, "second", at=after(600))
    await program.do(queue.put, "first")
    assert await program.do(queue.run_ready, lambda item: item.then.append(following), until=after(HOUR_S)) == 1


async def test_until_is_refused_outside_a_cluster_of_tests(kv):
    queue = await filled(kv, "a")
    with pytest.raises(BadRequest, match=r"only on a node of `paxoskv\.testing`"):
        await queue.run_ready(repr, until=after(HOUR_S))
    with pytest.raises(BadRequest, match=r"until=.* has no time zone"):
        await queue.run_ready(repr, until=datetime(2030, 1, 1))
    assert await queue.run_ready(repr) == 1


async def test_the_blocking_one_calls_the_work_in_the_thread_of_its_caller(node, kv):
    def run():
        threads = []
        with sync.connect(node.endpoint) as blocking:
            sync.Queue(blocking, "name").run_ready(lambda item: threads.append((threading.get_ident(), item.lost)))
        return [(thread == threading.get_ident(), type(lost)) for thread, lost in threads]

    await filled(kv, "a", "b")
    assert await asyncio.to_thread(run) == [(True, sync.Lost)] * 2


async def test_work_that_removes_its_own_key_stores_its_result(program, queue, kv):
    def blocking(item):
        queue.remove("k")
        item.then.append(ops.put("done", "yes"))

    async def awaiting(item):
        await queue.remove("k")
        item.then.append(ops.put("done", "yes"))

    await program.do(queue.put, "a", key="k", cron="0 * * * *")
    assert await program.do(queue.run_ready, blocking if program.module is sync else awaiting, until=after(HOUR_S)) == 1
    assert (await kv.get("done")).value == b"yes"


async def test_work_hears_that_its_item_was_removed(kv, other):
    async def work(item):
        began.set()
        await item.lost.wait()

    began, queue = asyncio.Event(), Queue(kv, "name")
    await queue.put("a", key="k")
    running = asyncio.create_task(queue.run_ready(work))
    await began.wait()
    await Queue(other, "name").remove("k")
    with pytest.raises(LeaseLost, match="its claim was deleted"):
        await running


async def test_a_cancelled_call_returns_its_item_at_once(kv):
    async def work(_):
        began.set()
        await asyncio.Event().wait()

    began, queue = asyncio.Event(), await filled(kv, "a", max_attempts=2)
    running = asyncio.create_task(queue.run_ready(work))
    await began.wait()
    running.cancel()
    await asyncio.wait([running])
    assert running.cancelled()
    assert await queue.run_ready(repr) == 1


@only_operations
async def test_a_paused_queue_runs_nothing(program, queue):
    await program.do(queue.put, "a")
    await program.do(queue.put, "b", at=after(60))
    await program.do(queue.pause)
    assert await program.do(queue.run_ready, repr, until=after(HOUR_S)) == 0
