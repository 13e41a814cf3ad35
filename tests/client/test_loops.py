"""A client works in the event loop that entered it; any other one is told so before anything is sent."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest

from paxoskv import aio, ops
from paxoskv.errors import WrongLoop
from tests.client.fake import FakeNode

pytestmark = pytest.mark.core

CALLS: dict[str, Callable[[aio.Store], Awaitable[Any] | AsyncIterator[Any]]] = {
    "append": lambda kv: kv.append("k", "v"),
    "incr": lambda kv: kv.incr("k"),
    "attach": lambda kv: kv.attach("k", None),
    "cas": lambda kv: kv.cas("k", "v", absent=True),
    "compact": lambda kv: kv.compact(1),
    "backup": lambda kv: kv.backup("unused.db"),
    "count": lambda kv: kv.count(),
    "delete": lambda kv: kv.delete("k"),
    "delete_range": lambda kv: kv.delete_range("k"),
    "get": lambda kv: kv.get("k"),
    "get_many": lambda kv: kv.get_many(["k"]),
    "grant": lambda kv: kv.grant(5),
    "history": lambda kv: kv.history("k"),
    "keep_alive": lambda kv: kv.keep_alive(1),
    "leases": lambda kv: kv.leases(),
    "ls": lambda kv: kv.ls(),
    "put": lambda kv: kv.put("k", "v"),
    "put_all": lambda kv: kv.put_all({"k": "v"}),
    "put_many": lambda kv: kv.put_many({"k": "v"}),
    "range": lambda kv: kv.range(),
    "revoke": lambda kv: kv.revoke(1),
    "scan": lambda kv: kv.scan(),
    "settle": lambda kv: kv.settle(),
    "sorted_range": lambda kv: kv.sorted_range(),
    "status": lambda kv: kv.status(),
    "sync": lambda kv: kv.sync(),
    "time_to_live": lambda kv: kv.time_to_live(1),
    "touch": lambda kv: kv.touch("k", 5),
    "transact": lambda kv: kv.transact(lambda transaction: transaction.get("k")),
    "transfer": lambda kv: kv.transfer(2),
    "finish_upgrade": lambda kv: kv.finish_upgrade(),
    "ttl": lambda kv: kv.ttl("k"),
    "txn": lambda kv: kv.txn(then=[ops.put("k", "v")]),
}
MAKERS: dict[str, Callable[[aio.Store], Awaitable[Any] | AsyncIterator[Any]]] = {
    "observe": lambda kv: kv.observe("k"),
    "observe_range": lambda kv: kv.observe_range("k"),
    "conditional put": lambda kv: kv.put("k", "v", if_absent=True),
    "lease": lambda kv: kv.lease().__aenter__(),
    "watch": lambda kv: kv.watch().__aenter__(),
    "watch from a revision": lambda kv: kv.watch(revision=1).__aenter__(),
    "watch in a loop": lambda kv: aiter(kv.watch(revision=1)),
    "view": lambda kv: kv.scoped("a/").put("k", "v"),
    "lock": lambda kv: aio.Lock(kv, "jobs").acquire(),
}


async def elsewhere(call: Callable[[], Any]) -> None:
    """Make a call in an event loop of another thread, and expect to be refused."""

    async def work() -> None:
        begun = call()
        await (anext(begun) if isinstance(begun, AsyncIterator) else begun)

    with pytest.raises(WrongLoop, match=r"nothing was sent.*paxoskv\.sync"):
        await asyncio.to_thread(asyncio.run, work())


@pytest.mark.parametrize("call", [*CALLS.values(), *MAKERS.values()], ids=[*CALLS, *MAKERS])
async def test_a_call_from_another_loop_is_refused_and_nothing_is_sent(
    node: FakeNode, call: Callable[[aio.Store], Any]
) -> None:
    async with aio.connect(node.endpoint) as kv:
        await elsewhere(lambda: call(kv))
        assert node.payloads == []
        await kv.put("k", "v")


def test_the_table_of_calls_covers_every_client_method() -> None:
    calls = inspect.getmembers(
        aio.Client, lambda one: inspect.iscoroutinefunction(one) or inspect.isasyncgenfunction(one)
    )
    ends = {"open", "close", "aclose"}
    assert {name for name, _ in calls if not name.startswith("_")} - ends == CALLS.keys()


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
async def test_a_call_of_a_client_that_is_not_entered_says_so(call: Callable[[aio.Store], Any]) -> None:
    begun = call(aio.connect("a:1"))
    with pytest.raises(RuntimeError, match="not entered"):
        await (anext(begun) if isinstance(begun, AsyncIterator) else begun)


async def test_open_objects_keep_working_after_a_call_from_another_loop(node: FakeNode) -> None:
    async with aio.connect(node.endpoint) as kv, kv.lease() as lease, kv.watch("k") as watch:
        lock = aio.Lock(kv, "jobs")
        barrier = aio.Barrier(kv, "phase", 1)
        await lock.acquire()
        await barrier.enter()

        async def close() -> None:
            watch.close()

        for call in (watch.next, close, lease.end, lock.release, barrier.leave, lambda: kv.__aexit__(None, None, None)):
            await elsewhere(call)
        await kv.put("k", "v")
        assert (await watch.next()).value == b"v"
        await lock.release()
        await barrier.leave()
        assert not lease.is_lost
