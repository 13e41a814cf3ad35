"""Fixtures of the tests of recipes: a healthy node, clients, and a clock for the leases of one of them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest

from paxoskv import aio
from paxoskv.recipes.base import clock_periods
from paxoskv.recipes.base.retry import cancel_all
from tests.client.conftest import (
    _virtual_time as _virtual_time,
    each_client as each_client,
    kv as kv,
    node as node,
    pytest_asyncio_loop_factories as pytest_asyncio_loop_factories,
    pytest_generate_tests as pytest_generate_tests,
    trio as trio,
)
from tests.client.fake import FakeNode
from tests.support import Clock


@pytest.fixture
async def other(node: FakeNode) -> AsyncIterator[aio.Client]:
    """Another program."""
    async with aio.connect(node.endpoint) as kv:
        yield kv


@pytest.fixture
async def frozen(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[aio.Client, Clock]]:
    """A client whose program stands still: by its clock no time passes, so it renews nothing and notices nothing."""
    clock = Clock()
    with monkeypatch.context() as patch:
        patch.setattr("paxoskv.client.client.boot_s", clock)
        async with aio.connect(node.endpoint) as kv:
            yield kv, clock


@pytest.fixture
def set_date(monkeypatch: pytest.MonkeyPatch):
    """Return a function that sets the date of the clients and of the fake nodes ahead by some seconds."""

    def set_date(ahead_s):
        before = clock_periods.time
        monkeypatch.setattr(clock_periods, "time", SimpleNamespace(time=lambda: before.time() + ahead_s))

    return set_date


@pytest.fixture
async def ageing(node: FakeNode):
    """Log time passes as the loop's does, so leases and the delays of retries end by themselves."""

    async def tick():
        while True:
            await asyncio.sleep(0.1)
            node.store.pass_time(0.1)

    ticking = asyncio.create_task(tick())
    yield
    await cancel_all(ticking)
