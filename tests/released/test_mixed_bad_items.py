"""A consumer of the previous release goes on with the items and keys whose runs have failed in this one."""

from contextlib import suppress

import pytest

from paxoskv import Park, Queue, Retry
from paxoskv.launcher.process import THIS
from scripts.upgrade import PREVIOUS_RELEASE
from tests.released.history import earlier_release
from tests.released.old_program import old_program
from tests.released.only_node import OnlyNode

pytestmark = pytest.mark.cluster

CLAIM = "[stack.enter_context(sync.Queue(kv, 'q', ttl_s=600).claim(60)).value, stack.close()][0]"


async def leave(queue, error):
    with suppress(type(error)):
        async with queue.claim(60) as item:
            raise error
    return item


@pytest.mark.parametrize("is_old", [True, False], ids=["old node", "new node"])
async def test_an_old_consumer_takes_a_suspect_and_goes_on_with_a_schedule(is_old, tmp_path, ports):
    build = earlier_release(PREVIOUS_RELEASE, tmp_path / "released") if is_old else THIS
    node = OnlyNode(tmp_path, ports)
    async with node.running(build, "--bootstrap") as kv:
        with old_program(node.endpoint, tmp_path) as old:
            queue = Queue(kv, "q", ttl_s=600)
            await queue.put("suspect")
            for error in SystemExit(), SystemExit(), Retry(after_s=0):
                await leave(queue, error)
            assert old(CLAIM) == b"suspect"
            await queue.put("cron", key="k", cron="* * * * * *")
            await leave(queue, Park("first"))
            latest = await leave(queue, Park("latest"))
            assert old(CLAIM) == b"cron"
            assert old("[item.error for item in sync.Queue(kv, 'q').parked()]") == ["latest"]
            assert old(f"sync.Queue(kv, 'q').requeue({latest.number})")
            assert old("sync.Queue(kv, 'q').remove('k')")
            assert (await leave(queue, Park("again"))).number == latest.number
            assert [item.error async for item in queue.parked()] == ["again"]
