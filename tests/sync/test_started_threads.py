"""A thread does not work for the holder that has started it, even if it inherits that holder's context.

CI runs these tests with `-X thread_inherit_context=1` too. There, a context counts only on the thread of its holder.
"""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import copy_context

import pytest
import uvloop

import paxoskv
from paxoskv import sync
from paxoskv.client_process.caller_identity import THREADS_INHERIT, present_holder
from paxoskv.client_process.native_threads import in_thread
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


def through_to_thread_of_uvloop(work):
    return uvloop.run(asyncio.to_thread(work))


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
@pytest.mark.parametrize(
    "way", [directly, in_a_task, through_to_thread, through_to_thread_of_uvloop, through_run_in_executor]
)
def test_a_refused_caller_cannot_release_the_lock_of_a_thread_that_it_has_started(kv, lock, start, way):
    be_refused(kv, lock)
    with holding(lock, start, way):
        assert not lock.is_held
        with pytest.raises(NotHeld):
            lock.release()
        assert not sync.Lock(kv, "name").acquire(blocking=False)


async def test_a_task_of_a_started_thread_is_not_the_holder_with_the_asyncio_client(node):
    async def rival():
        async with paxoskv.connect(node.endpoint, timeout_s=60) as kv, paxoskv.Lock(kv, "other"):
            seen.append(present_holder().before)

    seen = []
    async with paxoskv.connect(node.endpoint, timeout_s=60) as kv, paxoskv.Lock(kv, "name"):
        with in_a_plain_thread(asyncio.run, rival()):
            pass
    assert seen == [None]


def test_a_pool_does_not_keep_working_for_the_request_that_has_started_its_thread(lock):
    with ThreadPoolExecutor(1) as pool:
        with lock:
            assert pool.submit(lambda: lock.token).result() == lock.token
        with lock, pytest.raises(RuntimeError, match="asked for more than once"):
            pool.submit(lambda: lock.token).result()


def test_a_thread_that_the_holder_starts_gets_no_guard_from_a_reused_object(lock):
    """It may have been given work that an earlier holder has left."""
    with lock:
        pass
    with lock, pytest.raises(RuntimeError, match="asked for more than once"), in_a_pool(lambda: lock.guard):
        pass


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


@pytest.mark.parametrize("way", [in_a_task, in_a_task_of_our_own_thread])
def test_the_tasks_of_the_holder_work_for_it(lock, way):
    def hold():
        with lock:
            assert way(lambda: lock.token) == lock.token

    hold()
    with in_a_pool(hold):
        pass


@pytest.mark.parametrize("way", [through_to_thread, with_a_copied_context, in_a_task_of_a_helper])
def test_a_thread_that_is_passed_the_context_works_for_the_holder_unless_threads_inherit_contexts(lock, way):
    with lock:
        assert way(lambda: lock.token) == lock.token
    with lock:
        if THREADS_INHERIT:
            with pytest.raises(RuntimeError, match="asked for more than once"):
                way(lambda: lock.token)
        else:
            assert way(lambda: lock.token) == lock.token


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
