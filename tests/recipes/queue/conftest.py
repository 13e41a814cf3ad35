"""Fixtures of the tests of queues."""

import asyncio

import pytest

from paxoskv import aio, sync
from paxoskv.client.arguments import parse_endpoints
from paxoskv.client.internals_for_recipes import TEST_NODES
from paxoskv.net import protocol
from tests.recipes.queue.programs import Program


@pytest.fixture(params=["operations", "fallback"])
def either_way(request, node):
    """Run a test once more as it would run before an upgrade is finished. Name this before any client."""
    if request.param == "fallback":
        node.features = tuple(feature for feature in node.features if feature != protocol.QUEUE_OPERATIONS)


@pytest.fixture(params=["asyncio", "sync"])
async def program(request, node):
    """A client whose fake node counts as a node of `paxoskv.testing`."""
    TEST_NODES.append(addresses := lambda: parse_endpoints(node.endpoint))
    try:
        if request.param == "asyncio":
            async with aio.connect(node.endpoint) as kv:
                yield Program(aio, kv)
        else:
            kv = sync.connect(node.endpoint)
            yield Program(sync, kv)
            await asyncio.to_thread(kv.close)
    finally:
        TEST_NODES.remove(addresses)
