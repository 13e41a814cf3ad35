"""The page makes no key permanent without asking."""

from __future__ import annotations

import pytest

import paxoskv
from tests.support import eventually
from tests.web.browser import CHROMIUM
from tests.web.conftest import Stage, place_of

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]


async def test_restoring_asks_about_the_ttl_only_if_it_would_be_lost(stage: Stage) -> None:
    for value in ("first", "second"):
        await stage.kv.put("ttl/restored", value, ttl_s=3600)
    async with stage.tab(place_of("ttl/restored"), "ana") as tab:
        await tab.sees("with a TTL", ".history")
        await tab.click(".history a", "first")
        await tab.click(".restore")
        await tab.click("dialog button", "Restore")
        await tab.sees("restored", "#notice")  # a late notice would replace the next one
        await tab.sees("first", "#entry > pre")
        assert await stage.kv.ttl("ttl/restored")
        await tab.click("#delete")
        await tab.sees("but without its TTL", "dialog")
        await tab.click("dialog .danger")
        await tab.sees("Deleted", "#notice")
        await tab.sees("does not exist", "#entry")
        for answer, notice, stored in (("Cancel", "Nothing was", None), ("Make permanent", "restored", b"first")):
            await tab.click(".restore")
            await tab.sees("it will never expire", "dialog")
            await tab.click("dialog button", answer)
            await tab.sees(notice, "#notice")
            assert (await stage.kv.get("ttl/restored")).value == stored


async def test_every_way_to_save_an_expired_key_asks_first(stage: Stage) -> None:
    async def is_gone() -> bool:
        return (await stage.kv.get("ttl/saved")).value is None

    async def asks(button: str) -> None:
        await tab.click("#draft button", button)
        await tab.sees("Make this key permanent?", "dialog")
        await tab.click("dialog button", "Cancel")
        await tab.sees("Nothing was changed", "#draft")
        assert await is_gone()

    await stage.kv.put("ttl/saved", "old", ttl_s=3600)
    async with stage.tab(place_of("ttl/saved"), "ana") as tab:
        await tab.click("#edit")
        await tab.replace("textarea", "mine")
        for button in ("Save", "Overwrite"):
            await stage.kv.put("ttl/saved", f"before {button}", ttl_s=3600)
            await tab.click("#draft button", button)
            await tab.sees(f"before {button}", "#conflict")
        await stage.kv.touch("ttl/saved", 0.1)
        await eventually(is_gone, 60)
        await asks("Force overwrite")
        await tab.click("#draft button", "Overwrite")
        await tab.sees("as a permanent key, without its TTL", "#conflict")
        await asks("Save")
        await tab.click("#draft button", "Discard")
        await tab.click("#edit", "Create")
        await asks("Save")


@pytest.mark.parametrize("recipe", [paxoskv.Lock, paxoskv.Registration])
async def test_the_key_of_a_holder_is_not_brought_back(stage: Stage, recipe) -> None:
    async with stage.tab("", "ana") as tab:
        async with recipe(stage.kv, "departed", value="here", ttl_s=600):
            (key,) = [entry.key async for entry in stage.kv.scan("departed/")]
            await tab.go(stage.address(place_of(key)))
            await tab.click("#edit")
        for where in ("#conflict", "#draft .complaint"):
            await tab.click("#draft .main", "Save")
            await tab.sees("cannot be brought back", where)
        await tab.click("#draft button", "Discard")
        await tab.sees("This key does not exist", "#entry")
        await tab.click(".history a", "with a lease")
        await tab.sees("cannot be brought back", ".version")
        assert await tab.run("document.querySelectorAll('.restore, #edit').length") == 0
        assert (await stage.kv.get(key)).value is None
