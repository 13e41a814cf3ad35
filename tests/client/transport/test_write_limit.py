"""The limit on concurrent writes serves them in order, and loses no room when one gives up."""

from __future__ import annotations

import asyncio

import pytest

from paxoskv.client.transport.session import WriteLimit
from paxoskv.errors import Unavailable

pytestmark = pytest.mark.core

LATE_S = 3600.0


def deadline_s(seconds: float = LATE_S) -> float:
    return asyncio.get_running_loop().time() + seconds


async def test_waiting_writes_go_in_order() -> None:
    limit = WriteLimit(1)
    assert limit.try_acquire()
    assert not limit.try_acquire()
    line = [asyncio.create_task(limit.acquire(deadline_s())) for _ in range(2)]
    await asyncio.sleep(0)
    limit.release()
    await line[0]
    assert not line[1].done()
    assert not limit.try_acquire(), "nobody overtakes the line"
    limit.release()
    await line[1]
    limit.release()
    assert limit.try_acquire()


async def test_a_write_that_gives_up_leaves_its_room() -> None:
    """Out of time, cancelled while waiting, and cancelled right after its turn came."""
    limit = WriteLimit(1)
    assert limit.try_acquire()
    with pytest.raises(Unavailable):
        await limit.acquire(deadline_s(0.01))
    waiting, given = [asyncio.create_task(limit.acquire(deadline_s())) for _ in range(2)]
    await asyncio.sleep(0)
    waiting.cancel()
    await asyncio.sleep(0)
    limit.release()
    given.cancel()
    await asyncio.gather(waiting, given, return_exceptions=True)
    assert given.cancelled()
    assert limit.try_acquire()
    assert not limit.try_acquire()
