"""One lock in the hands of many threads, and what becomes of it when they end without giving it back."""

from __future__ import annotations

import asyncio
import gc
import logging
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from paxoskv import sync
from paxoskv.errors import GuardFailed, LeaseLost
from tests.client.fake import FakeNode
from tests.sync.interrupts import await_true, interrupt_when

PATIENCE_S = 60.0
TTL_S = 60.0


@pytest.fixture(autouse=True)
def _frequent_renewals(monkeypatch: pytest.MonkeyPatch) -> None:
    """Threads end in real time. Renew every 0.2 s, because a short lease would expire on a busy machine."""
    monkeypatch.setattr("paxoskv.client.renewal.kept_lease.RENEWALS_PER_TTL", 5 * TTL_S)


def in_a_thread(work: Callable[[], object]) -> None:
    """Do something in a thread that ends then."""
    thread = threading.Thread(target=work)
    thread.start()
    thread.join(PATIENCE_S)
    assert not thread.is_alive()


def test_threads_take_turns_with_one_lock(kv: sync.Client) -> None:
    lock, inside = sync.Lock(kv, "name"), threading.Lock()

    def visit(_: int) -> int:
        with lock:
            assert inside.acquire(blocking=False)
            token = lock.token
            assert kv.guarded(lock.guard).put("k", "v").written
            inside.release()
            return token

    with ThreadPoolExecutor(8) as threads:
        assert len(set(threads.map(visit, range(24)))) == 24


def test_the_idioms_of_other_locks(kv: sync.Client) -> None:
    lock = sync.Lock(kv, "name")
    for given in ({}, {"timeout_s": 5}, {"blocking": False}):
        if lock.acquire(**given):
            with lock:
                assert lock.is_held
        assert not lock.is_held
    with lock, ThreadPoolExecutor(1) as threads:
        assert threads.submit(lock.acquire, blocking=False).result(PATIENCE_S) is False
        with pytest.raises(TimeoutError, match="the lock 'name' is held by somebody else"):
            threads.submit(lock.acquire, 0.01).result(PATIENCE_S)
        lock.check()
        assert [(one.token, one.is_holder) for one in lock.contenders()] == [(lock.token, True)]


def test_a_thread_in_an_event_loop_has_the_guard_of_its_own_lock(kv: sync.Client) -> None:
    """P27: so every cell of a notebook runs. It has lost the lock, and another thread has got it."""
    lock, may_leave, is_in = sync.Lock(kv, "name", ttl_s=600), threading.Event(), threading.Event()

    def follow() -> None:
        with lock:
            is_in.set()
            may_leave.wait(PATIENCE_S)

    async def cell(threads: ThreadPoolExecutor) -> None:
        lock.acquire()
        following = threads.submit(follow)
        entry = kv.get(lock.key).entry
        assert entry is not None
        kv.revoke(entry.lease)
        assert is_in.wait(PATIENCE_S)
        with pytest.raises(GuardFailed):
            kv.guarded(lock.guard).put("k", "late")
        may_leave.set()
        following.result(PATIENCE_S)
        with pytest.raises(LeaseLost):
            lock.release()

    with ThreadPoolExecutor(1) as threads:
        asyncio.run(cell(threads))


def test_users_whose_locks_are_acquired_by_one_thread_of_a_pool_take_turns(kv: sync.Client) -> None:
    """As those of a dependency `def exclusive(): with lock: yield` of FastAPI."""
    lock, order = sync.Lock(kv, "name"), list[str]()

    async def request(name: str) -> None:
        entered = contextmanager(exclusive)()
        await asyncio.to_thread(entered.__enter__)
        order.append(name)
        await asyncio.sleep(0)
        order.append(name)
        await asyncio.to_thread(entered.__exit__, None, None, None)

    def exclusive() -> Iterator[None]:
        with lock:
            yield

    async def serve() -> None:
        await asyncio.wait_for(asyncio.gather(*map(request, "abc")), PATIENCE_S)

    asyncio.run(serve())
    assert order[::2] == order[1::2]
    assert not lock.is_held


@pytest.mark.usefixtures("unwatched")
def test_an_interrupt_of_one_thread_leaves_the_lock_of_another_alone(kv: sync.Client, node: FakeNode) -> None:
    lock, may_leave, is_in = sync.Lock(kv, "name"), threading.Event(), threading.Event()

    def hold() -> None:
        with lock:
            is_in.set()
            may_leave.wait(PATIENCE_S)
            lock.check()

    with ThreadPoolExecutor(1) as threads:
        holding = threads.submit(hold)
        assert is_in.wait(PATIENCE_S)
        pressing = interrupt_when(lambda: await_true(lambda: any(one.watches for one in node.connections)))
        with pytest.raises(KeyboardInterrupt):
            lock.acquire()
        pressing.join(PATIENCE_S)
        may_leave.set()
        holding.result(PATIENCE_S)


def test_a_lock_ends_with_the_thread_that_forgot_it(
    kv: sync.Client, node: FakeNode, caplog: pytest.LogCaptureFixture
) -> None:
    in_a_thread(lambda: sync.Lock(kv, "name", ttl_s=TTL_S).acquire())
    await_true(lambda: "lock 'name' is no longer renewed: the thread that acquired it exited" in caplog.text)
    renewals = len(node.received("keep_alive"))
    with sync.Lock(kv, "other name", ttl_s=TTL_S):
        await_true(lambda: len(node.received("keep_alive")) > renewals)
    node.store.pass_time(TTL_S + 0.001)
    assert sync.Lock(kv, "name").acquire(blocking=False)


def test_a_lock_that_nothing_refers_to_lives_as_long_as_its_thread(
    kv: sync.Client, node: FakeNode, caplog: pytest.LogCaptureFixture
) -> None:
    """`Lock(kv, "cron").acquire(); main()` is a program that works."""
    sync.Lock(kv, "cron", ttl_s=TTL_S).acquire()
    await_true(lambda: len(node.received("keep_alive")) > 1 and "cron" in caplog.text)
    assert not sync.Lock(kv, "cron").acquire(blocking=False)
    (record,) = [record for record in caplog.records if "cron" in record.message]
    assert record.levelno == logging.WARNING
    assert "the lock 'cron' is kept" in record.message
    assert "nothing refers to it any more" in record.message


def test_a_lock_that_others_refer_to_outlives_its_thread(
    kv: sync.Client, node: FakeNode, caplog: pytest.LogCaptureFixture
) -> None:
    lock = sync.Lock(kv, "name", ttl_s=TTL_S)
    in_a_thread(lock.acquire)
    await_true(lambda: len(node.received("keep_alive")) > 1)
    await_true(lambda: "the lock 'name' is kept" in caplog.text)
    assert not sync.Lock(kv, "name").acquire(blocking=False), "it may have been handed over"
    lock.release()
    with lock:
        assert lock.is_held


@pytest.mark.parametrize("broken", ["logging.Logger.handle", "paxoskv.client.renewal.kept_lease.has_exited"])
def test_an_error_in_a_check_or_its_warning_does_not_end_the_renewals(kv, node, monkeypatch, capsys, broken) -> None:
    monkeypatch.setattr(broken, lambda *_: 1 / 0)
    lock = sync.Lock(kv, "name", ttl_s=TTL_S)
    in_a_thread(lock.acquire)
    await_true(lambda: len(node.received("keep_alive")) > 1)
    lock.release()
    assert "ZeroDivisionError" in capsys.readouterr().err


def test_a_lease_ends_with_the_thread_that_forgot_it(kv: sync.Client, caplog: pytest.LogCaptureFixture) -> None:
    in_a_thread(lambda: kv.lease(TTL_S).__enter__())
    await_true(lambda: "lease 1 is no longer renewed" in caplog.text)


def test_a_service_is_listed_no_more_when_its_thread_forgot_it(
    kv: sync.Client, node: FakeNode, caplog: pytest.LogCaptureFixture
) -> None:
    in_a_thread(lambda: sync.Registration(kv, "web", "me", ttl_s=TTL_S).__enter__())
    assert len(sync.Registration.members(kv, "web")) == 1
    await_true(lambda: "is no longer renewed" in caplog.text)
    node.store.pass_time(TTL_S + 0.001)
    grants = len(node.received("acquire"))
    with sync.Lock(kv, "name", ttl_s=TTL_S):
        await_true(lambda: len(node.received("keep_alive")) > 1)
    assert sync.Registration.members(kv, "web") == []
    assert len(node.received("acquire")) == grants + 1


def test_closing_a_client_gives_back_what_it_holds(kv: sync.Client, node: FakeNode) -> None:
    """The next leader does not wait for a lease to end."""
    with sync.connect(node.endpoint) as leaving:
        election, lease = sync.Election(leaving, "name"), leaving.lease(600)
        election.campaign()
        lease.__enter__()
        leaving.put("k", "v", lease=lease)
        assert not sync.Election(kv, "name").campaign(blocking=False)
    assert (node.store.machine.leases, node.store.machine.keys) == (0, 0)
    assert (election.is_held, lease.is_lost) == (False, True)
    with pytest.raises(LeaseLost):
        election.check()


def test_a_lock_outlives_the_last_reference_to_its_client(node: FakeNode) -> None:
    """A program may take it in a function, forget all about it, and rely on it: as long as its thread lives."""
    before, may_end = set(threading.enumerate()), threading.Event()

    def take() -> None:
        sync.Lock(sync.connect(node.endpoint).open(), "cron", ttl_s=TTL_S).acquire()

    def work() -> None:
        take()
        gc.collect()
        may_end.wait(PATIENCE_S)

    working = threading.Thread(target=work)
    working.start()
    await_true(lambda: len(node.received("keep_alive")) > 1)
    assert not node.received("close")
    may_end.set()
    working.join(PATIENCE_S)
    await_true(lambda: set(threading.enumerate()) <= before and not node.connections)
    assert node.received("close")
