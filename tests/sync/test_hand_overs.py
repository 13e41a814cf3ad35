"""A thread that is given a lock object can use its first acquisition, and is refused once that is ambiguous."""

import asyncio
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context, copy_context
from typing import Annotated

import pytest

from paxoskv import sync
from paxoskv.errors import GuardFailed, LeaseLost, NotHeld

PATIENCE_S = 60.0
REUSED = "asked for more than once.* Create a new object for each use"


@pytest.fixture
def lock(kv):
    return sync.Lock(kv, "name", ttl_s=600)


@pytest.fixture
def pool():
    """Two functions, each of which makes a call on its own thread."""
    with ThreadPoolExecutor(1, "pool") as first, ThreadPoolExecutor(1, "pool") as second:
        yield [lambda *call, one=one: one.submit(*call).result(PATIENCE_S) for one in (first, second)]


def in_new_thread(*call):
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(*call).result(PATIENCE_S)


def is_kept_out(lock):
    assert not lock.is_held
    with pytest.raises(NotHeld):
        lock.release()


def compete(lock):
    assert not lock.acquire(blocking=False)
    is_kept_out(lock)


def be_refused(kv, lock):
    with sync.Lock(kv, "name"):
        assert not lock.acquire(blocking=False)


def lose(kv, lock):
    kv.delete(lock.key)
    assert lock.lost.wait(PATIENCE_S)


def end_block(lock):
    lock.__exit__(None, None, None)


def test_one_worker_uses_and_releases_a_new_object_each_time(kv, pool):
    def work(lock):
        assert not lock.is_lost
        assert kv.guarded(lock.guard).put("k", "v").written
        lock.release()

    for _ in range(3):
        lock = sync.Lock(kv, "name")
        lock.acquire()
        pool[0](work, lock)
        assert lock.holder() is None


def test_a_lock_can_be_handed_over_after_its_owner_has_polled_for_it(kv, lock, pool):
    be_refused(kv, lock)
    lock.acquire()
    pool[0](lock.release)
    assert lock.holder() is None


def test_a_second_hand_over_of_one_object_is_refused_and_its_owner_keeps_the_lock(lock, pool):
    lock.acquire()
    pool[0](lock.release)
    lock.acquire()
    with pytest.raises(RuntimeError, match=REUSED):
        pool[0](lock.release)
    assert lock.holder().created == lock.token


def test_a_guard_can_be_passed_on_from_a_reused_object(kv, lock, pool):
    for _ in range(2):
        with lock:
            guarded = kv.guarded(lock.guard)
            assert pool[0](guarded.put, "k", "v").written
    with lock, pytest.raises(GuardFailed):
        pool[0](guarded.put, "k", "late")


def test_threads_that_one_leader_has_started_do_not_share_a_turn(kv, lock, pool):
    with sync.Election(kv, "leader"):
        pool[0](copy_context().run, lock.__enter__)
        pool[1](copy_context().run, compete, lock)


@pytest.mark.parametrize("has_ended", [False, True])
@pytest.mark.parametrize("state", ["refused", "released"])
def test_a_caller_that_has_asked_never_gets_the_lock_of_another_thread(kv, lock, pool, state, has_ended):
    if state == "refused":
        be_refused(kv, lock)
    else:
        lock.acquire()
        lock.release()
    (in_new_thread if has_ended else pool[0])(lock.acquire)
    is_kept_out(lock)
    assert lock.holder() is not None


def test_a_refused_thread_cannot_release_for_another_of_its_pool(lock, pool):
    pool[0](lock.acquire)
    assert not pool[1](lock.acquire, False)
    pool[1](is_kept_out, lock)
    assert lock.holder() is not None


def test_a_release_after_a_timeout_in_to_thread_spares_the_holder(lock, pool):
    async def request():
        with pytest.raises(TimeoutError):
            await asyncio.to_thread(lock.acquire, 0.01)
        with pytest.raises(RuntimeError, match=f"{REUSED}|is not held"):  # The second, where threads inherit contexts.
            await asyncio.to_thread(lock.release)

    pool[0](lock.acquire)
    asyncio.run(request())
    assert lock.holder() is not None


@pytest.mark.parametrize("use", ["extend", "check", "release"])
@pytest.mark.parametrize("has_context", [False, True])
def test_a_worker_of_a_lost_acquisition_cannot_use_the_next(kv, lock, use, has_context):
    lock.acquire()
    context = copy_context() if has_context else Context()
    lose(kv, lock)
    lock.acquire()
    with pytest.raises(RuntimeError, match=REUSED):
        in_new_thread(context.run, getattr(lock, use))
    assert lock.holder().created == lock.token


def test_a_signal_handler_releases_the_lock(lock):
    signal.signal(signal.SIGINT, lambda *_: lock.release())
    for _ in range(2):
        lock.acquire()
        signal.raise_signal(signal.SIGINT)
        assert lock.contenders() == []


def test_a_lost_lock_can_be_released_and_acquired_again(kv, lock):
    lock.acquire()
    lose(kv, lock)
    with pytest.raises(LeaseLost):
        lock.release()
    lock.acquire()
    lock.check()


def test_any_thread_leaves_a_barrier_for_its_only_party_in_every_round(kv, node, pool):
    barrier = sync.Barrier(kv, "name", 1, ttl_s=600)
    for entering, leaving in (0, 1), (0, 1), (1, 0):
        pool[entering](barrier.enter)
        pool[leaving](barrier.leave)
    assert node.store.machine.leases == 0


@pytest.mark.parametrize("limit", [1, 2])
@pytest.mark.parametrize("acquires_first", [False, True])
def test_threads_with_their_own_blocks_see_their_own_places(kv, caplog, limit, acquires_first):
    semaphore = sync.Semaphore(kv, "name", limit, ttl_s=600)

    def use(_):
        if acquires_first:
            semaphore.acquire()
        with semaphore:
            assert semaphore.is_held
            return semaphore.token

    with ThreadPoolExecutor(4) as threads:
        assert len(set(threads.map(use, range(8)))) == 8
    assert caplog.messages == []


def test_an_interrupt_at_the_end_of_acquire_gives_back_only_its_own_place(kv, pool, monkeypatch):
    semaphore, call = sync.Semaphore(kv, "name", 2, ttl_s=600), kv._running().call
    token = pool[0](lambda: semaphore.__enter__().token)

    def call_and_interrupt(work):
        monkeypatch.undo()
        call(work)
        raise KeyboardInterrupt

    monkeypatch.setattr(kv._running(), "call", call_and_interrupt)
    with pytest.raises(KeyboardInterrupt):
        semaphore.acquire()
    assert [one.token for one in semaphore.contenders()] == [token]


def test_blocks_that_end_on_other_threads_free_one_place_each(kv):
    semaphore = sync.Semaphore(kv, "name", 2, ttl_s=600)
    for _ in range(2):
        in_new_thread(semaphore.__enter__)
    for left in (1, 0):
        in_new_thread(end_block, semaphore)
        assert len(semaphore.contenders()) == left


def test_a_loss_is_reported_to_all_open_blocks_that_end_on_other_threads(kv, lock):
    """Nothing says which of the two blocks ends first, so either may be the one that has lost the lock."""
    in_new_thread(lambda: lose(kv, lock.__enter__()))
    in_new_thread(lock.__enter__)
    for _ in range(2):
        with pytest.raises(LeaseLost):
            in_new_thread(end_block, lock)
    assert lock.holder() is None
    in_new_thread(lock.__enter__)
    in_new_thread(end_block, lock)


def test_fastapi_passes_a_new_object_to_its_route_and_takes_turns_with_a_shared_one(kv, lock):
    """It runs the two halves of a dependency, and the route, on any threads of its pool."""
    fastapi, httpx2 = pytest.importorskip("fastapi"), pytest.importorskip("httpx2")
    app, inside = fastapi.FastAPI(), threading.Lock()

    def new_object():
        with sync.Lock(kv, "name", ttl_s=600) as own:
            yield own

    def shared_object():
        with lock:
            yield

    def work(store):
        assert inside.acquire(blocking=False)
        store.incr("requests")
        inside.release()

    @app.get("/new")
    def with_guard(own: Annotated[sync.Lock, fastapi.Depends(new_object)]):
        work(kv.guarded(own.guard))

    @app.get("/shared", dependencies=[fastapi.Depends(shared_object)])
    def without_guard():
        work(kv)

    async def request_all():
        async with httpx2.AsyncClient(transport=httpx2.ASGITransport(app), base_url="http://app") as web:
            await asyncio.gather(*map(web.get, ["/new", "/shared"] * 4))

    asyncio.run(request_all())
    assert (kv.get("requests").value, lock.holder()) == (b"8", None)
