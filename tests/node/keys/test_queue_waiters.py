"""Whom a node wakes for the ready work of a queue (P91)."""

import asyncio

import pytest

from paxoskv.kv import operations as ops, permissions
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from paxoskv.node.keys import queue_waiters
from paxoskv.node.request_types import Caller
from tests.node.live import LiveNode
from tests.virtual_time import on_virtual_time

pytestmark = pytest.mark.core

KEYS = QueueLayout(b"a/q/.queue/")


class Consumer:
    def __init__(self, node, room=1, now_ms=0, user="root", takes_suspect=True):
        self.caller, self.is_woken = Caller("", user), False
        assert not node.api.queue_waiters.ask(self, 1, KEYS.base, room, now_ms, takes_suspect)

    def notify(self, news):
        self.is_woken = True


def woken(consumers):
    return [place for place, consumer in enumerate(consumers) if consumer.is_woken]


def enqueue(node, count):
    return node.write((ops.ENQUEUE, KEYS.base, [b"v"] * count, 0))


@on_virtual_time
async def test_as_many_consumers_are_woken_as_the_items_need():
    node = LiveNode()
    consumers = [Consumer(node, room) for room in (1, 3, 1, 1, 1)]
    await enqueue(node, 1)
    assert woken(consumers) == [0]
    await enqueue(node, 4)
    assert woken(consumers) == [0, 1, 2]
    await node.write((ops.EXCHANGE, KEYS.base, [], [], 5, 0, 0, 1000, 0))
    await asyncio.sleep(2)
    assert woken(consumers) == [0, 1, 2]


@on_virtual_time
async def test_an_item_that_returns_wakes_a_consumer():
    node = LiveNode()
    await node.put(KEYS.claim(1), lease=(lease := await node.grant()))
    await node.put(KEYS.item(1))
    consumers = [Consumer(node) for _ in range(2)]
    await node.write((ops.REVOKE, lease))
    assert woken(consumers) == [0]


@on_virtual_time
async def test_a_key_wakes_the_first_consumer_on_whose_own_clock_it_is_due():
    node = LiveNode()
    consumers = [Consumer(node, now_ms=now_ms) for now_ms in (0, 9000, 9000)]
    await node.put(KEYS.waiting(10_000, b"k"))
    await asyncio.sleep(0.9)
    assert woken(consumers) == []
    await asyncio.sleep(0.2)
    assert woken(consumers) == [1]


@on_virtual_time
async def test_a_consumer_that_has_lost_its_role_or_its_connection_is_passed_over():
    node = LiveNode()
    await node.enforce()
    consumers = [Consumer(node, user=user) for user in ("ana", "root", "root")]
    await node.govern((permissions.ALLOW, "team", b"a/", b"a0", permissions.READ))
    node.api.queue_waiters.forget(consumers[1])
    await enqueue(node, 1)
    assert (woken(consumers), bool(node.api.queue_waiters)) == ([2], False)


@on_virtual_time
async def test_a_node_keeps_a_limited_number_of_consumers(monkeypatch):
    """P33."""
    monkeypatch.setattr(queue_waiters, "WAITERS_MAX", 2)
    node = LiveNode()
    consumers = [Consumer(node) for _ in range(3)]
    await enqueue(node, 3)
    assert woken(consumers) == [0, 1]
