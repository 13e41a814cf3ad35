"""A thread does not work for the holder that has started it, even if it inherits that holder's context.

All Pythons must give the same results. CI runs these tests with `-X thread_inherit_context=1` too.
"""

import asyncio
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import copy_context

import pytest

import paxoskv
from paxoskv import sync
from paxoskv.client.caller_identity import present_holder
from paxoskv.client.native_threads import in_thread
from paxoskv.errors import NotHeld


@pytest.fixture
def lock(kv):
    return sync.Lock(kv, "name", ttl_s=600)


def directly(work):
    return work()


def in_a_task(work):
    async def main():
        return work()

    return asyncio.run(main())


def through_to_thread(work):
    return asyncio.run(asyncio.to_thread(work))


def through_run_in_executor(work):
    async def main():
        return await asyncio.get_running_loop().run_in_executor(None, work)

    return asyncio.run(main())


def with_a_copied_context(work):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(copy_context().run, work).result()


def in_a_task_of_a_helper(work):
    return through_to_thread(lambda: in_a_task(work))


@contextmanager
def in_a_plain_thread(*call):
    thread = threading.Thread(target=call[0], args=call[1:])
    thread.start()
    yield
    thread.join()


@contextmanager
def in_a_pool(*call):
    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(*call)
        yield
        done.result()


def be_refused(kv, lock):
    with sync.Lock(kv, "name"):
        assert not lock.acquire(blocking=False)


@contextmanager
def holding(lock, start, way):
    """Let another thread acquire the lock and work until the block ends."""
    works, may_end = threading.Event(), threading.Event()

    def work():
        lock.acquire()
        works.set()
        assert may_end.wait(60)
        lock.release()

    with start(way, work):
        try:
            assert works.wait(60)
            yield
        finally:
            may_end.set()


@pytest.mark.parametrize("start", [in_a_plain_thread, in_a_pool])
@pytest.mark.parametrize("way", [directly, in_a_task, through_to_thread, through_run_in_executor])
def test_a_refused_caller_cannot_release_the_lock_of_a_thread_that_it_has_started(kv, lock, start, way):
    be_refused(kv, lock)
    with holding(lock, start, way):
        assert not lock.is_held
        with pytest.raises(NotHeld):
            lock.release()
        assert not sync.Lock(kv, "name").acquire(blocking=False)


def test_a_call_that_begins_before_its_loop_awaits_it_does_not_work_for_the_starter(kv, lock, monkeypatch):
    add, sleep, is_waiting = Future.add_done_callback, time.sleep, threading.Event()

    def add_late(future, callback):
        if callback.__module__ == "asyncio.futures":
            assert is_waiting.wait(60)
        add(future, callback)

    def work():
        seen.append(present_holder())
        is_waiting.set()

    be_refused(kv, lock)
    seen = []
    monkeypatch.setattr(Future, "add_done_callback", add_late)
    monkeypatch.setattr("paxoskv.client.inherited_context._CHAINING_S", 60)
    monkeypatch.setattr(time, "sleep", lambda time_s: (is_waiting.set(), sleep(time_s)))
    with in_a_plain_thread(through_to_thread, work):
        pass
    assert seen == [None]


async def test_a_task_of_a_started_thread_is_not_the_holder_with_the_asyncio_client(node):
    async def rival():
        async with paxoskv.connect(node.endpoint, timeout_s=60) as kv, paxoskv.Lock(kv, "other"):
            seen.extend([present_holder().before, present_holder().origin()])

    seen = []
    async with paxoskv.connect(node.endpoint, timeout_s=60) as kv, paxoskv.Lock(kv, "name"):
        with in_a_plain_thread(asyncio.run, rival()):
            pass
    assert seen == [None, None]


def test_a_pool_does_not_keep_working_for_the_request_that_has_started_its_thread(kv, lock):
    def request():
        with lock:
            is_own.append(pool.submit(lambda: lock.token).result() == lock.token)

    is_own = []
    with ThreadPoolExecutor(1) as pool:
        for _ in range(2):
            with in_a_plain_thread(request):
                pass
    assert is_own == [True, True]


def test_a_started_thread_releases_for_the_holder_although_its_starter_was_refused(kv, lock):
    be_refused(kv, lock)
    with ThreadPoolExecutor(1) as holder:
        holder.submit(lock.acquire).result()
        with in_a_pool(lock.release):
            pass
    assert sync.Lock(kv, "name").holder() is None


def in_a_task_of_our_own_thread(work):
    async def main():
        return await in_thread(lambda: in_a_task(work))

    return asyncio.run(main())


@pytest.mark.parametrize(
    "way", [in_a_task, through_to_thread, with_a_copied_context, in_a_task_of_a_helper, in_a_task_of_our_own_thread]
)
def test_code_that_is_passed_the_context_still_works_for_the_holder(lock, way):
    def hold():
        with lock:
            assert way(present_holder) is present_holder() is not None

    hold()
    with in_a_pool(hold):
        pass


def test_a_call_in_a_pool_with_a_name_like_that_of_asyncio_waits_for_no_loop(lock, monkeypatch):
    monkeypatch.setattr(time, "sleep", pytest.fail)
    with lock, ThreadPoolExecutor(1, "asyncio_helpers") as pool:
        assert pool.submit(copy_context().run, present_holder).result() is present_holder()


@pytest.mark.parametrize("way", [directly, through_to_thread])
def test_a_thread_that_a_leader_has_started_waits_for_the_term_when_it_closes_the_client(node, kv, way):
    own, seen = sync.connect(node.endpoint, timeout_s=60).open(), []
    election, closer = sync.Election(own, "name", ttl_s=600), threading.Thread(target=way, args=[own.close])

    def work():
        closer.start()
        assert election.lost.wait(60)
        closer.join(0.5)
        seen.append(own.get("a").value)

    kv.put("a", "still open")
    election.lead(work, stop_timeout_s=60)
    closer.join()
    assert seen == [b"still open"]


@pytest.mark.parametrize("closes", [False, True])
def test_a_thread_that_a_job_has_started_waits_for_the_job_when_it_stops_the_scheduler(node, closes):
    kv, seen, has_stopped = sync.connect(node.endpoint, timeout_s=60).open(), [], threading.Event()
    jobs = sync.Scheduler(kv, stop_timeout_s=60)

    def stop():
        (kv.close if closes else jobs.stop)()
        has_stopped.set()

    @jobs.job("name", period_s=1, ttl_s=600)
    def work():
        threading.Thread(target=stop).start()
        seen.append(has_stopped.wait(0.5))

    jobs.start()
    assert has_stopped.wait(60)
    kv.close()
    assert seen[0] is False
