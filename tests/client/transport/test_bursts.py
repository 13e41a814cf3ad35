"""After a quiet second, the writes of a burst share one test of the connection, and each keeps its own error."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable

import pytest

from paxoskv import aio
from paxoskv.client.transport.session import SILENT_S_MAX
from paxoskv.errors import LoginFailed, Overloaded, Unavailable
from paxoskv.net import protocol
from tests.client.fake import FakeNode, hold, raw, refuse
from tests.support import eventually

pytestmark = pytest.mark.core


async def fall_quiet(kv: aio.Client) -> None:
    await kv.put("k", "v")
    await asyncio.sleep(2 * SILENT_S_MAX)


def burst(kv: aio.Client, count: int = 20) -> asyncio.Future[list[object]]:
    return asyncio.gather(*(kv.put("k", str(number)) for number in range(count)), return_exceptions=True)


async def timed(call: Awaitable[object]) -> tuple[object, float]:
    began_s = asyncio.get_running_loop().time()
    [outcome] = await asyncio.gather(call, return_exceptions=True)
    return outcome, asyncio.get_running_loop().time() - began_s


async def test_a_burst_sends_one_test_and_keeps_its_order(node: FakeNode, kv: aio.Client) -> None:
    await fall_quiet(kv)
    revisions = [result.revision for result in await burst(kv, 300)]
    assert (len(node.received("sync")), revisions) == (1, sorted(revisions))


async def test_no_write_is_sent_before_the_test_has_passed(node: FakeNode, kv: aio.Client) -> None:
    """P25."""
    await fall_quiet(kv)
    node.plan["sync"].append(hold)
    puts = burst(kv)
    await asyncio.sleep(0.1)
    assert len(node.received("put")) == 1
    node.release()
    assert len({result.revision for result in await puts}) == 20


@pytest.mark.parametrize("timeouts_s", [(1, 2, 3), (3, 2, 1), (2, 2, 2)])
async def test_each_write_fails_at_its_own_deadline_with_the_reason(node: FakeNode, kv, timeouts_s) -> None:
    await fall_quiet(kv)
    node.always["sync"] = refuse(protocol.OVERLOADED)
    results = await asyncio.gather(*(timed(kv.with_timeout(timeout_s).put("k", "v")) for timeout_s in timeouts_s))
    assert [(type(error), round(took_s, 1)) for error, took_s in results] == [(Overloaded, one) for one in timeouts_s]


async def test_the_others_go_on_when_the_testing_write_is_cancelled(node: FakeNode, kv: aio.Client) -> None:
    await fall_quiet(kv)
    node.plan["sync"].append(hold)
    first = asyncio.create_task(kv.put("k", "first"))
    puts = burst(kv)
    await eventually(lambda: node.held)
    first.cancel()
    assert len({result.revision for result in await puts}) == 20


async def test_closing_tells_each_waiting_write_that_it_was_not_applied(node: FakeNode, kv: aio.Client) -> None:
    await fall_quiet(kv)
    node.always["sync"] = hold
    puts = burst(kv.with_timeout(60))
    await eventually(lambda: node.held)
    await kv.close()
    assert {(type(error), str(error)) for error in await puts} == {(Unavailable, "not applied: the client was closed")}


async def test_one_refused_login_fails_the_whole_burst(node: FakeNode) -> None:
    node.always["login"] = raw(protocol.OK, "token")
    async with aio.connect(node.endpoint, user="ann", password="secret") as kv:
        await fall_quiet(kv)
        node.always["login"] = raw(protocol.DENIED, "wrong password", 0, 1)
        node.cut()
        errors = await burst(kv)
        assert ({type(error) for error in errors}, len(set(map(id, errors))), node.accepted) == ({LoginFailed}, 20, 2)
