"""What many workers cost when they want the same thing."""

import asyncio
from random import Random

import pytest

from paxoskv import Lock, Semaphore
from paxoskv.client import conflicts
from tests.client.fake import serve


async def take_turns(make, workers, turns):
    async def work(random):
        for _ in range(turns):
            async with make(random):
                await asyncio.sleep(0.01 * random.random())

    await asyncio.wait_for(asyncio.gather(*(work(Random(seed)) for seed in range(workers))), 60)


async def test_a_release_wakes_few_waiters_of_a_semaphore(node, kv):
    await take_turns(lambda _: Semaphore(kv, "name", 3), 50, 3)
    assert len(node.received("range")) < 3 * 150


@pytest.mark.parametrize("workers", [20, 80])
async def test_no_waiter_misses_its_turn_among_mixed_limits(node, kv, workers):
    await take_turns(lambda random: Semaphore(kv, "name", random.choice([1, 2, 3, 12])), workers, 2)
    assert len(node.received("acquire")) == 2 * workers


async def test_a_contended_lock_leaves_no_closed_watch_behind(kv):
    await take_turns(lambda _: Lock(kv, "name"), 5, 3)
    assert not kv._state.channel.streams._unsynced


async def test_the_losers_of_a_typed_update_pause(node, kv, monkeypatch):
    monkeypatch.setattr(conflicts, "_RANDOM", Random(1))
    node.always["cas"] = lambda *request: asyncio.get_running_loop().call_later(0.001, serve, *request)
    await asyncio.gather(*(kv.typed(int).update("key", lambda count: (count or 0) + 1) for _ in range(50)))
    assert await kv.typed(int).get("key") == 50
    assert len(node.received("cas")) < 50 * 8
