"""With `stop_timeout_s`, closing a client ends the term of `Election.lead`, and waits for it."""

from __future__ import annotations

import asyncio
import math
from functools import partial

import pytest

from paxoskv import aio, sync
from paxoskv.aio import Election, Lock, Queue
from paxoskv.errors import BadRequest
from tests.client.fake import FakeNode
from tests.support import eventually

pytestmark = pytest.mark.core


def now_s() -> float:
    return asyncio.get_running_loop().time()


class Leader:
    """Records its starts and stops. Stopping takes `stopping_s`."""

    def __init__(self, stopping_s: float) -> None:
        self.calls: list[str] = []
        self._stopping_s = stopping_s

    def start(self) -> None:
        self.calls.append("start")

    async def stop(self) -> None:
        await asyncio.sleep(self._stopping_s)
        self.calls.append("stop")

    async def work(self) -> None:
        self.start()
        try:
            await asyncio.Event().wait()
        finally:
            await self.stop()

    async def lead(self, kv: aio.Client, name: str = "name", **options: float) -> asyncio.Task[None]:
        """Return the task of `lead` once the term has begun."""
        leading = asyncio.create_task(Election(kv, name).lead(self.start, self.stop, **options))
        await eventually(lambda: self.calls)
        return leading

    async def succeeded_by(self, other: aio.Client) -> asyncio.Task[None]:
        """Return the task of a successor once it waits. It records when it leads."""
        successor = Election(other, "name")

        async def succeed() -> None:
            async with successor:
                self.calls.append("next")

        async def is_waiting() -> bool:
            return len(await successor.contenders()) == 2

        succeeding = asyncio.create_task(succeed())
        await eventually(is_waiting)
        return succeeding


@pytest.mark.parametrize(
    ("options", "closing_s"),
    [({"stop_timeout_s": 10}, 2), ({"stop_timeout_s": math.inf}, 2), ({"stop_timeout_s": 1}, 1), ({}, 0)],
)
async def test_closing_waits_for_the_term_as_long_as_it_was_told(kv, other, caplog, options, closing_s) -> None:
    leader = Leader(2)
    leading = await leader.lead(kv, **options)
    succeeding, began_s = await leader.succeeded_by(other), now_s()
    await kv.close()
    assert now_s() - began_s == pytest.approx(closing_s, abs=0.1)
    await asyncio.gather(leading, succeeding)
    assert leader.calls == ["start", "stop", "next"]
    late = "the election 'name': the term has not ended within stop_timeout_s (1 s), so the client closes without it"
    assert [message.startswith(late) for message in caplog.messages] == [True] * (closing_s == 1)


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_the_end_of_the_block_waits_for_the_clean_up_of_the_work(node, other, is_cancelled: bool) -> None:
    leader = Leader(2)
    async with aio.connect(node.endpoint) as kv:
        leading = asyncio.create_task(Election(kv, "name").lead(leader.work, stop_timeout_s=10))
        await eventually(lambda: leader.calls)
        succeeding = await leader.succeeded_by(other)
        if is_cancelled:
            leading.cancel()
    await asyncio.wait([leading, succeeding])
    assert (leader.calls, leading.cancelled()) == (["start", "stop", "next"], is_cancelled)


async def test_the_leadership_is_renewed_while_the_term_ends(node: FakeNode, kv, other) -> None:
    leader = Leader(25)
    leading = await leader.lead(kv, stop_timeout_s=60)
    succeeding = await leader.succeeded_by(other)
    closing = asyncio.create_task(kv.close())
    while not (await asyncio.wait([closing], timeout=1))[0]:
        node.store.pass_time(1)
    await asyncio.gather(leading, succeeding)
    assert leader.calls == ["start", "stop", "next"]


async def test_stopping_can_finish_its_work_with_the_client(kv, other, caplog) -> None:
    election, items = Election(kv, "name"), Queue(kv, "items")
    await items.put("item")
    claim = items.claim()
    await claim.__aenter__()

    async def stop() -> None:
        async with Lock(kv, "lock"):
            await kv.guarded(election.guard).put("last", "word")
        await claim.__aexit__(None, None, None)

    leader = Leader(0)
    leading = asyncio.create_task(election.lead(leader.start, stop, stop_timeout_s=10))
    await eventually(lambda: leader.calls)
    await kv.close()
    await leading
    assert ([entry.key async for entry in other.scan("") if b"/" not in entry.key], caplog.text) == ([b"last"], "")
    assert await Queue(other, "items").size() == 0


async def test_terms_end_together_and_a_standby_of_the_same_client_does_not_start(node: FakeNode, kv, caplog) -> None:
    quick, slow, slower, standby = Leader(0), Leader(2), Leader(3), Leader(0)
    tasks = [await one.lead(kv, name, stop_timeout_s=10) for one, name in [(quick, "name"), (slow, "a"), (slower, "b")]]
    tasks.append(asyncio.create_task(Election(kv, "name").lead(standby.start, standby.stop, stop_timeout_s=10)))
    await asyncio.sleep(1)
    began_s = now_s()
    await kv.close()
    assert now_s() - began_s == pytest.approx(3, abs=0.1)
    await asyncio.gather(*tasks)
    assert (standby.calls, node.store.machine.keys, caplog.text) == ([], 0, "")


async def test_a_second_close_does_not_prolong_the_wait(kv) -> None:
    leading, began_s = await Leader(9).lead(kv, stop_timeout_s=4), now_s()
    first = asyncio.create_task(kv.close())
    await asyncio.sleep(3)
    await asyncio.gather(first, kv.close())
    assert now_s() - began_s == pytest.approx(4, abs=0.1)
    await leading


async def test_a_cancelled_close_leaves_the_leadership_to_its_work(node: FakeNode, kv) -> None:
    leading = await Leader(9).lead(kv, stop_timeout_s=60)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(kv.close(), 1)
    assert node.store.machine.keys == 1
    await leading
    assert node.store.machine.keys == 0


async def test_work_that_closes_the_client_is_not_waited_for(node: FakeNode, kv) -> None:
    await asyncio.wait_for(Election(kv, "name").lead(kv.close, stop_timeout_s=60), 1)
    assert node.store.machine.keys == 0


async def test_a_close_inside_stop_ends_the_wait_of_the_first_close(kv, caplog) -> None:
    leader = Leader(9)

    async def stop() -> None:
        await kv.close()
        await leader.stop()

    leading = asyncio.create_task(Election(kv, "name").lead(leader.start, stop, stop_timeout_s=5))
    await eventually(lambda: leader.calls)
    await asyncio.wait_for(kv.close(), 1)
    await leading
    assert not caplog.text


@pytest.mark.parametrize(("given", "error"), [(-1, BadRequest), (math.nan, BadRequest), ("1", TypeError)])
async def test_a_wrong_timeout_is_refused_by_its_name(kv, given, error) -> None:
    with pytest.raises(error, match="stop_timeout_s"):
        await Election(kv, "name").lead(list, stop_timeout_s=given)


async def test_a_client_that_is_not_entered_says_so(node: FakeNode) -> None:
    with pytest.raises(RuntimeError, match="not entered"):
        await Election(aio.connect(node.endpoint), "name").lead(list, stop_timeout_s=1)


@pytest.mark.parametrize("closing", ["close", "block"])
@pytest.mark.parametrize("timeout_s", [10, 1])
async def test_the_blocking_client_waits_too(node: FakeNode, other, closing: str, timeout_s: float) -> None:
    kv, open_kv = [await asyncio.to_thread(sync.connect(node.endpoint).__enter__) for _ in range(2)]
    leader = Leader(2)

    def stop() -> None:
        open_kv._running().call(leader.stop())  # Only a wait in a call lets the virtual time pass.

    lead = sync.Election(kv, "name").lead
    leading = asyncio.create_task(asyncio.to_thread(lead, leader.start, stop, stop_timeout_s=timeout_s))
    await eventually(lambda: leader.calls)
    succeeding, began_s = await leader.succeeded_by(other), now_s()
    await asyncio.to_thread(kv.close if closing == "close" else partial(kv.__exit__, None, None, None))
    assert now_s() - began_s == pytest.approx(min(timeout_s, 2), abs=0.1)
    await asyncio.gather(leading, succeeding)
    await asyncio.to_thread(open_kv.close)
    assert leader.calls == ["start", "stop", "next"]


async def test_no_term_begins_while_closing_waits_for_another(kv) -> None:
    first, late = Leader(2), Leader(2)
    leading = await first.lead(kv, stop_timeout_s=10)
    closing = asyncio.create_task(kv.close())
    await asyncio.sleep(1)
    await Election(kv, "late").lead(late.start, late.stop, stop_timeout_s=10)
    await asyncio.gather(leading, closing)
    assert (first.calls, late.calls) == (["start", "stop"], [])
