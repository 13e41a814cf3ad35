"""The page names the waiters of a lock and the busiest clients."""

from __future__ import annotations

import asyncio
import os

import pytest

from tests.support import eventually
from tests.web.browser import CHROMIUM
from tests.web.conftest import Stage, enforced, log_in

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]


async def test_the_waiters_of_a_lock_are_named_in_their_order(stage: Stage) -> None:
    waiters = "[...document.querySelectorAll('.waiters li')].map((one) => one.querySelector('a').innerText).join()"
    for number, value in ((5, "holder"), (9, "<b>zoe</b>"), (1, "adam")):
        await stage.kv.put(f"queued/.lock/{number}", value)
    async with stage.tab("#locks?text=queued") as tab:
        await tab.until(f"{waiters} === '<b>zoe</b>,adam'")
        await stage.kv.delete("queued/.lock/5")
        await tab.until(f"{waiters} === 'adam'")
        await stage.kv.put_many({f"queued/.lock/1{number}": "" for number in range(10)})
        await tab.sees("11 clients are waiting")
        await tab.sees("lock --who")
    await stage.kv.delete_range("queued/")


async def test_the_busiest_client_is_named_to_those_who_may_list_clients(stage: Stage) -> None:
    async def flood() -> None:
        while True:
            await root.get("<b>hot</b>")

    async with enforced(stage) as root:
        flooding = asyncio.create_task(flood())
        try:
            async with stage.tab("#clients") as tab:
                await tab.sees("Log in to see this")
                await log_in(tab, "ana")
                await tab.sees("Only users with the role admin")
                await tab.click("#who", "Log out")
                await log_in(tab, "root")

                async def is_named() -> bool:
                    await tab.go(stage.address("#clients", (await stage.cluster.leader()).number))
                    first = await tab.until("document.querySelector('.clients tbody tr').innerText")
                    return f"process {os.getpid()}, user root" in first and "<b>hot</b>" in first

                await eventually(is_named, 120)
                await tab.sees("paxoskv clients list")
                await tab.click("#who", "Log out")
                await tab.misses("hot")
        finally:
            flooding.cancel()
            await asyncio.gather(flooding, return_exceptions=True)
