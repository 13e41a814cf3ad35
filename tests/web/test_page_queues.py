"""An operator finds a queue's trouble on the page, and deals with it there, in a real browser."""

import asyncio
from contextlib import suppress
from datetime import UTC, datetime

import pytest
import pytest_asyncio

import paxoskv
from paxoskv.kv.recipe_keys.queue_keys import QueueLayout
from tests.web.browser import CHROMIUM, PHONE
from tests.web.conftest import PASSWORD, enforced, place_of, standing
from tests.web.queues import fail_one, park

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]

LATER = datetime(2999, 1, 1, tzinfo=UTC)
KEYS = QueueLayout(b"q/.queue/")
NAMES = "[...document.querySelectorAll('.queues tbody .name')].map((one) => one.innerText).join()"
FITS = "document.documentElement.scrollWidth <= innerWidth"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def own_stage(tmp_path_factory):
    """Trouble would change the verdict of the cluster that the other tests share."""
    async with standing(tmp_path_factory.mktemp("queues"), nodes=1) as stage:
        yield stage


@pytest_asyncio.fixture(loop_scope="module")
async def stage(own_stage):
    yield own_stage
    await own_stage.kv.delete_range(start=b"\0")


async def raise_in(queue, error):
    with suppress(type(error)):
        async with queue.claim():
            raise error


async def test_the_overview_leads_to_the_two_queues_in_trouble_among_66(stage):
    for number in range(64):
        await paxoskv.Queue(stage.kv, f"healthy/{number}").put("", at=LATER)
    for name in "x", "y":
        await park(stage.kv, name)
    async with stage.tab() as tab:
        await tab.sees("2 queues have parked items")
        await tab.click("a", "Show the queues")
        await tab.until(f"{NAMES} === 'x,y'")
        await tab.click(".choice a", "All")
        await tab.sees("healthy/0")


async def test_a_row_opens_the_items_and_schedules_and_only_a_writer_has_buttons(stage):
    await paxoskv.Queue(stage.kv, "q").put("<b>bad</b>")
    await raise_in(paxoskv.Queue(stage.kv, "q", max_attempts=1), ValueError("first line\n<i>second</i> " + "x" * 2000))
    queue = paxoskv.Queue(stage.kv, "q", retry_delay_s=7200)
    await queue.put_all(["again", "y" * 600])
    await fail_one(queue)
    await queue.put("report", key="42/report", cron="0 6 1 1 *", timezone="Europe/Berlin")
    async with stage.tab("#queues") as tab:
        await tab.click(".queues a", "q")
        for text in "<b>bad</b>", "ValueError: first line\n<i>second</i>", "xx…", "yy …", "next attempt in 2 h":
            await tab.sees(text, "#items")
        for text in "42/report", "0 6 1 1 * Europe/Berlin", "next run in":
            await tab.sees(text, "#schedules")
        await tab.sees("you are not logged in")
        assert await tab.run("document.querySelectorAll('main button').length") == 0
        await tab.click(".choice a", "1 retrying")
        await tab.misses("<b>bad</b>")
        await tab.sees("again", "#items")


async def test_the_buttons_requeue_discard_pause_and_empty(stage):
    async def states():
        return {item.number: item.state async for item in queue.items()}

    for _ in range(4):
        queue = await park(stage.kv, "q")
    for key in "a", "b":
        await queue.put("v", key=key, at=LATER)
    async with stage.tab("#queues?queue=q&state=parked", "ana") as tab:
        await tab.click("#items button", "Requeue")
        await tab.sees("Item 1 was requeued")
        await tab.click("#items button", "Discard")
        await tab.click("dialog button", "Discard")
        await tab.sees("Item 2 was discarded")
        await tab.click("button", "Discard all parked")
        await tab.sees("will lose 2 items", "dialog")
        await tab.click("dialog button", "Cancel")
        assert await states() == {1: "ready", 3: "parked", 4: "parked"}
        await tab.click("button", "Requeue all parked")
        await tab.sees("2 requeued")
        await tab.click("button", "Pause")
        await tab.sees("This queue is paused")
        with pytest.raises(TimeoutError):
            await queue.get(0)
        await tab.click("button", "Resume")
        await tab.misses("This queue is paused")
        await fail_one(queue)
        await tab.click("button", "Discard all parked")
        await tab.click("dialog button", "Discard")
        await tab.sees("1 discarded")
        await tab.click("#schedules button", "Remove")
        await tab.click("dialog button", "Remove")
        await tab.sees("The key was removed")
        assert ([key async for key, _ in queue.scheduled()], await states()) == (["b"], {3: "ready", 4: "ready"})
        await tab.click("button", "Empty")
        await tab.click("dialog button", "Empty")
        await tab.sees("3 deleted")
    assert [entry.key async for entry in stage.kv.scan("q/")] == [KEYS.last]


async def test_a_change_of_many_items_shows_that_it_goes_on_and_long_lists_have_pages(stage):
    await stage.kv.put_all({KEYS.parked(number) + b"1": "v" for number in range(1, 601)} | {KEYS.last: "600"})
    async with stage.tab("#queues?queue=q", "ana") as tab:
        await tab.click("#next")
        await tab.sees("Item 26\n", "#items")
        await tab.hold("*page/queue")
        await tab.click("button", "Requeue all parked")
        await tab.sees("0 requeued so far", "#progress")
        assert await tab.run("[...document.querySelectorAll('#queue-actions button')].every((one) => one.disabled)")
        await tab.hold("")
        await tab.sees("600 requeued")


async def test_a_customers_key_is_found_with_its_next_run(stage):
    queue = paxoskv.Queue(stage.kv, "q")
    await asyncio.gather(*(queue.put("report", key=f"{one}/report", cron="0 6 1 1 *") for one in range(60)))
    async with stage.tab("#keys?text=42/report") as tab:
        await tab.click(".keys a", "next run in")
        await tab.sees("is the schedule of 42/report in the queue q", "#role")
        await tab.click("#role a", "Open the queue")
        await tab.until("document.querySelectorAll('#schedules li').length === 1")
        await tab.sees("next run in", "#schedules")
        await tab.replace("#search", "59/")
        await tab.sees("59/report", "#schedules")


async def test_changing_a_key_of_a_queue_by_hand_warns(stage):
    await paxoskv.Queue(stage.kv, "q").put("v", key="42/report", at=LATER)
    [waiting] = (await stage.kv.range(KEYS.all_waiting)).entries
    async with stage.tab(place_of(waiting.key), "ana") as tab:
        await tab.click("#delete")
        await tab.sees("wakes the workers for 42/report in the queue q. A change by hand can lose work", "dialog")
        await tab.click("dialog button", "Cancel")
        await tab.click("#edit")
        await tab.replace("#draft textarea", "typed")
        await tab.click("#draft button", "Save")
        await tab.sees("Change a key of a queue?", "dialog")
        await tab.click("dialog button", "Cancel")
    for prefix, warning in ("q/", "This deletes queues"), ("q/.queue/waiting/", "These keys belong to a queue"):
        async with stage.tab(f"#keys?prefix={prefix}", "ana") as tab:
            await tab.click("#delete-folder")
            await tab.sees(warning, "dialog")
    assert (await stage.kv.get(waiting.key)).entry == waiting


async def test_locks_names_the_item_of_each_claim_and_so_does_its_dialog(stage):
    queue = paxoskv.Queue(stage.kv, "q", ttl_s=600)
    await stage.kv.put(KEYS.last, "15")
    await queue.put("send it", key="42/report")
    async with queue.claim(), stage.tab("#locks", "ana") as tab:
        await tab.sees("item 16 of 42/report: send it")
        await tab.click("button", "Free")
        await tab.sees("Free item 16?", "dialog")
        await tab.sees("may still be working on item 16 of q", "dialog")


async def test_a_phone_shows_the_trouble_of_a_queue_without_scrolling(stage):
    await park(stage.kv, "a/queue/with/a/name/that/is/far/too/long/for/a/phone", "v" * 300)
    async with stage.tab("#queues", "ana", PHONE) as tab:
        await tab.sees("1 parked", ".marks")
        await tab.has_in_sight(".marks strong")
        await tab.click(".queues a")
        await tab.sees("Item 1", "#items")
        assert await tab.run(FITS)


async def test_a_narrow_role_hears_only_of_the_trouble_that_its_lists_show(stage):
    await park(stage.kv, "secret")
    with pytest.raises(ZeroDivisionError):
        await paxoskv.PeriodicJob(stage.kv, "secret", 3600).run(lambda: 1 / 0)
    async with enforced(stage) as root, stage.tab("", "bo") as tab, stage.tab("", "ana") as wide:
        await wide.sees("1 queue has parked items")
        await wide.sees("1 job has failed")
        await tab.sees("Members")
        assert await tab.run("document.querySelectorAll('#queue-problems, #job-problems').length") == 0
        await park(root, "jobs/own")
        await tab.sees("1 queue has parked items")
        await tab.click("a", "Show the queues")
        await tab.click(".queues a", "jobs/own")
        await tab.sees("your roles may not write any key")


async def test_a_wrong_password_does_not_speak_of_a_token(stage):
    async with stage.tab() as tab:
        await tab.click("#who", "Log in")
        await tab.replace("[name=user]", "ana")
        await tab.replace("[name=password]", PASSWORD + "?")
        await tab.press("Enter")
        await tab.until("document.querySelector('.complaint').innerText === 'wrong user or password'")


async def test_the_error_of_a_job_keeps_its_line_breaks_and_marks_its_cut(stage):
    def fail():
        raise ValueError("first line\nsecond " + "x" * 500)

    with pytest.raises(ValueError, match="first"):
        await paxoskv.PeriodicJob(stage.kv, "job", 3600).run(fail)
    async with stage.tab("#jobs") as tab:
        await tab.sees("first line\nsecond x")
        await tab.sees("xx…")
