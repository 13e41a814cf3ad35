"""People see which cluster they look at, whether it is live, and where they are in a long list."""

from __future__ import annotations

import asyncio
import json
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

import paxoskv
from paxoskv.version import build
from tests.web.browser import CHROMIUM, PHONE, WIDE, Tab
from tests.web.conftest import Stage, place_of, standing

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]

VIEWS = ("Keys", "Locks", "Jobs", "Queues", "Leases", "Clients", "Overview")


async def test_the_header_and_the_title_name_the_view_the_host_and_the_cluster(stage: Stage) -> None:
    async with stage.tab() as tab:
        await tab.sees(build(), "header")
        cluster = await tab.run("fetch('page/overview').then((answer) => answer.json()).then((one) => one.cluster)")
        assert len(bytes.fromhex(cluster)) == 16, "a hash, and not the token"
        where = f"{stage.address().split('/')[2]} · cluster {cluster[:8]}"
        for view in VIEWS:
            await tab.click("#views a", view)
            await tab.until(f"document.title === '{view} · {where} · paxoskv'")
            await tab.sees(where, "header")


async def test_a_dead_node_stays_in_sight_and_hides_no_failed_job(tmp_path: Path) -> None:
    async with standing(tmp_path, nodes=3) as stage, stage.tab(size=(320, 300)) as tab:
        with pytest.raises(ValueError, match="full"):
            await paxoskv.PeriodicJob(stage.kv, "cleanup", 86400).run(lambda: int("full"))
        for node, warning in ((3, "Node 3 does not answer"), (1, "This node has not answered")):
            stage.cluster.kill(node)
            await tab.sees(warning, "#trouble")
            if node == 3:
                await tab.sees("1 job has failed", "#job-problems")
                await tab.click(".problems a", "Show the jobs")
                await tab.sees("every day", ".holders")
            for view in VIEWS:
                await tab.run(f"location.hash = '{view.lower()}'")
                await tab.sees(view, "#views [aria-current]")
                await tab.until("(scrollTo(0, 1e6), scrollY > 0)")
                await tab.has_in_sight("#trouble .note")


async def turn_two_pages(tab: Tab, row: str, link: str) -> None:
    """Go on by mouse, and then by keyboard to the last page, whose answer is late."""
    name = f"document.querySelector('{row}').textContent"
    first = await tab.until(name)
    await tab.run("[...document.querySelectorAll('.paged :is(li, tr)')].at(-1).scrollIntoView()")
    await tab.click(link)
    second = await tab.until(f"{name} !== {json.dumps(first)} && {name}")
    await tab.has_in_sight(row)
    await tab.has_in_sight(f"{link}:focus")
    await tab.hold("*page/*")
    await tab.press("Enter")
    await tab.until(f"!document.querySelector('{row}')")
    await tab.hold("")
    assert await tab.until(name) not in (first, second)
    await tab.has_in_sight(row)
    await tab.until(f"document.querySelector('{link}:focus[aria-disabled]').href === location.href")


async def test_continue_shows_the_top_of_the_next_page_of_every_list_and_keeps_the_focus(tmp_path: Path) -> None:
    async with standing(tmp_path, nodes=1) as stage, stage.tab() as tab, AsyncExitStack() as held:
        kv = stage.kv
        await kv.put_all({f"keys/{number:03}": "" for number in range(210)})
        await asyncio.gather(*(kv.put("versions", str(number)) for number in range(110)))
        await asyncio.gather(*(paxoskv.PeriodicJob(kv, f"job{number}", 3600).run(list) for number in range(110)))
        await asyncio.gather(*(paxoskv.Queue(kv, f"queue{number}").put("") for number in range(110)))
        locks = (paxoskv.Semaphore(kv, f"lock{number // 2}", 2, ttl_s=600) for number in range(210))
        await asyncio.gather(*map(held.enter_async_context, locks))
        for size in (WIDE, PHONE):
            for place, title, row, link in (
                ("#keys?prefix=keys/", "Keys", ".keys .name", "#next"),
                ("#locks", "Locks", ".holders b", "#next"),
                (place_of("versions"), "Keys", ".history bdi", "#older"),
                ("#jobs", "Jobs", ".holders b", "#next"),
                ("#queues", "Queues", ".queues tbody th", "#next"),
                ("#leases", "Leases", ".holders b", "#next"),
            ):
                await tab.go(stage.address(place), size)
                await tab.sees(title, "#views [aria-current]")
                await tab.until("document.querySelector('#page-after :is(li, tr)')")  # It sets a history's height.
                await turn_two_pages(tab, row, link)


async def test_waiters_and_periods_are_described_in_plain_words(stage: Stage) -> None:
    await stage.kv.put_many({"words/.lock/1": "", "words/.lock/2": ""})
    async with stage.tab("#locks?text=words") as tab:
        await tab.sees("1 client is waiting")
        await stage.kv.delete_range("words/")
        schedules = ["every 3600 s", "every 5400 s", "every 61 s", "every 0.5 s", "0 3 * * *"]
        words = await tab.run(f"import('./page/format.js').then((one) => {schedules}.map(one.scheduleInWords))")
        assert words == ["every hour", "every 90 minutes", "every 61 seconds", "every 0.5 s", "0 3 * * *"]


async def test_a_typed_address_opens_the_key_that_it_names(stage: Stage) -> None:
    keys = ['a"b', "config/db", "new", "abcd", "c++ 100%"]
    await stage.kv.put_many({key: f"value of {key}" for key in keys})
    async with stage.tab() as tab:
        for key in keys:
            await tab.go(stage.address(f"#keys?key={key}"))
            await tab.sees(f"value of {key}", "#entry > pre")
            await tab.click("#entry a", "Close")
            await tab.until("!document.querySelector('#entry')")
        for place in ('#keys?key-id=a"b', '#keys?prefix-id=a"b', "#locks"):
            await tab.go(stage.address(place))
            await tab.until("!document.querySelector('#entry')")
        await tab.sees("Locks", "h1")
    for key in keys:
        await stage.kv.delete(key)


async def test_the_link_of_every_key_opens_that_key(stage: Stage) -> None:
    keys = [b"\x9d\xec", b"\xff", *map(str.encode, ["\ufeffa", "a\r\nb\0", " a+b ", "a&new=1#%2F", "*", "ü😀"])]
    await stage.kv.put_many({key: f"linked {key.hex()}." for key in keys})
    async with stage.tab() as tab:
        for key in keys:
            await tab.go(stage.address("#keys?order=latest"))
            await tab.click(".browser:not(.open) .keys a", f"linked {key.hex()}.")
            await tab.sees(f"linked {key.hex()}.", "#entry > pre")
    for key in keys:
        await stage.kv.delete(key)
