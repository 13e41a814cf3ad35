"""Ctrl-C in a call that waits: the client stays usable, and nothing leaves afterwards that had not left before."""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import Callable
from concurrent.futures import CancelledError
from typing import Any

import pytest

from paxoskv import sync
from paxoskv.errors import PaxoskvError
from paxoskv.net import protocol
from paxoskv.sync import loop_thread as thread_module
from paxoskv.sync.loop_thread import LoopThread
from tests.client.fake import FakeNode, hold, refuse
from tests.sync.interrupts import await_held, await_true, interrupt_when

NOTICED_WITHIN_S = 20.0


def test_an_interrupt_that_wakes_nobody_is_noticed_all_the_same(node: FakeNode, fakes: LoopThread) -> None:
    """As one that comes right before the wait: Python notes it, and no system call is interrupted by it."""
    noticed = threading.Event()
    answered: list[bool] = []

    async def release() -> None:
        node.release()

    def press_elsewhere() -> None:
        await_held(node, 1)
        signal.pthread_kill(threading.get_ident(), signal.SIGINT)
        if not noticed.wait(NOTICED_WITHIN_S):
            answered.append(True)
            fakes.call(release())

    with sync.connect(node.endpoint, timeout_s=60) as kv:
        node.always["get"] = hold
        pressing = threading.Thread(target=press_elsewhere)
        pressing.start()
        with pytest.raises(KeyboardInterrupt):
            kv.get("k")
        noticed.set()
        pressing.join()
    assert not answered, "only the answer ended the wait"


@pytest.mark.parametrize("raised", [TimeoutError, CancelledError, ZeroDivisionError])
def test_an_alarm_ends_a_call_whatever_its_handler_raises(node: FakeNode, raised: type[Exception]) -> None:
    """`signal.alarm` with a TimeoutError is how scripts limit a call: it is not the wait's own."""

    def handler(number: int, frame: object) -> None:
        raise raised("from the handler")

    def hold_and_set_alarm(*request: Any) -> None:
        hold(*request)
        signal.setitimer(signal.ITIMER_REAL, 0.05)

    before = signal.signal(signal.SIGALRM, handler)
    try:
        with sync.connect(node.endpoint, timeout_s=60) as kv:
            node.plan["get"].append(hold_and_set_alarm)
            with pytest.raises(raised, match="from the handler"):
                kv.get("k")
            assert kv.get("k").entry is None, "the client stays usable"
    finally:
        signal.signal(signal.SIGALRM, before)


@pytest.mark.parametrize("raised", [RuntimeError, KeyboardInterrupt])
def test_an_interrupt_while_the_loop_is_woken_cancels_the_call_on_the_loop(fakes, monkeypatch, raised):
    """A stopped loop refuses with a RuntimeError too, but this work has begun, and only the loop may end it."""
    loop, began, ended_on = fakes._loop, threading.Event(), []

    async def work():
        began.set()
        try:
            await asyncio.Event().wait()
        finally:
            ended_on.append(threading.get_ident())

    def wake_and_interrupt(*call):
        patch.undo()
        loop.call_soon_threadsafe(*call)
        assert began.wait(NOTICED_WITHIN_S)
        raise raised("from the handler")

    with monkeypatch.context() as patch:
        patch.setattr(loop, "call_soon_threadsafe", wake_and_interrupt)
        with pytest.raises(raised, match="from the handler") as interrupt:
            fakes.call(work())
    await_true(lambda: bool(ended_on))
    assert ended_on == [fakes._thread_id]
    assert "a write may have been applied" in interrupt.value.__notes__[0]


def test_an_interrupted_write_is_not_sent_again_and_the_client_goes_on(node: FakeNode, fakes: LoopThread) -> None:
    async def cut() -> None:
        node.cut()

    with sync.connect(node.endpoint, timeout_s=60) as kv:
        kv.put("k", "first")
        node.plan["put"].append(hold)
        pressing = interrupt_when(lambda: await_held(node, 1))
        with pytest.raises(KeyboardInterrupt) as interrupt:
            kv.put("k", "interrupted")
        pressing.join()
        fakes.call(cut())  # a write that somebody waited for would be sent again now
        assert kv.put("k", "last").revision == 2
    assert interrupt.value.__notes__ == [
        "interrupted while waiting: a write may have been applied, once, or not at all"
    ]
    assert [fields[5] for fields in node.commands("put")] == [b"first", b"interrupted", b"last"]


def test_a_write_interrupted_before_it_left_never_leaves(node: FakeNode, fakes: LoopThread) -> None:
    async def release() -> None:
        node.release()

    with sync.connect(node.endpoint, timeout_s=60, max_in_flight=1) as kv:
        kv.put("k", "first")
        node.plan["get"].append(hold)
        getting = threading.Thread(target=kv.get, args=["k"])
        getting.start()
        await_held(node, 1)
        pressing = interrupt_when(lambda: await_true(lambda: bool(kv._aio._state.channel._waiting)))
        with pytest.raises(KeyboardInterrupt):
            kv.put("k", "interrupted")
        pressing.join()
        fakes.call(release())
        getting.join()
        kv.put("k", "last")
    assert [fields[5] for fields in node.commands("put")] == [b"first", b"last"]


def test_an_interrupt_while_entering_leaves_nothing_behind(node: FakeNode) -> None:
    before = set(threading.enumerate())
    node.greeting = b""
    pressing = interrupt_when(lambda: await_true(lambda: node.accepted > 0))
    with pytest.raises(KeyboardInterrupt):
        sync.connect(node.endpoint, timeout_s=60).__enter__()
    pressing.join()
    assert set(threading.enumerate()) <= before


def test_an_interrupt_in_the_block_closes_the_client(node: FakeNode) -> None:
    def story() -> None:
        with sync.connect(node.endpoint) as kv:
            kv.put("k", "v")
            raise KeyboardInterrupt

    before = set(threading.enumerate())
    with pytest.raises(KeyboardInterrupt):
        story()
    assert set(threading.enumerate()) <= before
    assert node.received("close")


def test_a_signals_handler_may_use_the_client_in_the_middle_of_a_call(node: FakeNode, fakes: LoopThread) -> None:
    """A handler that does not raise leaves the call alone."""

    async def release() -> None:
        node.release()

    seen: list[bytes | PaxoskvError | None] = []
    with sync.connect(node.endpoint, timeout_s=60) as kv:
        kv.put("k", "first")

        def handler(number: int, frame: object) -> None:
            seen.append(kv.get("k").value)
            fakes.call(release())

        signal.signal(signal.SIGINT, handler)
        node.plan["put"].append(hold)
        pressing = interrupt_when(lambda: await_held(node, 1))
        assert kv.put("k", "second").revision == 2
        pressing.join()
    assert seen == [b"first"]


@pytest.fixture
def too_late(monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """Let an interrupt come when the next call has its result, and before its thread has seen that."""
    new_wakeup = thread_module.new_wakeup

    def interrupted() -> Any:
        monkeypatch.setattr(thread_module, "new_wakeup", new_wakeup)
        wake, wait = new_wakeup()

        def interrupt(timeout: float) -> None:
            wait()
            raise KeyboardInterrupt

        return wake, interrupt

    return lambda: monkeypatch.setattr(thread_module, "new_wakeup", interrupted)


GAINS: dict[str, Callable[[sync.Client], Callable[[], object]]] = {
    "with lock": lambda kv: sync.Lock(kv, "name").__enter__,
    "lock": lambda kv: sync.Lock(kv, "name").acquire,
    "election": lambda kv: sync.Election(kv, "name").campaign,
    "barrier": lambda kv: sync.Barrier(kv, "name", 1).enter,
    "claim": lambda kv: sync.Queue(kv, "name").claim().__enter__,
    "lease": lambda kv: kv.lease(600).__enter__,
    "registration": lambda kv: sync.Registration(kv, "name", "me").__enter__,
}


@pytest.mark.parametrize("gain", GAINS)
def test_a_lease_acquired_at_the_moment_of_an_interrupt_is_revoked(
    node: FakeNode, too_late: Callable[[], None], gain: str
) -> None:
    """Nobody has it, so nobody could release it, and the client would renew its lease for ever."""
    with sync.connect(node.endpoint) as kv:
        sync.Queue(kv, "name").put("1")
        get = GAINS[gain](kv)
        too_late()
        with pytest.raises(KeyboardInterrupt):
            get()
        assert node.store.machine.leases == 0


def test_a_value_taken_out_at_the_moment_of_an_interrupt_is_put_back(
    node: FakeNode, too_late: Callable[[], None]
) -> None:
    with sync.connect(node.endpoint) as kv:
        queue = sync.Queue(kv, "name")
        queue.put("1")
        too_late()
        with pytest.raises(KeyboardInterrupt):
            queue.get()
        assert queue.get(timeout_s=NOTICED_WITHIN_S) == b"1"


def test_a_value_that_cannot_be_put_back_is_told(node: FakeNode, too_late: Callable[[], None]) -> None:
    with sync.connect(node.endpoint, timeout_s=60) as kv:
        queue = sync.Queue(kv, "name")
        queue.put("1")
        node.always["put"] = refuse(protocol.DENIED)
        too_late()
        with pytest.raises(KeyboardInterrupt) as interrupt:
            queue.get()
    assert "may be lost" in interrupt.value.__notes__[0]


def test_a_client_that_was_connected_at_the_moment_of_an_interrupt_is_closed(
    node: FakeNode, too_late: Callable[[], None]
) -> None:
    with sync.connect(node.endpoint):
        too_late()
        with pytest.raises(KeyboardInterrupt):
            sync.connect(node.endpoint).__enter__()
        await_true(lambda: len(node.connections) == 1)


def test_an_interrupt_reaches_the_caller_only_after_the_loop_has_cancelled_the_call(kv: sync.Client) -> None:
    """uvloop reads its sockets before it runs callbacks, and an answer makes room for a request that waits."""
    tasks = []

    async def work() -> None:
        tasks.append(asyncio.current_task())
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        threading.Event().wait(0.1)
        await asyncio.Event().wait()

    with pytest.raises(KeyboardInterrupt):
        kv._running().call(work())
    assert tasks[0].cancelling()
