"""Fixtures of the tests of the blocking client alone: what both clients have in common is tested in tests/client."""

from __future__ import annotations

import re
import signal
from collections.abc import Iterator

import pytest

from paxoskv import sync
from paxoskv.sync.loop_thread import LoopThread
from tests.client.fake import FakeNode


def complaints(stderr: str) -> str:
    """Return the errors of a program under `-X dev`. Reports of slow callbacks only show that the machine is busy."""
    return re.sub(r"(?m)^Executing <.* took [\d.]+ seconds\n", "", stderr)


@pytest.fixture(autouse=True)
def interruptible() -> Iterator[None]:
    """Python's own handler of Ctrl-C, whoever runs the tests. Only in the main thread, where signals arrive."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.fixture(autouse=True)
def patient(unrepeated: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """A thread may stand still for seconds on a busy machine. Clients must not repeat a request or give up for that."""
    monkeypatch.setattr("paxoskv.sync.loop_thread.CLEAN_UP_S", 60.0)


@pytest.fixture
def fakes() -> Iterator[LoopThread]:
    """The loop in which fake nodes live, beside the blocked thread of the test."""
    thread = LoopThread("fakes")
    yield thread
    thread.stop()


@pytest.fixture
def node(fakes: LoopThread) -> Iterator[FakeNode]:
    """One running fake node."""
    node = FakeNode()
    fakes.call(node.start())
    yield node
    fakes.call(node.stop())


@pytest.fixture
def kv(node: FakeNode) -> Iterator[sync.Client]:
    """A client."""
    with sync.connect(node.endpoint, timeout_s=60) as kv:
        yield kv
