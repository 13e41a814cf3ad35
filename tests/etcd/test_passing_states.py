"""Calls go on through an election, and while a node takes the state of a peer."""

import asyncio

import pytest

from paxoskv.etcd import api, methods
from paxoskv.etcd.context import Context
from tests.etcd.conftest import error_of
from tests.support import eventually


@pytest.fixture
def apis(monkeypatch):
    made, init = [], api.Api.__init__
    monkeypatch.setattr(api.Api, "__init__", lambda self, *more: (made.append(self), init(self, *more))[1])
    return made


@pytest.fixture
def backend(apis, etcd):
    return apis[0]._backend


@pytest.fixture
def stalled(monkeypatch):
    """Reads wait for `stalled.over`. `stalled.waiting` counts them."""
    fresh = Context.fresh

    async def stall(context, *more, **named):
        stall.waiting += 1
        await stall.over.wait()
        await fresh(context, *more, **named)

    stall.waiting, stall.over = 0, asyncio.Event()
    monkeypatch.setattr(Context, "fresh", stall)
    return stall


async def test_a_stream_that_requires_a_leader_waits_through_an_election(backend, etcd, stalled, monkeypatch):
    monkeypatch.setattr(api, "LEADERLESS_S", 600)
    etcd.channel.metadata[b"hasleader"] = b"true"
    with etcd.watch(b"k") as stream:
        with monkeypatch.context() as election:
            election.setattr(backend.node, "leadership", type("Leadership", (), {"leader": None}))
            await eventually(lambda: stalled.waiting, 30)
        stalled.over.set()
        assert (await stream.receive()).created


async def test_only_watches_end_when_the_state_is_replaced(backend, etcd, stalled):
    stalled.over.set()
    held = await etcd(methods.LOCK, b"job")
    waiter = asyncio.create_task(etcd(methods.LOCK, b"job"))
    await eventually(lambda: backend.lock_waiters, 30)
    with etcd.watch(b"k") as stream:
        await stream.receive()
        stalled.over.clear()
        before = stalled.waiting
        compaction = asyncio.create_task(etcd(methods.COMPACT, 2))
        await eventually(lambda: stalled.waiting > before, 30)
        for tell in backend.node.on_state_replaced:
            tell("a test")
        assert (await error_of(stream.receive())).startswith("UNAVAILABLE")
    await eventually(lambda: stalled.waiting == before + 2, 30, "a waiter that reads its queue again")
    stalled.over.set()
    await compaction
    await etcd(methods.UNLOCK, held.key)
    assert [(await waiter).key] == await etcd.keys(b"job/", b"job0")
