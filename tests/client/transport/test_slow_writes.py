"""A lock with the default TTL survives a cluster whose writes take seconds."""

import asyncio

import pytest

import paxoskv
from paxoskv.net import protocol
from tests.client.fake import FakeNode

pytestmark = pytest.mark.core


def slow_down(node: FakeNode, write_s: float) -> None:
    """Delay all writes, and send signs of life meanwhile, as a real node does."""
    loop, on_request = asyncio.get_running_loop(), node.on_request

    def delay(connection, payload):
        if protocol.decode(payload)[0] != protocol.WRITE:
            on_request(connection, payload)
            return
        loop.call_later(write_s, on_request, connection, payload)
        for half_seconds in range(int(2 * write_s)):
            loop.call_later(half_seconds / 2, node.point_to, node)

    node.on_request = delay


async def test_a_lock_is_kept_although_two_renewals_in_a_row_take_longer_than_its_ttl(node: FakeNode) -> None:
    async with paxoskv.connect(node.endpoint) as kv, paxoskv.Lock(kv, "lock") as lock:
        slow_down(node, 6.0)
        await asyncio.sleep(40)
        assert not lock.lost.is_set()
        assert node.accepted == 1


async def test_opening_the_session_does_not_use_up_the_ttl_of_the_first_lock(node: FakeNode) -> None:
    slow_down(node, 4.0)
    async with paxoskv.connect(node.endpoint, timeout_s=30) as kv, paxoskv.Lock(kv, "lock") as lock:
        await asyncio.sleep(20)
        assert not lock.lost.is_set()


async def test_no_renewal_of_a_lost_lease_is_sent_after_an_outage(node: FakeNode) -> None:
    async with paxoskv.connect(node.endpoint) as kv:
        lease = await kv.lease(10).__aenter__()
        await node.stop()
        await lease.lost.wait()
        node.payloads.clear()
        await node.start()
        await asyncio.sleep(5)
        assert not node.payloads


async def test_the_answer_to_a_renewal_does_not_confirm_a_later_one(node: FakeNode) -> None:
    """P24. Renewals leave after 3 s and 6 s. Only the first is answered by 8 s, and the second may never arrive."""
    async with paxoskv.connect(node.endpoint) as kv, kv.lease(9) as lease:
        slow_down(node, 4.0)
        await asyncio.sleep(8)
        assert lease.left_s == pytest.approx(3 + 9 - 8, abs=0.5)
