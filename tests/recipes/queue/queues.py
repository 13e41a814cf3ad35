"""Steps that the tests of queues share."""

import pytest

from paxoskv.aio import Queue
from paxoskv.net import protocol

only_operations = pytest.mark.parametrize("either_way", ["operations"], indirect=True)
only_fallback = pytest.mark.parametrize("either_way", ["fallback"], indirect=True)


async def fail(queue, error=ZeroDivisionError):
    with pytest.raises(error):
        async with queue.claim(0) as item:
            raise error
    return item


async def filled(kv, *values, **options):
    queue = Queue(kv, "name", **options)
    for value in values:
        await queue.put(value)
    return queue


async def take(queue, how, timeout_s):
    if how == "get":
        return await queue.get(timeout_s)
    async with queue.claim(timeout_s) as item:
        return item.value


def request_of(node, operation):
    """Return the name of the request that carries out a producer's operation at this node."""
    return operation if protocol.QUEUE_OPERATIONS in node.features else "txn"
