"""The page shows a queue before an upgrade is finished, and none of its buttons rules out the way back."""

import asyncio

import aiohttp
import pytest

from paxoskv import Queue
from paxoskv.launcher.process import THIS
from paxoskv.recipes.queue import fallback
from paxoskv.web.entry_encoding import to_id
from scripts.upgrade import PREVIOUS_RELEASE
from tests.released.history import earlier_release
from tests.released.only_node import OnlyNode
from tests.support import LOOPBACK
from tests.web.conftest import PASSWORD, _people
from tests.web.queues import park

pytestmark = pytest.mark.cluster


async def test_the_page_changes_a_queue_only_after_the_upgrade_is_finished(tmp_path, ports):
    async def post(**sent):
        async with session.post("/page/queue", json={"id": to_id(b"q"), **sent}) as response:
            return response.status, "`paxoskv upgrade finish`" in await response.text()

    async def shown():
        async with session.get("/page/queue", params={"id": to_id(b"q")}) as response:
            found = await response.json()
            return len(found["items"]), found["may_change"], found["awaits_upgrade"]

    node, http = OnlyNode(tmp_path, ports), f"{LOOPBACK}:{ports.take(1)[0]}"
    async with node.running(earlier_release(PREVIOUS_RELEASE, tmp_path / "released"), "--bootstrap") as kv:
        await park(kv, "q", key="k")
    async with (
        node.running(THIS, "--listen-http", http) as kv,
        aiohttp.ClientSession(f"http://{http}", cookie_jar=aiohttp.CookieJar(unsafe=True)) as session,
    ):
        await _people(kv)
        async with session.post("/page/login", json={"user": "ana", "password": PASSWORD}) as response:
            assert response.status == 200
        answers = [await post(action=action) for action in ("pause", "resume", "requeue", "discard", "empty")]
        answers += [await post(action="discard", number="1"), await post(action="discard", key="k")]
        assert await fallback.is_needed(kv)
        assert (set(answers), await shown()) == ({(400, True)}, (1, False, True))
        finishing = await asyncio.create_subprocess_exec(*THIS, "upgrade", "finish", "--endpoints", node.endpoint)
        assert await finishing.wait() == 0
        assert (await shown(), await post(action="requeue")) == ((1, True, False), (200, False))
        assert await Queue(kv, "q").get(60) == b"bad"
