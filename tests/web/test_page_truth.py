"""The page says nothing false, and says what it leaves out."""

from __future__ import annotations

from pathlib import Path

import pytest

import paxoskv
from tests.web.browser import CHROMIUM
from tests.web.conftest import Stage, enforced, place_of, standing

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]


async def test_a_value_from_before_a_compaction_is_restored_after_a_deletion_or_an_edit(tmp_path: Path) -> None:
    async with standing(tmp_path, nodes=1) as stage, stage.tab("", "ana") as tab:
        await stage.kv.put("other", "")
        await stage.kv.put_many({"deleted": "precious", "edited": "precious"})
        await stage.kv.put("other", "")
        await stage.kv.compact((await stage.kv.put("other", "")).revision)
        await stage.kv.delete("deleted")
        await stage.kv.put("edited", "mistake")
        for key in ("deleted", "edited"):
            await tab.go(stage.address(place_of(key)))
            await tab.sees(key, "#entry h2")
            await tab.click(".history a", "precious")
            await tab.sees("precious", ".version ins")
            await tab.click(".restore")
            if key == "edited":
                await tab.click("dialog button", "Restore")
            await tab.sees("precious", "#entry > pre")
            assert (await stage.kv.get(key)).value == b"precious"
        await tab.sees("mistake", ".history")
        await stage.kv.compact((await stage.kv.get("other")).revision)
        await tab.misses("mistake", ".history")


async def test_the_last_failure_keeps_its_reason_after_a_pause_and_a_success(stage: Stage) -> None:
    job = paxoskv.PeriodicJob(stage.kv, "recovered", 3600)
    reason = "/Last failed.*<b>full<.b>/.test(document.querySelector('.holders').innerText)"
    with pytest.raises(ValueError, match="full"):
        await job.run(lambda: int("<b>full</b>"))
    async with stage.tab("#jobs?text=recovered", "ana") as tab:
        await tab.click(".holders button", "Pause")
        await tab.sees("paused", ".holders")
        await tab.until(reason)
        await tab.click(".holders button", "Resume")
        await tab.misses("paused", ".holders")
        await job.run(list)
        await tab.sees("Last succeeded", ".holders")
        await tab.until(reason)
    await stage.kv.delete_range("recovered/")


async def test_a_user_of_one_prefix_is_told_that_the_lists_are_limited(stage: Stage) -> None:
    async with paxoskv.Lock(stage.kv, "unseen", ttl_s=600), stage.tab("#locks", "bo") as tab:
        await tab.sees("unseen", ".holders")
        await tab.misses("your roles may read")
        async with enforced(stage):
            for view in ("Locks", "Jobs", "Queues", "Keys"):
                await tab.click("#views a", view)
                await tab.sees(view, "h1")
                await tab.sees("Only what your roles may read is shown")
                if view != "Keys":
                    await tab.sees("was found among those that your roles may read")


async def test_a_logout_without_a_leader_says_what_has_happened_until_that_is_closed(tmp_path: Path) -> None:
    async with standing(tmp_path, nodes=2) as stage, stage.tab("", "ana") as tab:
        stage.cluster.kill(2)
        await tab.click("#who", "Log out")
        await tab.sees("This browser is logged out", "dialog")
        await tab.sees("may stay valid", "dialog")
        await tab.click("dialog button", "Close")
        await tab.sees("Log in", "#who")
        await tab.misses("logged")


async def test_a_search_ignores_the_case_of_every_letter_and_names_its_folder(stage: Stage) -> None:
    await stage.kv.put_many({"sought/here/a": "", "sought/Übersicht": "", b"sought/\xff": ""})
    await paxoskv.PeriodicJob(stage.kv, "sought/Ärger", 3600).run(list)
    await paxoskv.Queue(stage.kv, "sought/Ärger").put("")
    async with stage.tab("#keys?prefix=sought/here/") as tab, paxoskv.Lock(stage.kv, "sought/Ärger", ttl_s=600):
        await tab.replace("#search", "übersicht")
        await tab.sees("No name contains this. Only sought/here/ was searched.")
        await tab.click(".list a", "Search all keys")
        await tab.sees("sought/Übersicht", ".keys")
        for view in ("Locks", "Jobs", "Queues"):
            await tab.go(stage.address(f"#{view.lower()}?text=äRGER"))
            await tab.sees(view, "h1")
            await tab.sees("sought/Ärger", ".paged")
    await stage.kv.delete_range("sought/")
