"""What people type on the page is lost nowhere, and changes the key that they mean and no other."""

from __future__ import annotations

import asyncio
import json
import os
import time

import pytest

import paxoskv
from paxoskv.kv.recipe_keys import backup_job
from tests.web.browser import CHROMIUM
from tests.web.conftest import Stage

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]


async def value(stage: Stage, key: str) -> bytes | None:
    return (await stage.kv.get(key)).value


async def test_a_new_key_whose_name_is_changed_leaves_the_other_one_alone(stage: Stage) -> None:
    await stage.kv.put("new/a", "old")
    async with stage.tab("#keys?prefix=other/&new=1", "ana") as tab:
        await tab.until("document.querySelector('#draft input').value === 'other/'")
        await tab.run("location.hash = '#keys?prefix=new/'")
        await tab.sees("a", ".keys")
        await tab.click("#new")
        await tab.until("document.querySelector('#draft input').value === 'new/'")
        await tab.replace("#draft input", "new/a")
        await tab.replace("#draft textarea", "mine")
        await tab.click("#draft .main")
        await tab.sees("old", "#draft .theirs")
        await tab.sees("a key with this name already exists", "#conflict")
        await tab.click("#draft input")
        await tab.press("Enter")  # This must not overwrite it.
        await tab.replace("#draft input", "new/b")
        await tab.misses("already exists")
        await tab.click("#draft .main")
        await tab.sees("mine", "#entry pre")
        assert (await value(stage, "new/a"), await value(stage, "new/b")) == (b"old", b"mine")
        await tab.until("document.activeElement.id === 'edit'")  # the focus returns to where it was


async def test_a_lock_shows_its_process_and_is_freed_after_a_question(stage: Stage) -> None:
    lock = paxoskv.Lock(stage.kv, "stuck", ttl_s=600)
    await lock.acquire()
    async with stage.tab("#locks?text=stuck", "ana") as tab:
        await tab.sees(f"process {os.getpid()}", ".holder")
        await tab.click(".holder button", "Free")
        await tab.sees("may still be working", "#dialog")
        assert lock.is_held
        await tab.click("#dialog .danger")
        await asyncio.wait_for(lock.lost.wait(), 60)
    with pytest.raises(paxoskv.LeaseLost):
        await lock.release()


async def test_a_job_is_paused_resumed_rerun_and_forgotten(stage: Stage) -> None:
    with pytest.raises(ValueError, match="full"):
        await paxoskv.PeriodicJob(stage.kv, "<i>managed", 3600).run(lambda: int("<b>full</b>"))
    async with stage.tab("#jobs?text=managed", "ana") as tab:
        await tab.sees("<i>managed", ".holders")
        await tab.click(".holders button", "Pause")
        await tab.sees("paused", ".holders")
        await tab.click(".holders button", "Resume")
        await tab.sees("<b>full</b>", ".holders")
        await tab.click(".holders button", "Rerun")
        await tab.click("#dialog .danger")
        await tab.sees("It is due again")
        assert await value(stage, "<i>managed/.job.done/again") == b""
        await tab.click(".holders button", "Forget")
        await tab.click("#dialog .danger")
        await tab.sees("No job was found")


async def test_the_buttons_of_the_backups_say_that_they_do_not_reach_the_schedule(stage: Stage) -> None:
    await stage.kv.put(backup_job.KEY, backup_job.record_after(b"", backup_job.Run(1, "host", 7, ""), time.time()))
    async with stage.tab(f"#jobs?text={backup_job.NAME.decode()}", "ana") as tab:
        for button, warning, answer in [
            ("Rerun", "starts no backup", "No backup was started"),
            ("Pause", "only its alarm paused", "Only the alarm is paused"),
            ("Forget", "until the next scheduled backup", "No job was found"),
        ]:
            await tab.click(".holders button", button)
            await tab.sees(warning, "#dialog")
            await tab.sees("paxoskv-backup.timer", "#dialog")
            await tab.click("#dialog .danger")
            await tab.sees(answer)


async def test_typed_text_waits_while_people_look_elsewhere(stage: Stage) -> None:
    await stage.kv.put_many({"draft/a": "1", "draft/b": "1"})
    async with stage.tab("#keys?prefix=draft/", "ana") as tab:
        await tab.click(".keys a", "a")
        await tab.click("#edit")
        await tab.replace("#draft textarea", "typed")
        await tab.click(".keys a", "b")
        await tab.sees("draft/b", "#entry h2")
        await tab.sees("Not saved yet: draft/a", ".note")
        await tab.press("/")
        await tab.type("b")
        await tab.sees("1 key found")
        await tab.click(".note a", "draft/a")
        await tab.until("document.querySelector('#draft textarea').value === 'typed'")
        await tab.click("#who", "Log out")
        await tab.sees("will be lost", "dialog")
        await tab.click("dialog button", "Cancel")
        await tab.click("#draft .main")
        await tab.sees("typed", "#entry pre")
        assert await value(stage, "draft/a") == b"typed"


async def test_typed_text_outlives_a_login_that_ends(stage: Stage) -> None:
    await stage.kv.put("ended/a", "1")
    async with stage.tab("#keys?prefix=ended/", "ana") as tab:
        await tab.click(".keys a", "a")
        await tab.click("#edit")
        await tab.replace("#draft textarea", "typed")
        await tab.call("Network.enable")
        await tab.call("Network.clearBrowserCookies")
        await tab.sees("Your login has ended", "dialog")
        await tab.replace("[name=user]", "ana")
        await tab.replace("[name=password]", "correct-horse")
        await tab.press("Enter")
        await tab.until("document.querySelector('#draft textarea').value === 'typed'")
        await tab.click("#draft .main")
        await tab.sees("typed", "#entry pre")


async def test_a_concurrent_change_is_shown_before_it_can_be_overwritten(stage: Stage) -> None:
    await stage.kv.put("race/a", "1")
    async with stage.tab("#keys?prefix=race/", "ana") as tab:
        await tab.click(".keys a", "a")
        await tab.click("#edit")
        await tab.replace("#draft textarea", "mine <b>soon</b>")
        await stage.kv.put("race/a", "theirs")
        await tab.click("#draft .main", "Save")
        await tab.sees("theirs", "#draft ins")
        assert await value(stage, "race/a") == b"theirs"
        await tab.click("#draft .danger", "Overwrite")
        await tab.sees("mine <b>soon</b>", "#entry pre")


async def test_a_key_that_always_changes_can_be_edited(stage: Stage) -> None:
    stop = asyncio.Event()

    async def change() -> None:
        while not stop.is_set():
            await stage.kv.put("busy/a", "busy")
            await asyncio.sleep(0.05)

    await stage.kv.put("busy/a", "busy")
    changing = asyncio.create_task(change())
    try:
        async with stage.tab("#keys?prefix=busy/", "ana") as tab:
            await tab.click(".keys a", "a")
            await tab.click("#edit")
            await tab.replace("#draft textarea", "mine")
            for button in ("Save", "Overwrite"):
                await tab.sees(button, "#draft .actions")
                await stage.kv.put("busy/a", "busy")  # the click may come before the next change
                await tab.click("#draft button", button)
            await tab.sees("Force overwrite", "#draft")
            stop.set()
            await changing
            await tab.click("#draft button", "Force overwrite")
            await tab.sees("mine", "#entry pre")
    finally:
        stop.set()
        await changing


async def test_a_double_click_deletes_nothing_and_what_is_deleted_comes_back(stage: Stage) -> None:
    await stage.kv.put("gone/two  blanks", "")
    await stage.kv.put("gone/a", '{"color": "red", "size": 1}')
    await stage.kv.put("gone/a", '{"color": "blue", "size": 1}')
    async with stage.tab("#keys?prefix=gone/", "ana") as tab:
        await tab.click(".keys a", "blanks")
        await tab.click("#delete")
        await tab.sees("gone/two\\x20\\x20blanks will be deleted", "dialog")
        await tab.press("Escape")
        await tab.misses("Delete this key?", "dialog")
        await tab.click(".keys a", "a")
        await tab.sees("gone/a", "#entry h2")
        await tab.click("#delete", times=2)
        await tab.sees("Delete this key?", "dialog")
        await tab.click("dialog button", "Cancel")
        await tab.misses("Delete this key?", "dialog")
        assert await value(stage, "gone/a") is not None
        await tab.click("#delete")
        await tab.click("dialog button", "Delete")
        await tab.sees("does not exist", "#entry")
        assert await value(stage, "gone/a") is None

        await tab.click(".history a", "blue")
        await tab.until("document.querySelector('.difference del').innerText.trim() === '-   \"color\": \"red\",'")
        await tab.until("document.querySelector('.difference ins').innerText.trim() === '+   \"color\": \"blue\",'")
        await tab.click(".restore")
        await tab.sees("blue", "#entry > pre")
        assert await value(stage, "gone/a") == b'{"color": "blue", "size": 1}'


async def test_json_with_windows_line_ends_stays_so_unless_the_user_insists(stage: Stage) -> None:
    await stage.kv.put("windows/a", '{\r\n"a": 1\r\n}')
    async with stage.tab("#keys?prefix=windows/", "ana") as tab:
        await tab.click(".keys a", "a")
        await tab.click("#edit")
        await tab.replace("#draft textarea", '{\n"a": 2,\n}')
        await tab.click("#draft .main")
        await tab.sees("Save invalid JSON?", "dialog")
        await tab.click("dialog button", "Cancel")
        await tab.misses("invalid JSON", "dialog")
        assert await value(stage, "windows/a") == b'{\r\n"a": 1\r\n}'
        await tab.click("#draft .main")
        await tab.click("dialog button", "Save anyway")
        await tab.sees('"a": 2,', "#entry pre")
        assert await value(stage, "windows/a") == b'{\r\n"a": 2,\r\n}'


async def test_a_folder_is_deleted_after_a_question_and_another_if_it_has_grown(stage: Stage) -> None:
    await stage.kv.put_many({"folder/a": "", "folder/b/c": "", "folder0": ""})
    async with stage.tab("#keys?prefix=folder/", "ana") as tab:
        await tab.sees("2 keys in all")
        await tab.click("#delete-folder")
        await tab.sees("folder/ will be deleted, with all its subfolders: 2 keys", "dialog")
        await stage.kv.put("folder/new", "")
        await tab.click("dialog button", "Delete")
        await tab.sees("This folder has changed", "dialog")
        assert (await stage.kv.count("folder")).keys == 4
        await tab.click("dialog button", "Continue")
        await tab.sees("There are no keys here")
        assert [entry.key async for entry in stage.kv.scan("folder")] == [b"folder0"]


async def test_saving_on_a_node_that_stands_still_says_so_and_can_be_repeated(stage: Stage) -> None:
    await stage.kv.put("hung/a", "1")
    async with stage.tab("#keys?prefix=hung/", "ana") as tab:
        await tab.click(".keys a", "a")
        await tab.click("#edit")
        await tab.replace("#draft textarea", "mine")
        stage.cluster[1].pause()
        try:
            await tab.click("#draft .main")
            await tab.sees("Saving", "#draft")
            await tab.sees("Perhaps it was saved", "#draft")
        finally:
            stage.cluster[1].resume()
        await tab.click("#draft .main", "Save")
        await tab.sees("mine", "#entry pre")


async def test_values_are_formatted_copied_and_downloaded_as_they_are(stage: Stage) -> None:
    text = '{"number": 12345678901234567890, "a": [1, {}]}'
    await stage.kv.put("json/two  blanks", text)
    async with stage.tab("#keys?prefix=json/") as tab:
        await tab.run("navigator.clipboard.writeText = async (text) => { copied = text; }")  # headless, it has none
        await tab.sees("read-only, because you are not logged in", "#read-only")
        await tab.click(".keys a")
        await tab.sees('{\n  "number": 12345678901234567890,\n  "a": [\n    1,\n    {}\n  ]\n}', "#entry pre")
        for where, copied in ((".head", "json/two  blanks"), (".actions", text)):
            await tab.click(f"#entry {where} button", "Copy")
            await tab.until(f"copied === {json.dumps(copied)}")
            await tab.sees("copied", "#notice")
        address = await tab.run("document.querySelector('#entry [download]').href")
        assert await tab.run(f"fetch('{address}').then((answer) => answer.text())") == text
