"""The form of a key gives it a TTL, and takes it away."""

from __future__ import annotations

import pytest

import paxoskv
from tests.web.browser import CHROMIUM, Tab
from tests.web.conftest import Stage, place_of

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]


async def choose(tab: Tab, field: str, label: str) -> None:
    """Select an option. Its list is a window of the browser's own, which the mouse of a test does not reach."""
    found = f"document.querySelector('#draft [name={field}]')"
    at = await tab.until(f"[...{found}.options].findIndex((one) => one.text.startsWith('{label}')) + 1")
    await tab.run(f"{found}.selectedIndex = {at - 1}; {found}.dispatchEvent(new Event('input', {{ bubbles: true }}))")


async def choose_hours(tab: Tab, amount: str) -> None:
    await choose(tab, "kind", "After")
    await tab.replace("[name=amount]", amount)
    await tab.until(f"document.querySelector('[name=amount]').value === '{amount}'")
    await choose(tab, "unit", "hours")


async def saved_hours(stage: Stage, tab: Tab, key: str) -> int | None:
    await tab.click("#draft button:is(.main, .danger)")
    await tab.until("!document.querySelector('#draft') && document.querySelector('#edit')")
    ttl_s = await stage.kv.ttl(key)
    return ttl_s and round(ttl_s / 3600)


async def test_a_key_gets_a_ttl_keeps_it_and_loses_it(stage: Stage) -> None:
    async with stage.tab("#keys?prefix=chosen/a&new=1", "ana") as tab:
        await choose_hours(tab, "2")
        assert await saved_hours(stage, tab, "chosen/a") == 2
        await tab.click("#edit")
        await tab.replace("#draft textarea", "edited")
        assert await saved_hours(stage, tab, "chosen/a") == 2
        await tab.click("#edit")
        await choose(tab, "kind", "Never")
        assert await saved_hours(stage, tab, "chosen/a") is None
        await tab.click("#edit")
        await choose_hours(tab, "4.9")
        assert await saved_hours(stage, tab, "chosen/a") == 5
        assert (await stage.kv.get("chosen/a")).value == b"edited"


async def test_what_is_no_ttl_saves_nothing(stage: Stage) -> None:
    async with stage.tab("#keys?prefix=chosen/wrong&new=1", "ana") as tab:
        for amount in ("0", "9" * 9, "1,5", "9" * 30, "-1", "9" * 10, "9" * 400):
            await choose_hours(tab, amount)
            await tab.click("#draft .main", "Save")
            await tab.sees("at most" if 9 <= len(amount) <= 30 else "a number above 0", ".complaint")
    assert (await stage.kv.get("chosen/wrong")).value is None


async def test_a_new_ttl_is_not_taken_for_saved_because_the_value_is_the_same(stage: Stage) -> None:
    await stage.kv.put("chosen/raced", "same")
    async with stage.tab(place_of("chosen/raced"), "ana") as tab:
        await tab.click("#edit")
        await choose_hours(tab, "2")
        await stage.kv.put("chosen/raced", "same", ttl_s=36_000)
        await tab.click("#draft .main")
        await tab.sees("perhaps not the expiry", "#conflict")
        assert await saved_hours(stage, tab, "chosen/raced") == 2


async def test_a_key_that_has_expired_meanwhile_comes_back_with_the_chosen_ttl(stage: Stage) -> None:
    await stage.kv.put("chosen/gone", "old", ttl_s=600)
    async with stage.tab(place_of("chosen/gone"), "ana") as tab:
        await tab.click("#edit")
        await stage.kv.delete("chosen/gone")
        await tab.click("#draft .main")
        await tab.sees("as a permanent key", "#conflict")
        await choose_hours(tab, "2")
        await tab.sees("Save again to recreate it.", "#conflict")
        assert await saved_hours(stage, tab, "chosen/gone") == 2


async def test_a_key_leaves_its_lease_with_a_warning_and_a_holder_never(stage: Stage) -> None:
    await stage.kv.put("chosen/leased", "", lease=(await stage.kv.grant(600)).lease)
    async with stage.tab(place_of("chosen/leased"), "ana") as tab, paxoskv.Lock(stage.kv, "chosen/held", ttl_s=600):
        await tab.click("#edit")
        await choose_hours(tab, "3")
        await tab.sees("no longer end with its lease", "#draft")
        assert await saved_hours(stage, tab, "chosen/leased") == 3
        (key,) = [entry.key async for entry in stage.kv.scan("chosen/held/")]
        await tab.go(stage.address(place_of(key)))
        await tab.sees("chosen/held/", "#entry h2")
        await tab.click("#edit")
        await tab.until("document.querySelector('#draft') && !document.querySelector('#draft select')")
