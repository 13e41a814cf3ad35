"""The client asks its node about the keys of its leases, as seldom as is safe (P27)."""

from __future__ import annotations

import asyncio
import struct

import pytest

from paxoskv.client.renewal.notifications import DELAY_S, QUIET_S
from paxoskv.net import protocol
from tests.client.fake import hold, refuse

pytestmark = pytest.mark.core


@pytest.fixture
async def counts(kv):
    """What the follower has told of the leases 1, 2 and 3, which have as many keys."""
    for lease in (1, 2, 3):
        await kv.put_many({f"{lease}/{key}": "" for key in range(lease)}, lease=await kv.grant(600, id=lease))
    return []


def asked(node):
    payloads = (protocol.decode(payload)[2] for payload in node.received("follow"))
    return [[lease for (lease,) in struct.iter_unpack("<Q", leases)] for leases in payloads]


async def test_a_lease_is_asked_about_after_a_delay_and_again_only_after_a_loss(node, kv, counts):
    follower = kv._state.follower
    for lease in (3, 1):
        follower.follow(lease, counts.append)
    await asyncio.sleep(DELAY_S / 2)
    follower.follow(2, counts.append)
    follower.unfollow(1)
    await asyncio.sleep(3 * DELAY_S)
    await kv.delete("3/0")
    await asyncio.sleep(2.5 * QUIET_S)
    assert (counts, asked(node)) == ([3, 2, 2], [[3], [2], [3], [], []])


async def test_a_lease_that_is_no_longer_followed_hears_nothing_and_the_last_one_ends_the_task(node, kv, counts):
    follower, tasks = kv._state.follower, asyncio.all_tasks()
    node.plan["follow"].append(hold)
    for lease in (1, 2):
        follower.follow(lease, counts.append)
    await asyncio.sleep(2 * DELAY_S)
    follower.unfollow(1)
    node.release()
    await kv.delete("1/0")
    follower.unfollow(2)
    await asyncio.sleep(DELAY_S)
    assert (counts, asked(node), asyncio.all_tasks()) == ([2], [[1, 2]], tasks)
    follower.follow(3, counts.append)
    await asyncio.sleep(2 * DELAY_S)
    assert counts == [2, 3]


@pytest.mark.parametrize("wrong", [refuse(protocol.UNAVAILABLE), refuse(protocol.DENIED)])
async def test_a_question_that_fails_is_asked_again_after_a_pause(node, kv, counts, wrong):
    node.always["follow"] = wrong
    kv._state.follower.follow(2, counts.append)
    await asyncio.sleep(4)
    assert (counts, len(asked(node)) < 100) == ([], True)
    node.always.clear()
    await asyncio.sleep(4)
    assert counts == [2]


async def test_a_node_that_cannot_follow_is_reported_once_for_every_lease(node, kv, counts):
    kv._state.follower.follow(1, counts.append)
    await asyncio.sleep(2 * DELAY_S)
    node.always["follow"] = refuse(protocol.BAD_REQUEST)
    kv._state.follower.follow(2, counts.append)
    await asyncio.sleep(3 * QUIET_S)
    assert (counts, asked(node)) == ([1, None, None], [[1], [2]])
