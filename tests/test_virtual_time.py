"""Virtual time passes only when the loop and its threads have nothing else to do."""

import asyncio
import time

import pytest

from tests.virtual_time import on_virtual_time


@on_virtual_time
async def test_a_sleep_ends_exactly_on_time():
    clock = asyncio.get_running_loop().time
    began_s = clock()
    await asyncio.sleep(600)
    assert clock() - began_s == pytest.approx(600, abs=0.001)


@on_virtual_time
async def test_neither_a_blocked_loop_nor_a_slow_thread_uses_up_a_timeout():
    async with asyncio.timeout(0.001):
        time.sleep(0.02)  # noqa: ASYNC251 - blocks the loop on purpose
        await asyncio.to_thread(time.sleep, 0.02)


def test_an_endless_wait_fails_at_once():
    with pytest.raises(TimeoutError, match="never happens"):
        on_virtual_time(asyncio.Event().wait)()
