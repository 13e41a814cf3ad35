"""The user goes on working while the page waits for an answer."""

from __future__ import annotations

import pytest

from tests.web.browser import CHROMIUM, Tab
from tests.web.conftest import PASSWORD, Stage, log_in, place_of

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]

CHANGES = "*page/key"


async def begin_to_save(tab: Tab, value: str) -> None:
    await tab.replace("#draft textarea", value)
    await tab.hold(CHANGES)
    await tab.click("#draft .main")
    await tab.sees("Saving", "#draft")


async def finish_saving(tab: Tab) -> None:
    await tab.hold("")
    await tab.misses("Saving", "#draft")


async def has_focus(tab: Tab, selector: str) -> bool:
    return await tab.run(f"document.activeElement.matches('{selector}')")


async def buttons(tab: Tab, where: str) -> list[str]:
    return await tab.run(f"[...document.querySelectorAll('{where} button:enabled')].map((one) => one.innerText)")


@pytest.mark.parametrize(("second", "value"), [("b", "next"), ("b", "first"), ("a", "next")])
async def test_the_next_save_goes_to_the_key_that_the_form_shows(stage: Stage, second: str, value: str) -> None:
    folder = f"late/{second}-{value}/"
    async with stage.tab("#keys?new=1", "ana") as tab:
        await tab.replace("#draft input", folder + "a")
        await begin_to_save(tab, "first")
        await tab.replace("#draft input", folder + second)
        await tab.replace("#draft textarea", value)
        await finish_saving(tab)
        assert await has_focus(tab, "#draft textarea")
        await tab.click("#draft .main")
        await tab.sees(value, "#entry pre.value")
    stored = {entry.key.decode(): entry.value.decode() async for entry in stage.kv.scan(folder)}
    assert stored == {folder + "a": "first"} | {folder + second: value}


async def test_a_refused_save_is_reported_although_the_form_names_another_key(stage: Stage) -> None:
    await stage.kv.put("late/taken", "theirs")
    async with stage.tab("#keys?new=1", "ana") as tab:
        await tab.replace("#draft input", "late/taken")
        await begin_to_save(tab, "mine")
        await tab.replace("#draft input", "late/free")
        await finish_saving(tab)
        assert "late/taken: Not saved" in await tab.run("document.querySelector('.complaint').innerText")


async def test_nothing_offers_to_discard_a_value_that_is_being_saved(stage: Stage) -> None:
    async with stage.tab("#keys?prefix=late/sent&new=1", "ana") as tab:
        await begin_to_save(tab, "mine")
        assert await buttons(tab, ":is(header, #draft)") == ["Saving …"]
        await finish_saving(tab)
        await tab.until("document.activeElement.id === 'edit'")
        assert await buttons(tab, "header") == ["Log out ana"]


async def test_a_login_that_was_sent_cannot_be_cancelled(stage: Stage) -> None:
    async with stage.tab() as tab:
        await tab.click("#who", "Log in")
        await tab.replace("[name=user]", "ana")
        await tab.replace("[name=password]", PASSWORD)
        await tab.hold("*page/login")
        await tab.press("Enter")
        await tab.sees("Logging in", "dialog")
        await tab.press("Escape")
        await tab.run("new Promise((resume) => setTimeout(resume))")  # a redraw that is due comes first
        assert await buttons(tab, "dialog[open]") == ["Logging in …"]
        await tab.hold("")
        await tab.sees("Log out ana", "#who")


@pytest.mark.parametrize(("has_conflict", "chosen"), [(False, "#search"), (True, "#draft textarea")])
async def test_the_answer_to_a_save_leaves_the_focus_alone(stage: Stage, has_conflict: bool, chosen: str) -> None:
    await stage.kv.put("late/focus", "old")
    async with stage.tab(place_of("late/focus"), "ana") as tab:
        await tab.click("#edit")
        await begin_to_save(tab, "mine")
        if has_conflict:
            await stage.kv.put("late/focus", "theirs")
        await tab.click(chosen)
        await finish_saving(tab)
        await tab.sees("theirs" if has_conflict else "mine", "#entry pre")
        assert await has_focus(tab, chosen)


async def test_a_row_keeps_the_focus_when_a_closed_form_is_saved(stage: Stage) -> None:
    await stage.kv.put("late/closed/a", "old")
    async with stage.tab(place_of("late/closed/a") + "&prefix=late/closed/", "ana") as tab:
        await tab.click("#edit")
        await begin_to_save(tab, "mine")
        await tab.click("#entry a", "Close")
        await tab.until("document.activeElement.matches('.keys a')")
        await tab.hold("")
        await tab.misses("Not saved yet")
        assert await has_focus(tab, ".keys a")


@pytest.mark.parametrize(("has_conflict", "notice"), [(False, "Deleted"), (True, "Nothing was changed")])
async def test_the_answer_to_a_deletion_leaves_the_focus_alone(stage: Stage, has_conflict: bool, notice: str) -> None:
    await stage.kv.put("late/deleted", "old")
    async with stage.tab(place_of("late/deleted"), "ana") as tab:
        await tab.click("#delete")
        await tab.hold(CHANGES)
        await tab.click("dialog .danger")
        if has_conflict:
            await stage.kv.put("late/deleted", "theirs")
        await tab.click("#search")
        await tab.hold("")
        assert notice in await tab.until("document.querySelector('#notice:not(:empty), dialog[open]').innerText")
        assert await has_focus(tab, "#search")
    assert (await stage.kv.get("late/deleted")).value == (b"theirs" if has_conflict else None)


async def test_a_late_list_leaves_the_focus_alone(stage: Stage) -> None:
    await stage.kv.put("late/list/folder/leaf", "")
    async with stage.tab("#keys?prefix=late/list/") as tab:
        await tab.sees("folder", ".keys")
        await tab.hold("*page/keys*")
        await tab.click(".keys a")
        await tab.sees("folder", ".folders")
        await tab.press("/")
        await tab.hold("")
        await tab.sees("leaf", ".keys")
        assert await has_focus(tab, "#search")


async def test_the_list_and_a_draft_stay_when_the_page_learns_its_user(stage: Stage) -> None:
    await stage.kv.put("late/user", "old")
    async with stage.tab(user="ana") as tab:
        await tab.sees("Log out ana", "#who")
        await tab.hold("*page/who*")
        await tab.go(stage.address("?reloaded" + place_of("late/user")))
        await tab.click("#edit")
        await tab.replace("#draft textarea", "mine")
        await tab.until("window.row = document.querySelector('.keys a')")
        await tab.hold("")
        await tab.sees("Log out ana", "#who")
        assert await tab.run("[row.isConnected, document.activeElement.value]") == [True, "mine"]


async def test_a_draft_can_be_saved_after_the_login_form_has_replaced_its_question(stage: Stage) -> None:
    await stage.kv.put("late/question", "old", ttl_s=600)
    async with stage.tab(place_of("late/question"), "ana") as tab:
        await tab.click("#edit")
        await tab.replace("#draft textarea", "mine")
        await stage.kv.delete("late/question")
        await tab.click("#draft .main")
        await tab.sees("Save again", "#conflict")
        await tab.click("#draft .main")
        await tab.sees("Make this key permanent?", "dialog")
        await tab.call("Network.clearBrowserCookies")
        await tab.replace("[name=user]", "ana")
        await tab.replace("[name=password]", PASSWORD)
        await tab.press("Enter")
        await tab.sees("Discard my edit", "#draft")
        assert await buttons(tab, "#draft .actions") == ["Save", "Discard my edit"]


async def test_a_value_that_is_typed_back_during_a_save_survives_closing_the_form(stage: Stage) -> None:
    await stage.kv.put("late/back", "old")
    async with stage.tab(place_of("late/back"), "ana") as tab:
        await tab.click("#edit")
        await begin_to_save(tab, "mistake")
        await tab.replace("#draft textarea", "old")
        await tab.click("#entry a", "Close")
        await tab.until("!document.querySelector('#entry')")
        await tab.hold("")
        await tab.sees("was saved", "#notice")
        assert "Not saved yet" in await tab.run("document.body.innerText")


async def test_force_overwrite_keeps_the_focus_while_it_saves(stage: Stage) -> None:
    await stage.kv.put("late/forced", "old")
    async with stage.tab(place_of("late/forced"), "ana") as tab:
        await tab.click("#edit")
        await tab.replace("#draft textarea", "mine")
        for button, theirs in (("Save", "second"), ("Overwrite", "third")):
            await stage.kv.put("late/forced", theirs)
            await tab.click("#draft button", button)
            await tab.sees(theirs, "#conflict")
        await tab.hold(CHANGES)
        await tab.click("#draft button", "Force overwrite")
        await tab.sees("Saving", "#draft")
        assert await has_focus(tab, "#draft .danger:enabled")
        await finish_saving(tab)


async def test_the_form_of_a_new_key_gets_the_focus_after_a_login(stage: Stage) -> None:
    async with stage.tab("#keys?new=1") as tab:
        await log_in(tab, "ana")
        await tab.sees("A new key", "#entry")
        assert await has_focus(tab, "#draft input")
