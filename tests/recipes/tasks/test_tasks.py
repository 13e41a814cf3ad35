"""A queue of tasks, with both clients."""

import asyncio
import inspect
import pickle
import threading
from functools import partial

import pytest

from paxoskv import BadRequest, Park, Queue, Retry, Tasks, connect, ops, sync
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from tests.recipes.queue.programs import after
from tests.support import eventually

KEYS = QueueLayout(b"name/.queue/")
DAY_S = 86_400


@pytest.fixture
def tasks(program):
    return program.module.Tasks(program.kv, "name")


async def parked(kv):
    return [item async for item in Queue(kv, "name").parked()]


@pytest.mark.usefixtures("either_way")
async def test_calls_are_put_in_all_the_ways_of_an_item(program, tasks):
    seen = []

    @tasks.task
    def note(word: str) -> None:
        seen.append((word, tasks.current_item().key))

    await program.do(tasks.put, note.call("plain"))
    await program.do(tasks.put_all, map(note.call, ["one", "two"]))
    await program.do(program.kv.txn, then=[await program.do(tasks.putting, note.call("in a transaction"))])
    for word in "replaced", "timed":
        await program.do(tasks.put, note.call(word), key="k", at=after(600))
    await program.do(tasks.put, note.call("repeated"), key="c", cron="0 0 1 1 *")
    assert await program.do(tasks.run_ready, until=after(367 * DAY_S)) == 6
    assert seen[:4] == [(word, None) for word in ("plain", "one", "two", "in a transaction")]
    assert set(seen[4:]) == {("timed", "k"), ("repeated", "c")}


async def test_each_run_of_a_worker_reaches_its_own_item(program, tasks, kv):
    both, ids = threading.Barrier(2, timeout=60), {}

    @tasks.task
    def meet(number: int) -> None:
        both.wait()
        item = tasks.current_item()
        ids[number] = item.id, item.lost.is_set(), item.guard
        item.then.append(ops.put(f"done/{number}", ""))

    await program.do(tasks.put_all, [meet.call(1), meet.call(2)])
    async with program.working(tasks, limit=2):
        await eventually(lambda: len(ids) == 2)
    assert [ids[number][:2] for number in (1, 2)] == [("name:1", False), ("name:2", False)]
    assert ids[1][2] != ids[2][2]
    assert (await kv.count("done/")).key_count == 2


async def test_a_coroutine_stays_on_the_loop_and_a_plain_function_gets_a_thread(kv):
    tasks, seen = Tasks(kv, "name"), []

    def plain() -> None:
        seen.append((tasks.current_item().number, threading.current_thread() is threading.main_thread()))

    async def awaited() -> None:
        plain()

    calls = [tasks.task(one, name=str(at)).call() for at, one in enumerate([plain, awaited, lambda: awaited()])]
    await tasks.put_all(calls)
    await tasks.run_ready()
    assert seen == [(1, False), (2, True), (3, True)]


async def test_a_task_can_be_called_directly_and_then_has_no_item(program, tasks):
    @tasks.task
    def double(number: int) -> int:
        """Its text."""
        return 2 * number

    assert (double(2), double.name, double.__doc__) == (4, "double", "Its text.")
    assert list(inspect.signature(double).parameters) == ["number"]

    def after_a_run():
        if program.module is sync:
            tasks.run_ready()
        tasks.current_item()

    await program.do(tasks.put, double.call(1))
    with pytest.raises(LookupError, match="run_ready"):
        await asyncio.to_thread(after_a_run)


@Tasks(connect("a:1", wait=False), "name").task(name="other")
def of_the_module() -> None: ...


def test_a_task_can_be_sent_to_another_process_as_its_function_could():
    assert pickle.loads(pickle.dumps(of_the_module)) is of_the_module  # noqa: S301 - the test's own bytes


async def test_a_name_outlasts_that_of_the_function_and_a_task_can_have_two(kv):
    tasks, seen = Tasks(kv, "name"), []

    @tasks.task(name="old")
    async def renamed() -> None:
        seen.append(1)

    assert inspect.iscoroutinefunction(renamed)
    await tasks.put_all([b'{"task":"old"}', tasks.task(renamed, name="new").call()])
    assert (await tasks.run_ready(), seen) == (2, [1, 1])


async def test_what_could_never_run_is_refused_early(program, tasks):
    def function() -> None: ...
    def generator():
        yield

    def unreadable(lock: threading.Thread) -> None: ...

    tasks.task(function)
    for error, text, register in [
        (BadRequest, "already has a task 'function'", partial(tasks.task, function)),
        (TypeError, "pass `name=`", partial(tasks.task, lambda: None)),
        (TypeError, "is a keyword argument", partial(tasks.task, "send")),
        (TypeError, "yield", partial(tasks.task, generator)),
        (BadRequest, "printable", partial(tasks.task, function, name="")),
        (BadRequest, "max_attempts is 0", partial(tasks.task, max_attempts=0)),
        (BadRequest, "time_limit_s is 0", partial(tasks.task, time_limit_s=0)),
    ]:
        with pytest.raises(error, match=text):
            register()
    if program.module is sync:
        with pytest.raises(TypeError, match="async def"):
            tasks.task(asyncio.sleep)
    tasks.task(unreadable)
    with pytest.raises(TypeError, match="'unreadable' cannot be queued"):
        await program.do(tasks.run_forever)


@pytest.mark.parametrize(("of_queue", "own"), [(None, 2), (1, 3), (5, 1)])
async def test_a_task_has_its_own_number_of_attempts(program, kv, of_queue, own):
    tasks = program.module.Tasks(program.kv, "name", max_attempts=of_queue)

    @tasks.task(max_attempts=own)
    def fail() -> None:
        raise ValueError("no")

    await program.do(tasks.put, fail.call())
    for _ in range(own):
        with pytest.raises(ValueError, match="no"):
            await program.do(tasks.run_ready, until=after(DAY_S))
    assert [(item.attempts, item.error) for item in await parked(kv)] == [(own, "ValueError: no")]


async def test_a_task_has_its_own_time_limit(kv):
    tasks, done = Tasks(kv, "name", max_attempts=1), []

    async def sleep(seconds: int) -> None:
        await asyncio.sleep(seconds)
        done.append(seconds)

    limits = {"short": 1, "usual": None, "long": 9}
    calls = {name: tasks.task(sleep, name=name, time_limit_s=limit_s).call for name, limit_s in limits.items()}
    await tasks.put_all([calls["short"](2), calls["usual"](5), calls["long"](6)])
    await tasks.start(limit=3, time_limit_s=4)
    await eventually(lambda: done)
    await tasks.stop()
    assert (done, [item.error[-6:] for item in await parked(kv)]) == ([6], ["of 1 s", "of 4 s"])


@pytest.mark.usefixtures("either_way")
@pytest.mark.parametrize("lacking", ["task", "argument"])
async def test_an_old_worker_leaves_a_new_call_with_all_its_attempts(program, kv, caplog, lacking):
    old, new = (program.module.Tasks(program.kv, "name", max_attempts=1) for _ in range(2))
    if lacking == "argument":
        old.task(lambda: None, name="send")
    delays_s, seen = [], []
    send = new.task(lambda urgent: seen.append(urgent), name="send")
    number = await program.do(new.put, send.call(True))
    for _ in range(3):
        with pytest.raises(Retry, match=r"has no (task 'send'|parameter 'urgent')") as raised:
            await program.do(old.run_ready, until=after(DAY_S))
        delays_s.append(round(await kv.ttl(KEYS.claim(number))))
    assert delays_s == [1, 2, 4]
    assert (await kv.get(KEYS.reason(number))).value.decode() == str(raised.value)
    assert f"cannot run here: {raised.value}" in caplog.text
    assert (await program.do(new.run_ready, until=after(DAY_S)), seen) == (1, [True])


async def test_an_old_worker_does_not_park_a_new_task_that_has_more_attempts_than_the_queue(kv, program):
    old, new = (Tasks(kv, "name", max_attempts=1) for _ in range(2))
    await new.put(new.task(lambda: 1 / 0, name="fail", max_attempts=5).call())
    for tasks, error in (new, ZeroDivisionError), (old, Retry), (new, ZeroDivisionError):
        with pytest.raises(error):
            await tasks.run_ready(until=after(DAY_S))
    assert await parked(kv) == []


async def test_a_worker_parks_what_is_no_call_and_runs_only_registered_functions(program, tasks, kv):
    seen = []
    others = [b"", b"\xff", b"[]", b'{"to":"ana"}', b'{"task":7}', b"[" * 10_000, pickle.dumps(print)]
    note = tasks.task(lambda: seen.append(1), name="note")
    await program.do(tasks.put_all, [*others, b'{"task":"builtins.print"}', note.call()])
    async with program.working(tasks):
        await eventually(lambda: seen)
    assert [item.value for item in await parked(kv)] == others
    assert all("is no call of a task" in item.error for item in await parked(kv))
    assert await program.do(tasks.size) == 1


async def test_a_test_hears_of_an_item_that_is_no_call(program, tasks):
    await program.do(tasks.put, "send")
    with pytest.raises(Park, match="is no call of a task"):
        await program.do(tasks.run_ready)
