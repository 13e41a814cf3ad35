"""During a deploy, programs of the previous release and of this one share a queue whose items have keys and times."""

import asyncio
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import count

import pytest

from paxoskv import Queue, QuotaExceeded, ops, sync, testing
from paxoskv.launcher.process import THIS
from paxoskv.recipes.queue import fallback
from scripts.upgrade import PREVIOUS_RELEASE
from tests.released.history import earlier_release
from tests.released.old_program import old_program
from tests.released.only_node import OnlyNode

pytestmark = pytest.mark.cluster

GET = "sync.Queue(kv, 'q').get(60)"
CLAIM = "[stack.enter_context(sync.Queue(kv, 'q', ttl_s=600).claim(60)).value, stack.close()][0]"


@pytest.mark.parametrize("taking", [GET, CLAIM], ids=["get", "claim"])
def test_each_release_takes_what_the_other_has_put_and_starts_nothing_early(taking, tmp_path):
    with testing.node() as node, node.client(timeout_s=60) as kv, old_program(node.endpoints, tmp_path) as old:
        queue, now = sync.Queue(kv, "q"), datetime.now(UTC)
        queue.put("tomorrow", key="later", at=now + timedelta(days=1))
        queue.put("due", key="k", at=now)
        assert old(taking) == b"due"
        old("sync.Queue(kv, 'q').put('from the old one', key='k') and None")
        with queue.claim(60) as item:
            assert (item.key, item.value) == ("k", b"from the old one")
        assert old("[key for key, _ in sync.Queue(kv, 'q').scheduled()]") == ["later"]
        assert queue.size() == 0


def test_a_consumer_of_the_previous_release_goes_on_in_a_pause_and_takes_requeued_items(tmp_path):
    with testing.node() as node, node.client(timeout_s=60) as kv, old_program(node.endpoints, tmp_path) as old:
        queue = sync.Queue(kv, "q", max_attempts=1)
        queue.put("v", key="k")
        with suppress(KeyError), queue.claim(60):
            raise KeyError
        assert (queue.pause(), queue.requeue_parked()) == (True, 1)
        assert old(CLAIM) == b"v"
        assert queue.resume()


async def test_a_queue_works_through_an_upgrade_and_back_and_never_finishes_it(tmp_path, ports):
    node, released = OnlyNode(tmp_path, ports), earlier_release(PREVIOUS_RELEASE, tmp_path / "released")

    async def use(kv):
        queue = Queue(kv, "q")
        await queue.put("plain")
        await queue.put("due", key="k", at=datetime.now(UTC))
        async with queue.claim(60) as item:
            assert {item.value, await queue.get(60)} == {b"plain", b"due"}
        await queue.put_all(["unwanted"] * 40)
        assert (await queue.pause(), len([item async for item in queue.items()])) == (True, 40)
        assert (await queue.clear(), await queue.resume()) == (40, True)

    for build, flags in (released, ["--bootstrap"]), (THIS, []), (released, []):
        async with node.running(build, *flags) as kv:
            await use(kv)
    async with node.running(THIS) as kv:
        waiting = asyncio.create_task(Queue(kv, "waits").get(60))
        await use(kv)
        assert await fallback.is_needed(kv)
        finishing = await asyncio.create_subprocess_exec(*THIS, "upgrade", "finish", "--endpoints", node.endpoint)
        assert await finishing.wait() == 0
        assert not await fallback.is_needed(kv)
        await use(kv)
        await Queue(kv, "waits").put("v")
        assert await waiting == b"v"


@pytest.mark.parametrize("is_old", [True, False], ids=["old node", "new node"])
async def test_items_leave_a_store_that_is_too_full_to_make_the_item_of_a_due_key(is_old, tmp_path, ports):
    build = earlier_release(PREVIOUS_RELEASE, tmp_path / "released") if is_old else THIS
    async with OnlyNode(tmp_path, ports).running(build, "--bootstrap", "--quota-bytes", "2000000") as kv:
        queue = Queue(kv, "q")
        await queue.put_all(["plain"] * 3)
        await queue.put("due", at=datetime.now(UTC))
        # With this comparison, writes use up the part of the reserve that due keys share with small changes.
        as_move, numbers = [ops.absent("other/.queue/waiting/0")], count()
        for size_bytes in 50_000, 1000, 0:
            with suppress(QuotaExceeded):
                while True:
                    await kv.txn(compare=as_move, then=[ops.put(f"other/.queue/{next(numbers)}", bytes(size_bytes))])
        values = []
        while values.count(b"plain") < 3:
            async with queue.claim(60) as item:
                values.append(item.value)
