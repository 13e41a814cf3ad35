"""What a blocking client makes: leases, watches, views and recipes, from threads without an event loop."""

from __future__ import annotations

import gc
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import AsyncMock, MagicMock

import pytest

import paxoskv
from paxoskv import ops, sync
from paxoskv.sync.loop_thread import LoopThread
from tests.client.fake import FakeNode
from tests.sync.interrupts import await_true, interrupt_when

PATIENCE_S = 60.0


@pytest.fixture
def aside[T]() -> Iterator[Callable[[Callable[[], T]], Callable[[], T]]]:
    """Begin a call on a thread of its own; what is returned waits for its end."""
    with ThreadPoolExecutor(16) as threads:

        def begin(call: Callable[[], T]) -> Callable[[], T]:
            ending = threads.submit(call)
            return lambda: ending.result(PATIENCE_S)

        yield begin


def watches(node: FakeNode) -> int:
    """Return how many watches a node feeds."""
    return sum(len(connection.watches) for connection in node.connections)


def test_a_lease_lives_in_its_block(kv: sync.Client, node: FakeNode) -> None:
    with kv.lease(600) as lease:
        kv.put("k", "v", lease=lease)
        kv.txn(then=[ops.put("l", "v", lease=lease)])
        assert kv.time_to_live(lease).keys == (b"k", b"l")
        assert (lease.id, lease.ttl_s, lease.is_lost, lease.lost.is_set(), lease.is_entered) == (
            1,
            600,
            False,
            False,
            True,
        )
        assert lease.lost.wait(0.01) is False
        lease.check()
    assert lease.lost.wait(PATIENCE_S)
    assert lease.is_lost
    assert node.store.machine.keys == 0
    with pytest.raises(paxoskv.LeaseLost):
        lease.check()


def test_a_watch_is_a_loop(kv: sync.Client, node: FakeNode) -> None:
    with kv.watch("a") as events:
        kv.put_many({"a1": "v", "a2": "w"})
        assert events.next(PATIENCE_S).value == b"v"
        for event in events:
            assert event.value == b"w"
            break
        assert events.revision == 1
        kv.put("a3", "x")
        for batch in events.batches():
            assert [event.key for event in batch.events] == [b"a3"]
            break
        with pytest.raises(TimeoutError):
            events.next(0.01)
    for event in kv.watch("a", revision=1):
        assert event.key == b"a1"
        break
    await_true(lambda: watches(node) == 0)
    closed = kv.watch("a")
    closed.close()
    with pytest.raises(RuntimeError, match="closed"):
        closed.next()


def test_event_iterators_start_at_the_call_and_not_at_the_first_next(kv: sync.Client) -> None:
    """A loop that begins later, or on another thread, misses nothing."""
    with sync.Cache(kv, "a") as cache:
        told = [iter(kv.watch("a")), cache.changes()]
        batches = kv.watch("a").batches()
        kv.put("a1", "v")
        assert [next(events).key for events in told] == [b"a1", b"a1"]
        assert next(batches).revision == 1


def test_observers_yield_the_current_state_and_then_the_changes(kv: sync.Client) -> None:
    seen, all_ = kv.observe("a"), kv.observe_range("a")
    assert (next(seen), next(all_)) == (None, {})
    with kv.watch_key("a") as events, kv.lease(600) as lease:
        kv.put("ab", "another key")
        kv.put("a", "v")
        assert kv.attach("a", lease).written
        assert [entry.value if entry else None for entry in (next(seen), next(seen))] == [b"v", b"v"]
        assert [sorted(entries) for entries in (next(all_), next(all_))] == [[b"ab"], [b"a", b"ab"]]
        assert [events.next(PATIENCE_S).key for _ in range(2)] == [b"a", b"a"]
    assert next(seen) is None


def test_a_watch_that_nobody_refers_to_ends_by_itself(kv: sync.Client, node: FakeNode) -> None:
    iter(kv.watch("a"))
    watch = kv.watch("a")
    with pytest.raises(TimeoutError):
        watch.next(0.001)
    del watch
    gc.collect()
    await_true(lambda: len(node.received("cancel")) == 2 and watches(node) == 0)


def test_closing_a_watch_ends_the_loop_of_another_thread(
    aside: Callable[[Callable[[], object]], Callable[[], object]], kv: sync.Client, node: FakeNode
) -> None:
    watch = kv.watch("")
    ending = aside(lambda: list(watch))
    await_true(lambda: watches(node) == 1)
    watch.close()
    with pytest.raises(RuntimeError, match="the watch is closed"):
        ending()


def test_ctrl_c_ends_a_watch_that_waits(kv: sync.Client, node: FakeNode) -> None:
    """Complaint of users of other clients: a thread that watches cannot be interrupted."""
    pressing = interrupt_when(lambda: await_true(lambda: watches(node) == 1))
    with pytest.raises(KeyboardInterrupt):
        next(iter(kv.watch("")))
    pressing.join(PATIENCE_S)
    await_true(lambda: watches(node) == 0)
    assert kv.put("k", "v").written, "the client stays usable"


@pytest.mark.usefixtures("unwatched")
def test_ctrl_c_gives_the_place_in_a_line_back(kv: sync.Client, node: FakeNode) -> None:
    with sync.Lock(kv, "name"):
        pressing = interrupt_when(lambda: await_true(lambda: watches(node) == 1))
        with pytest.raises(KeyboardInterrupt):
            sync.Lock(kv, "name").acquire()
        pressing.join(PATIENCE_S)
        await_true(lambda: node.store.machine.leases == 1)


def test_views_are_stores(kv: sync.Client) -> None:
    app = kv.scoped("app/")
    app.put("k", "v")
    assert [entry.key for entry in app.scan()] == [b"k"]
    assert app.with_timeout(PATIENCE_S).get("k").value == b"v"
    assert app.whole_key("k") == b"app/k"
    with pytest.raises(paxoskv.GuardFailed):
        kv.guarded(ops.absent("app/k")).put("x", "y")
    typed = app.typed(paxoskv.JSON)
    assert typed.update("n", lambda value: (value or 0) + 1) == 1
    assert dict(typed.scan("n")) == {b"n": 1}


def test_one_lock_at_a_time(kv: sync.Client, aside: Callable[[Callable[[], int]], Callable[[], int]]) -> None:
    inside = threading.Lock()

    def visit() -> int:
        with sync.Lock(kv, "name") as lock:
            assert inside.acquire(blocking=False)
            assert kv.txn(compare=[lock.guard], then=[ops.incr("n")]).succeeded
            assert not lock.is_lost
            assert not lock.lost.is_set()
            lock.check()
            inside.release()
            return lock.token

    tokens = [ending() for ending in [aside(visit) for _ in range(10)]]
    assert len(set(tokens)) == 10
    assert kv.get("n").value == b"10"
    assert sync.Lock(kv, "name").holder() is None


def test_blocking_semaphores_and_read_write_locks_exclude_waiters(kv: sync.Client) -> None:
    with sync.Semaphore(kv, "s", 2), sync.Semaphore(kv, "s", 2), pytest.raises(TimeoutError):
        sync.Semaphore(kv, "s", 2).acquire(timeout_s=0.05)
    lock = sync.RWLock(kv, "rw")
    with lock.read(), lock.read(), pytest.raises(TimeoutError):
        lock.write().acquire(timeout_s=0.05)
    with lock.write() as held:
        assert held.token > 0


def test_an_election(kv: sync.Client) -> None:
    election = sync.Election(kv, "name", value="me")
    seen = election.observe()
    assert next(seen) is None
    with election:
        leader = next(seen)
        assert leader is not None
        assert leader.value == b"me"
        election.proclaim("still me")
        found = election.leader()
        assert found is not None
        assert found.value == b"still me"
    election.campaign(timeout_s=PATIENCE_S)
    election.resign()


def test_a_barrier(kv: sync.Client, aside: Callable[[Callable[[], None]], Callable[[], None]]) -> None:
    gathered = threading.Barrier(3)

    def party() -> None:
        with sync.Barrier(kv, "name", 3):
            gathered.wait(PATIENCE_S)

    for ending in [aside(party) for _ in range(3)]:
        ending()


def test_a_queue(kv: sync.Client) -> None:
    queue = sync.Queue(kv, "name")
    assert (queue.put("1"), queue.put("2"), queue.size()) == (1, 2, 2)
    with queue.claim() as item:
        assert item == paxoskv.Item(1, b"1")
        assert queue.get() == b"2"
    with pytest.raises(TimeoutError):
        queue.get(timeout_s=0.05)
    queue.put("3")

    def fail() -> None:
        with queue.claim(timeout_s=PATIENCE_S):
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        fail()
    claim = queue.claim()
    with claim as item:
        assert kv.guarded(claim.guard).put("progress", "half").written
        assert claim.finish([ops.put(f"done/{item.number}", item.value)]).succeeded
    assert kv.get("done/3").value == b"3"
    assert queue.size() == 0


def test_a_member_that_hangs_loses_its_parts_to_a_waiting_namesake(kv: sync.Client) -> None:
    with sync.Partitioner(kv, "feeds", ["a"], member="me", max_hold_s=0.2) as hung:
        with sync.Partitioner(kv, "feeds", ["a"], member="me") as standby:
            assert (standby.share(), hung.is_lost, hung.changed()) == (["a"], True, True)
            with pytest.raises(paxoskv.LeaseLost, match="max_hold_s"):
                hung.extend()
        assert hung.share() == ["a"]


def test_a_cache_a_registration_and_a_counter(kv: sync.Client) -> None:
    with sync.Cache(kv, "a/") as cache:
        kv.put("a/1", "x")
        assert {key: entry.value for key, entry in cache.refreshed().items()} == {b"a/1": b"x"}
        assert (len(cache), cache["a/1"].value, list(cache)) == (1, b"x", [b"a/1"])
        assert cache.revision >= 1
    with sync.Registration(kv, "web", "me") as registration:
        assert [entry.key for entry in sync.Registration.members(kv, "web")] == [registration.key]
    assert sync.Registration.members(kv, "web") == []
    counter = sync.Counter(kv, "n")
    counter.set(40)
    assert (counter.add(2), counter.value()) == (42, 42)


class Halting(dict[bytes, paxoskv.Entry]):
    """Entries that stop between the changes of one revision, when `last` is to be set, until they may go on."""

    def __init__(self, entries: dict[bytes, paxoskv.Entry], last: bytes) -> None:
        super().__init__(entries)
        self.last = last
        self.reached, self.may_go_on = threading.Event(), threading.Event()

    def __setitem__(self, key: bytes, entry: paxoskv.Entry) -> None:
        if key == self.last:
            self.reached.set()
            assert self.may_go_on.wait(PATIENCE_S)
        super().__setitem__(key, entry)


def test_a_cache_never_shows_half_a_revision_to_another_thread(
    kv: sync.Client, aside: Callable[[Callable[[], object]], Callable[[], object]]
) -> None:
    kv.put_many({"a/1": "old", "a/2": "old", "a/3": "same"})
    with sync.Cache(kv, "a/") as cache:
        cache._aio._mirror._entries = entries = Halting(cache._aio._mirror._entries, b"a/2")
        writing = aside(lambda: kv.put_many({"a/1": "new", "a/2": "new"}))
        assert entries.reached.wait(PATIENCE_S)
        shown = [cache[key].value for key in ("a/1", "a/2", "a/3")]
        entries.may_go_on.set()
        writing()
        assert shown == [b"new", b"new", b"same"]


def test_a_loop_over_a_cache_goes_on_while_others_delete(kv: sync.Client) -> None:
    kv.put_many({"a/1": "x", "a/2": "y"})
    with sync.Cache(kv, "a/") as cache:
        items, values = iter(cache.items()), iter(cache.values())
        next(items)
        next(values)
        kv.delete_range("a/")
        assert len(cache.refreshed()) == 0
        assert [(key, entry.value) for key, entry in items] == [(b"a/2", b"y")]
        assert [entry.value for entry in values] == [b"y"]


def test_nothing_is_left_of_what_was_used(node: FakeNode, fakes: LoopThread) -> None:
    before = set(threading.enumerate())
    with sync.connect(node.endpoint) as kv, kv.lease(600), kv.watch("") as watch, sync.Lock(kv, "name"):
        assert watch.next(PATIENCE_S).is_create
    assert set(threading.enumerate()) <= before
    await_true(lambda: not node.connections)


@pytest.mark.parametrize("face", [sync.Client, sync.Lock, sync.Queue])
def test_the_methods_of_a_mocked_face_are_no_coroutines(face: type) -> None:
    """Python looks for the function that a method wraps, and ours wrap those of asyncio objects."""
    mock = MagicMock(spec=face)
    names = [name for name in dir(face) if not name.startswith("_")]
    assert len(names) > 2
    assert [name for name in names if isinstance(getattr(mock, name), AsyncMock)] == []


def test_a_typed_update_pauses_after_conflicts_without_a_loop_of_its_own(kv):
    def change(count):
        if count < 4:
            kv.incr("key")
        return 10 * count

    kv.put("key", "0")
    assert kv.typed(int).update("key", change) == 40


def test_a_claim_whose_caller_is_interrupted_just_before_its_block_uses_up_no_attempt(kv, monkeypatch, caplog):
    queue, call = sync.Queue(kv, "name", max_attempts=1, retry_delay_s=600), LoopThread.call
    queue.put("1")
    claim = queue.claim()

    def interrupted(*arguments):
        monkeypatch.setattr(LoopThread, "call", call)
        assert call(*arguments).number == 1
        raise KeyboardInterrupt

    monkeypatch.setattr(LoopThread, "call", interrupted)
    with pytest.raises(KeyboardInterrupt):
        claim.__enter__()
    with queue.claim(PATIENCE_S) as item:
        assert item.attempts == 1
    assert not caplog.records
