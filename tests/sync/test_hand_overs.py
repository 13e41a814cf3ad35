"""A thread that acquires a lock for other code is told apart from a thread that competes for the lock."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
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
