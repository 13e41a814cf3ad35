"""A thread that acquires a lock for other code is told apart from a thread that competes for the lock."""

import asyncio
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context, copy_context
from multiprocessing.pool import ThreadPool

import pytest

from paxoskv import sync
from paxoskv.client.recipes import locks
from paxoskv.errors import LeaseLost, NotHeld
from tests.sync.interrupts import await_true


@pytest.fixture
def lock(kv):
    return sync.Lock(kv, "name", ttl_s=600)


@pytest.fixture
def pool():
    """Two functions, each of which makes a call on its own thread. The threads are named like those of one pool."""
    with ThreadPoolExecutor(1, "pool") as first, ThreadPoolExecutor(1, "pool") as second:
        yield [lambda *call, one=one: one.submit(*call).result(60) for one in (first, second)]


def guesses(caplog):
    return [message for message in caplog.messages if "cannot tell which of its users is calling" in message]


def in_thread(work, *arguments, name=None):
    thread = threading.Thread(target=work, args=arguments, name=name)
    thread.start()
    thread.join()


def is_kept_out(lock):
    assert not lock.is_held
    with pytest.raises(NotHeld):
        lock.release()


def compete(lock):
    assert not lock.acquire(blocking=False)
    is_kept_out(lock)


def test_numbered_threads_are_not_a_pool(lock):
    in_thread(lambda: lock.acquire() and in_thread(compete, lock, name="worker_2"), name="worker_1")
    lock.check()


def test_threads_that_one_leader_has_started_do_not_share_a_turn(kv, lock, pool):
    with sync.Election(kv, "leader"):
        pool[0](copy_context().run, lock.__enter__)
        pool[1](copy_context().run, compete, lock)


@pytest.mark.parametrize("helper", ["thread", "pool"])
def test_a_refused_caller_uses_the_lock_that_a_helper_then_acquires(kv, lock, pool, helper):
    with sync.Lock(kv, "name"):
        assert not lock.acquire(blocking=False)
    (in_thread if helper == "thread" else pool[0])(lock.acquire)
    assert kv.guarded(lock.guard).put("k", "v").written
    lock.release()


def test_a_pool_that_polls_for_a_lock_holds_it_on_every_thread(kv, lock, pool):
    def leads():
        return lock.is_held or lock.acquire(blocking=False)

    with sync.Lock(kv, "name"):
        assert not any(call(leads) for call in pool)
    assert all(call(leads) for call in pool)


@pytest.mark.parametrize("state", ["refused", "released"])
def test_a_running_call_of_a_pool_keeps_its_lock(kv, lock, pool, state):
    step = threading.Barrier(2, timeout=60)

    def intrude():
        with ThreadPoolExecutor(1) as other:
            other.submit(lambda: (lock.acquire(), step.wait(), step.wait()))
            step.wait()
            try:
                is_kept_out(lock)
            finally:
                step.wait()

    if state == "released":
        pool[0](lambda: (lock.acquire(), lock.release(), intrude()))
    else:
        with sync.Lock(kv, "name"):
            assert not lock.acquire(blocking=False)
        intrude()


def test_a_refused_thread_of_multiprocessing_releases_for_its_pool(lock):
    with ThreadPool(1) as first, ThreadPool(1) as second:
        first.apply(lock.acquire)
        assert not second.apply(lock.acquire, [False])
        second.apply(lock.release)
    assert lock.contenders() == []


def test_a_user_whose_lock_was_lost_cannot_release_that_of_the_next(kv, lock, pool):
    kv.delete(pool[0](lambda: lock.acquire() and lock.key))
    await_true(lambda: lock.is_lost)
    pool[0](lock.acquire)
    with pytest.raises(LeaseLost):
        lock.release()
    assert len(lock.contenders()) == 1


def test_a_thread_of_a_pool_that_waits_for_a_second_user_gets_no_warning(kv, lock, pool, monkeypatch, caplog):
    monkeypatch.setattr(locks, "SELF_WAIT_S", 0.01, raising=False)
    pool[0](lock.acquire)
    with pytest.raises(TimeoutError):
        pool[0](sync.Lock(kv, "name").acquire, 0.05)
    assert "reentrant" not in caplog.text


def test_a_worker_releases_for_the_main_thread_every_time(lock, pool):
    for _ in range(2):
        lock.acquire()
        pool[0](lock.release)
    assert lock.contenders() == []


def test_a_second_release_by_a_worker_spares_the_main_thread(lock, pool):
    pool[0](lambda: lock.acquire() and lock.release())
    lock.acquire()
    pool[0](is_kept_out, lock)
    lock.check()


def test_a_refused_caller_does_not_get_the_lock_of_a_running_thread(kv, lock):
    with sync.Lock(kv, "name"):
        assert not lock.acquire(blocking=False)
    is_checked = threading.Event()
    holder = threading.Thread(target=lambda: lock.acquire() and is_checked.wait(60))
    holder.start()
    await_true(lambda: Context().run(lambda: lock.is_held))
    is_kept_out(lock)
    is_checked.set()
    holder.join()


def test_a_signal_handler_releases_the_lock(lock):
    lock.acquire()
    signal.signal(signal.SIGINT, lambda *_: lock.release())
    signal.raise_signal(signal.SIGINT)
    assert lock.contenders() == []


def test_a_lost_lock_can_be_released_and_acquired_again(kv, lock):
    lock.acquire()
    kv.delete(lock.key)
    assert lock.lost.wait(60)
    with pytest.raises(LeaseLost):
        lock.release()
    lock.acquire()
    lock.check()


def test_a_pool_enters_a_barrier_on_one_thread_and_leaves_it_on_another(kv, node, pool):
    barrier = sync.Barrier(kv, "name", 1, ttl_s=600)
    for entering, leaving in pool, reversed(pool):
        entering(barrier.enter)
        leaving(barrier.leave)
        assert node.store.machine.leases == 0


def test_a_shared_object_that_has_to_guess_warns_once_with_the_remedy(lock, caplog):
    async def use():
        for call in lock.acquire, lock.check, lock.release:
            await asyncio.to_thread(call)

    asyncio.run(use())
    assert guesses(caplog) == [], "an object that serves one use has nothing to guess"
    asyncio.run(use())
    (warning,) = guesses(caplog)
    assert warning.startswith("the lock 'name' ")
    assert "Create a new object for each use" in warning


@pytest.mark.parametrize(("take", "warnings"), [("acquire", 1), ("__enter__", 0)])
def test_a_block_that_waits_for_a_passed_lock_gets_a_warning(kv, pool, monkeypatch, caplog, take, warnings):
    monkeypatch.setattr(locks, "SELF_WAIT_S", 0.0)
    lock = sync.Lock(kv, "name", ttl_s=600, timeout_s=0.05)
    getattr(lock, take)()
    with pytest.raises(TimeoutError):
        pool[0](lock.__enter__)
    assert len(guesses(caplog)) == warnings


def test_a_block_that_takes_over_from_an_earlier_call_of_a_pool_gets_a_warning(lock, pool, caplog):
    pool[0](lock.acquire)
    pool[0](lock.__enter__)
    assert len(guesses(caplog)) == 1


@pytest.mark.parametrize("limit", [1, 2])
@pytest.mark.parametrize("acquires_first", [False, True])
def test_threads_with_their_own_blocks_get_no_warning(kv, caplog, limit, acquires_first):
    semaphore = sync.Semaphore(kv, "name", limit, ttl_s=600)

    def use(_):
        if acquires_first:
            semaphore.acquire()
        with semaphore:
            return semaphore.token

    with ThreadPoolExecutor(4) as threads:
        assert len(set(threads.map(use, range(8)))) == 8
    assert guesses(caplog) == []


def lose(kv, lock):
    kv.delete(lock.key)
    assert lock.lost.wait(60)


@pytest.mark.parametrize("use", ["extend", "check", "release"])
@pytest.mark.parametrize("inherits", [False, True], ids=["plain thread", "thread with the context"])
def test_a_worker_that_may_still_have_a_lost_hold_gets_the_warning(kv, lock, caplog, use, inherits):
    lock.acquire()
    lose(kv, lock)
    lock.acquire()
    lock.extend()
    assert not guesses(caplog)
    in_thread((copy_context() if inherits else Context()).run, getattr(lock, use))
    assert len(guesses(caplog)) == 1
    assert lock.is_held == (use != "release")


def test_a_dispatcher_on_another_thread_than_the_main_one_causes_the_warning_too(kv, lock, caplog):
    def dispatch():
        lock.acquire()
        in_thread(lose, kv, lock)
        assert not guesses(caplog)
        lock.acquire()
        in_thread(lambda: lock.guard)

    in_thread(dispatch)
    assert len(guesses(caplog)) == 1


def test_a_lost_hold_that_was_released_causes_no_warning(kv, lock, caplog):
    lock.acquire()
    lose(kv, lock)
    with pytest.raises(LeaseLost):
        lock.release()
    lock.acquire()
    in_thread(lock.release)
    assert (guesses(caplog), lock.holder()) == ([], None)
