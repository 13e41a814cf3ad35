"""The page asks before it destroys something."""

from __future__ import annotations

import pytest

import paxoskv
from tests.web.browser import CHROMIUM
from tests.web.conftest import Stage, place_of

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]


async def test_deleting_a_folder_names_its_locks_even_one_that_came_meanwhile(stage: Stage) -> None:
    first, second = (paxoskv.Lock(stage.kv, f"asked/locks/{name}", ttl_s=600) for name in ("<b>first", "second"))
    async with stage.tab("#keys?prefix=asked/locks/", "ana") as tab, first:
        await tab.click("#delete-folder")
        await tab.sees("clients hold now: the lock asked/locks/<b>first.", "dialog")
        async with second:
            await tab.click("dialog button", "Delete")
            await tab.sees("the lock asked/locks/second", "dialog")
            await tab.click("dialog button", "Cancel")
            await tab.sees("Nothing was changed", "#notice")
            assert (await stage.kv.count("asked/locks/")).keys == 2


async def test_deleting_a_folder_says_so_if_its_locks_are_unknown(stage: Stage) -> None:
    await stage.kv.put("asked/unknown/a", "")
    async with stage.tab("#keys?prefix=asked/unknown/", "ana") as tab:
        await tab.sees("1 key in all")
        await tab.hold("*page/locks*")
        await tab.click("#delete-folder")
        await tab.sees("This ends any lock in it", "dialog")


async def test_restoring_asks_before_it_replaces_a_value(stage: Stage) -> None:
    for value in ("older", "newer"):
        await stage.kv.put("asked/restored", value)
    async with stage.tab(place_of("asked/restored"), "ana") as tab:
        await tab.click(".history a", "older")
        for answer, value in (("Cancel", "newer"), ("Restore", "older")):
            await tab.click(".restore")
            await tab.sees("will replace the value", "dialog")
            await tab.click("dialog button", answer)
            await tab.sees(value, "#entry > pre")
            assert (await stage.kv.get("asked/restored")).value == value.encode()


async def test_cancel_asks_only_if_something_was_typed(stage: Stage) -> None:
    await stage.kv.put("asked/typed", "old")
    async with stage.tab(place_of("asked/typed"), "ana") as tab:
        await tab.click("#edit")
        await tab.click("#draft button", "Cancel")
        await tab.click("#edit")
        await tab.replace("#draft textarea", "mine")
        for answer in ("Keep editing", "Discard"):
            await tab.click("#draft button", "Cancel")
            await tab.sees("will be lost", "dialog")
            assert await tab.run("document.querySelector('#draft textarea').value") == "mine"
            await tab.click("dialog button", answer)
        await tab.until("document.activeElement.id === 'edit'")
