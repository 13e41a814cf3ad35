"""Fixtures of the client's tests."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from functools import partial

import pytest

from paxoskv import aio, sync
from tests import virtual_time
from tests.client.fake import FakeNode, fake_cluster
from tests.client.threaded import Threaded


def pytest_asyncio_loop_factories(item: pytest.Item) -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    """Run every test on virtual time, unless it is marked `real_time`."""
    return {"loop": asyncio.new_event_loop if item.get_closest_marker("real_time") else virtual_time.VirtualLoop}


@pytest.fixture(autouse=True)
def _virtual_time(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if not request.node.get_closest_marker("real_time"):
        virtual_time.install(monkeypatch)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run what uses the fixture `each_client` with both of them, unless it is marked `asyncio_client`."""
    if "each_client" in metafunc.fixturenames:
        only = metafunc.definition.get_closest_marker("asyncio_client") is not None
        metafunc.parametrize("each_client", ["asyncio"] if only else ["asyncio", "sync"], indirect=True)


@pytest.fixture
def each_client(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """The name of the client that `paxoskv.aio.connect` makes in this test."""
    if request.param == "sync":
        monkeypatch.setattr("paxoskv.aio.connect", Threaded)
        monkeypatch.setattr("paxoskv.aio.node_status", partial(asyncio.to_thread, sync.node_status))
    return request.param


@pytest.fixture
async def node() -> AsyncIterator[FakeNode]:
    """One running fake node."""
    async with fake_cluster() as nodes:
        yield nodes[0]


@pytest.fixture
async def kv(node: FakeNode) -> AsyncIterator[aio.Client]:
    """A client."""
    async with aio.connect(node.endpoint) as kv:
        yield kv


@pytest.fixture
async def trio() -> AsyncIterator[list[FakeNode]]:
    """Three running fake nodes with one store; the first one leads."""
    async with fake_cluster(3) as nodes:
        yield nodes
