"""A cluster that is slow for a while, or far away, is not overloaded. The window must not make its writes fail."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from paxoskv import Client, aio
from paxoskv.net import protocol
from tests.client import serving
from tests.client.fake import FakeConnection, FakeNode, Request, hold, refuse, serve

pytestmark = pytest.mark.core

VALUE = bytes(1_000_000)


def delay_puts(node: FakeNode, delay_s: Callable[[float], float]) -> None:
    """Answer each put after `delay_s(seconds since this call)`."""
    loop = asyncio.get_running_loop()
    began_s = loop.time()

    def answer_later(connection: FakeConnection, request: Request) -> None:
        loop.call_later(delay_s(loop.time() - began_s), serve, connection, request)

    node.always["put"] = answer_later


async def failures(*clients: Client, value: bytes = VALUE) -> int:
    """Start one put for each argument, and return how many have failed."""
    ends = await asyncio.gather(*(kv.put("key", value) for kv in clients), return_exceptions=True)
    return sum(isinstance(end, Exception) for end in ends)


@pytest.mark.parametrize(("count", "size_bytes"), [(12, len(VALUE)), (400, 20_000)])
async def test_waiting_writes_use_the_time_that_an_outage_has_left(kv: Client, node: FakeNode, count, size_bytes):
    delay_puts(node, lambda now_s: max(0.01, 0.6 - now_s))
    assert await failures(*[kv.with_timeout(1)] * count, value=bytes(size_bytes)) == 0


async def test_a_timeout_in_an_outage_makes_no_other_write_fail(kv: Client, node: FakeNode):
    delay_puts(node, lambda now_s: max(0.01, 0.8 - now_s))
    assert await failures(*[kv] * 6, kv.with_timeout(0.7), *[kv.with_timeout(1)] * 6) == 1


async def test_a_short_timeout_in_a_slowdown_makes_no_write_with_a_longer_one_fail(kv: Client, node: FakeNode):
    """One answer arrives while the impatient write waits, so this is no outage. The others have 0.3 s to spare."""
    loop = asyncio.get_running_loop()
    node.plan["put"].append(lambda *request: loop.call_later(0.62, serve, *request))
    delay_puts(node, lambda now_s: max(0.001, 0.68 - now_s))
    patient = asyncio.create_task(failures(*[kv.with_timeout(1)] * 20))
    await asyncio.sleep(0.6)
    assert await failures(kv.with_timeout(0.06)) == 1
    assert await patient == 0


@pytest.mark.parametrize(("timeout_s", "sent"), [(1.2, 3), (60, 7)])
async def test_a_timeout_halves_the_limit_only_for_writes_with_similar_timeouts(kv, node: FakeNode, timeout_s, sent):
    """The node still works on writes that have timed out. Many clients that replaced them all would keep it behind."""
    node.plan["put"].append(serve)
    node.always["put"] = hold
    impatient = asyncio.create_task(failures(*[kv.with_timeout(1)] * 6))
    await asyncio.sleep(0.1)
    later = asyncio.create_task(failures(*[kv.with_timeout(timeout_s)] * 10))
    assert await impatient == 5
    await asyncio.sleep(0.05)
    assert len(node.held) - 5 == sent
    later.cancel()


async def test_a_write_does_not_give_way_to_one_with_a_longer_timeout(kv: Client, node: FakeNode):
    delay_puts(node, lambda _: 0.3)
    assert await failures(*[kv.with_timeout(1)] * 10, kv.with_timeout(60)) == 0


async def test_writes_still_overlap_after_the_disks_have_become_slow(kv: Client, node: FakeNode):
    await kv.put("key", VALUE)
    delay_puts(node, lambda _: 0.7)
    assert [await failures(*[kv] * 12) for _ in range(2)] == [0, 0]


async def test_the_window_grows_after_the_disks_have_become_slow(kv: Client, node: FakeNode):
    await kv.put("key", VALUE)
    delay_puts(node, lambda _: 0.7)
    assert await failures(*[kv.with_timeout(2.2)] * 24) == 0


async def test_the_window_grows_when_a_distant_leader_follows_a_near_one(kv: Client, node: FakeNode, monkeypatch):
    await kv.put("key", VALUE)
    monkeypatch.setattr(serving, "BALLOT", (8, 1))
    delay_puts(node, lambda _: 0.4)
    assert await failures(*[kv.with_timeout(1.5)] * 24) == 0


async def test_a_follower_that_refuses_large_writes_is_left_only_when_it_serves_none(trio: list[FakeNode]):
    """The leader is out of reach. A move to the other follower would send all open writes again."""
    leader, busy, other = trio
    await leader.stop()
    async with aio.connect([busy.endpoint, other.endpoint]) as kv:
        await kv.put("key", VALUE)
        if other.received("put"):
            busy, other = other, busy
        for _ in range(8):
            busy.plan["put"].append(refuse(protocol.OVERLOADED, 400))
            await kv.put("key", VALUE)
        assert not other.received("put")
        busy.always["put"] = refuse(protocol.OVERLOADED, 400)
        await kv.put("key", VALUE)
        assert other.received("put")


async def test_a_write_with_a_short_timeout_makes_no_other_write_fail(kv: Client, node: FakeNode):
    delay_puts(node, lambda _: 0.7)
    assert await failures(kv.with_timeout(0.6), *[kv.with_timeout(2.2)] * 30) == 1


async def test_a_burst_that_has_timed_out_in_an_outage_succeeds_when_it_is_repeated(kv: Client, node: FakeNode):
    delay_puts(node, lambda now_s: 0.9 if now_s < 0.5 else 0.3)
    assert [await failures(*[kv.with_timeout(0.8)] * 12) for _ in range(2)] == [12, 0]


async def test_a_refusal_makes_no_write_give_way_to_a_later_one(kv: Client, node: FakeNode):
    await kv.put("key", VALUE)
    delay_puts(node, lambda _: 0.3)
    node.plan["put"].append(refuse(protocol.OVERLOADED, 20))
    assert await failures(*[kv.with_timeout(1.4)] * 15, kv.with_timeout(60)) == 0


@pytest.mark.parametrize(("count", "size_bytes"), [(20, len(VALUE)), (400, 50_000)])
async def test_a_burst_to_a_distant_cluster_takes_one_round_trip(kv: Client, node: FakeNode, count, size_bytes):
    """One more round trip opens the session."""
    delay_puts(node, lambda _: 0.4)
    node.always["open"] = node.always["put"]
    assert await failures(*[kv.with_timeout(1)] * count, value=bytes(size_bytes)) == 0


async def test_a_stream_of_writes_loses_only_those_that_time_out_in_an_outage(kv: Client, node: FakeNode):
    delay_puts(node, lambda now_s: max(0.02, 0.89 - now_s))

    async def fails(start_s: float) -> int:
        await asyncio.sleep(start_s)
        return await failures(kv.with_timeout(0.6))

    assert await asyncio.gather(*(fails(at / 30) for at in range(40))) == [1] * 9 + [0] * 31


async def test_no_write_overtakes_the_end_of_the_first_burst_to_a_distant_cluster(kv: Client, node: FakeNode):
    """The end of the burst waits in the window until the session is open. It must not lose a round trip after that."""
    loop = asyncio.get_running_loop()
    delay_puts(node, lambda _: 0.4)
    node.always["open"] = node.always["put"]
    node.always["sync"] = lambda *request: loop.call_later(0.5, serve, *request)

    burst = [asyncio.create_task(kv.put("key", bytes(50_000))) for _ in range(150)]
    await burst[0]
    await asyncio.gather(kv.put("key", "last"), *burst)

    assert (await kv.get("key")).value == b"last"
    assert not node.received("sync")


async def test_a_refused_write_is_retried_until_its_deadline_although_others_time_out(kv: Client, node: FakeNode):
    node.plan["put"].append(serve)
    node.always["put"] = refuse(protocol.OVERLOADED, 20)
    loop = asyncio.get_running_loop()
    began_s = loop.time()

    async def failed_after_s(timeout_s: float) -> float:
        assert await failures(kv.with_timeout(timeout_s))
        return loop.time() - began_s

    timeouts_s = [1.0, 1.1, 1.2] * 4
    _, *ends_s = await asyncio.gather(kv.put("key", VALUE), *map(failed_after_s, timeouts_s))
    assert ends_s == pytest.approx(timeouts_s, abs=0.02)


async def test_an_upload_that_never_pauses_follows_disks_that_become_slow(kv: Client, node: FakeNode):
    """The delay looks like a queue. At the lowest limit, the upload would take a minute."""
    delay_puts(node, lambda now_s: 0.01 if now_s < 0.02 else 0.7)
    assert await failures(*[kv.with_timeout(25)] * 450, value=bytes(200_000)) == 0


async def test_a_client_keeps_its_share_of_a_cluster_that_others_keep_busy(kv: Client, node: FakeNode):
    """The queue is not this client's, so it stays however little the client sends."""
    delay_puts(node, lambda now_s: 0.1 if now_s < 0.05 else 0.9)

    async def write() -> int:
        return sum([await failures(kv) for _ in range(8)])

    assert await asyncio.gather(*(write() for _ in range(8))) == [0] * 8


async def test_a_queue_that_keeps_growing_stays_in_the_client(kv: Client, node: FakeNode):
    """A slow link refuses nothing, and all other calls have to wait for the bytes that it has taken."""
    delays_s, free_s = [], 0.0

    def ten_a_second(now_s: float) -> float:
        nonlocal free_s
        free_s = max(free_s, now_s) + 0.1
        delays_s.append(free_s - now_s)
        return delays_s[-1]

    async def fails(start_s: float) -> int:
        await asyncio.sleep(start_s)
        return await failures(kv.with_timeout(60), value=bytes(200_000))

    delay_puts(node, ten_a_second)
    assert not any(await asyncio.gather(*(fails(at / 40) for at in range(130))))
    assert delays_s[-1] < max(delays_s) / 2
