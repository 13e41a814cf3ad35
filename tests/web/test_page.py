"""What the page shows is what the node has said last, in a real browser."""

from __future__ import annotations

import json

import pytest

import paxoskv
from tests.support import eventually
from tests.web.browser import CHROMIUM, PHONE, PROBE, UNTIL_S
from tests.web.conftest import Stage, enforced, log_in

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]

NAMES = "[...document.querySelectorAll('.keys .name')].map((one) => one.textContent)"


async def test_the_verdict_comes_first_and_then_who_leads(stage: Stage) -> None:
    async with stage.tab() as tab:
        await tab.sees("leads", "#members")
        await tab.until("document.querySelectorAll('#charts figure path').length >= 4")
        assert await tab.run("document.querySelector('h1').innerText")
        await tab.until("/node 1 · (leads|node 2 leads)/.test(document.querySelector('#state').innerText)")


async def test_keys_stay_text_whatever_they_are_made_of(stage: Stage) -> None:
    await stage.kv.put(b"odd/<img src=x onerror=document.title='owned'>", b"<script>document.title='owned'</script>")
    await stage.kv.put("odd/evil\u202egnp.exe", "turns what follows")
    await stage.kv.put(b"odd/\xff\x00bytes", bytes(range(256)))
    async with stage.tab("#keys?prefix=odd/") as tab:
        found = await tab.until(f"{NAMES}.length === 3 && {NAMES}")
        assert found == ["<img src=x onerror=document.title='owned'>", "evil\\u{202e}gnp.exe", "\\xff\\x00bytes"]
        for name in ("img", "evil", "bytes"):
            await tab.click(".keys a", name)
            await tab.sees(name, "#entry h2")
        assert await tab.run("document.querySelectorAll('main :is(img, script)').length") == 0
        assert (await tab.run("document.title")).startswith("Keys · ")


async def test_a_direction_mark_is_escaped_in_folders_json_and_differences(stage: Stage) -> None:
    folder = "turned\u202e/".encode()
    await stage.kv.put(folder + b"k", '["old\u202e"]')
    await stage.kv.put(folder + b"k", '["new\u202e"]')
    async with stage.tab("#keys") as tab:
        await tab.click(".keys a", "turned")
        await tab.sees("turned\\u{202e}/", ".folders")
        await tab.click(".keys a", "new")
        await tab.sees('"new\\u{202e}"', "#entry pre")
        await tab.click("#entry a[href*='version=']")
        await tab.sees("old\\u{202e}", ".version pre")
        assert "\u202e" not in await tab.run("document.body.textContent")


async def test_commands_in_advice_are_shown_as_code(stage: Stage) -> None:
    async with stage.tab() as tab:
        await tab.sees("paxoskv member add HOST:PORT", "main code")  # The cluster has only two voters.
        await tab.misses("`")


async def test_the_page_says_why_a_lock_cannot_be_freed(stage: Stage) -> None:
    async with paxoskv.Lock(stage.kv, "unfree", ttl_s=600), stage.tab("#locks?text=unfree") as tab:
        await tab.sees("There is no Free button, because you are not logged in")
        await log_in(tab, "ana")
        await tab.sees("Free", ".holder")
        await tab.misses("no Free button")


async def test_folders_have_counts_and_a_search_looks_into_all_of_them(stage: Stage) -> None:
    await stage.kv.put_many({"tree/a/1": "", "tree/a/b/2": "", "tree/c/Color": "", "tree/leaf": ""})
    async with stage.tab("#keys?prefix=tree/") as tab:
        assert await tab.until(f"{NAMES}.length && {NAMES}") == ["a/", "c/", "leaf"]
        await tab.sees("2 keys", ".keys .folder")
        await tab.press("/")
        await tab.type("color")
        await tab.until(f"{NAMES}.join() === 'c/Color'")
        await tab.click(".folders a", "tree/")
        await tab.click(".keys a", "a/")
        await tab.until(f"{NAMES}.join() === '1,b/'")
        await tab.click(".folders a", "tree/")
        await tab.until(f"{NAMES}.join() === 'a/,c/,leaf'")


async def test_folders_and_keys_can_be_sorted_by_their_bytes(stage: Stage) -> None:
    await stage.kv.put_many({"sized/a/1": "", "sized/a/2": "", "sized/b": bytes(1000), "sized/c/1": bytes(50_000)})
    async with stage.tab("#keys?prefix=sized/") as tab:
        await tab.until(f"{NAMES}.join() === 'a/,b,c/'")
        await tab.click(".choice a", "By size")
        await tab.until(f"{NAMES}.join() === 'c/,b,a/'")
        await tab.sees("50.2 KB in 1 key", ".keys .folder")


async def test_sizes_that_took_too_long_are_shown_as_far_as_they_were_measured(stage: Stage, monkeypatch) -> None:
    await stage.kv.put_many({f"partly/{name}": "" for name in ("a", "b/1", "b/2", "c")})
    async with stage.tab("#keys?prefix=partly/") as tab:
        await tab.sees("4 keys in all")
        await tab.run(
            "{ const real = fetch; window.fetch = async (url, options) => { const answer = await real(url, options);"
            " if (!`${url}`.includes('sizes')) return answer;"
            " return Response.json({ ...(await answer.json()), is_partial: true }) } }"
        )
        await tab.click(".choice a", "By size")
        await tab.sees("time was up after the first 4 keys")


async def test_a_late_response_does_not_replace_a_newer_view(stage: Stage) -> None:
    await stage.kv.put_many({"slow/old": "", "quick/new": ""})
    async with stage.tab("#overview") as tab:
        await tab.sees("Members")
        await tab.hold("*page/keys?prefix=" + "c2xvdy8*")  # slow/
        await tab.run("location.hash = '#keys?prefix=slow/'")
        await tab.sees("Loading")
        await tab.run("location.hash = '#keys?prefix=quick/'")
        await tab.until(f"{NAMES}.join() === 'new'")
        await tab.hold("")  # the first answer comes now
        await tab.run("new Promise((resume) => setTimeout(resume, 300))")
        assert await tab.run(NAMES) == ["new"]


async def test_rows_do_not_stay_below_a_prefix_that_they_do_not_have(stage: Stage) -> None:
    await stage.kv.put_many({"down/old": ""})
    async with stage.tab("#keys?prefix=down/") as tab:
        await tab.until(f"{NAMES}.join() === 'old'")
        await tab.call("Network.enable")
        await tab.call(
            "Network.emulateNetworkConditions", offline=True, latency=0, downloadThroughput=-1, uploadThroughput=-1
        )
        # The browser confirms that before the process that sends its requests has it.
        await eventually(lambda: tab.run(f"fetch('{PROBE}').then(() => false, () => true)"), UNTIL_S)
        await tab.run("location.hash = '#keys?prefix=elsewhere/'")
        await tab.sees("The node cannot be reached", ".list")
        assert await tab.run(NAMES) == []


async def test_the_page_shows_that_a_paused_node_does_not_answer(stage: Stage) -> None:
    await stage.kv.put("still/key", "value")
    async with stage.tab() as tab:
        await tab.sees("leads", "#members")
        await tab.sees("Node 2", "#members a")  # The page knows its address only if it has answered in time.
        stage.cluster[1].pause()
        try:
            await tab.sees("This node does not answer", "h1")
            await tab.click("#views a", "Keys")
            await tab.sees("This node has not answered for", "#trouble")
            same_view = json.dumps(stage.address("#keys", node=2))
            await tab.until(f"document.querySelector('#trouble a').href === {same_view}")
        finally:
            stage.cluster[1].resume()
        await tab.until("document.querySelector('#trouble').innerText === ''")


async def test_changed_keys_update_in_place_even_after_a_node_restart(stage: Stage) -> None:
    await stage.kv.put_many({"live/a": "1", "live/b": "1", "live/c": "1"})
    async with stage.tab("#keys?prefix=live/") as tab:
        await stage.kv.put("live/b", "second")
        await tab.sees("second", ".keys")
        stage.cluster.kill(1)
        await tab.sees("This node has not answered for", "#trouble")
        stage.cluster.start(1)
        await stage.kv.put("live/b", "third")
        await tab.sees("third", ".keys")
        assert await tab.run(NAMES) == ["a", "b", "c"]


async def test_a_long_list_has_every_key_once(stage: Stage) -> None:
    keys = [f"long/{number:03}" for number in range(250)]
    for start in range(0, 250, 50):
        await stage.kv.put_many(dict.fromkeys(keys[start : start + 50], ""))
    found: list[str] = []
    async with stage.tab("#keys?prefix=long/") as tab:
        while len(found) < 250:
            found += await tab.until(f"{NAMES}.length && !{json.dumps(found)}.includes({NAMES}[0]) && {NAMES}")
            if len(found) < 250:
                await tab.click("#next")
    assert found == [key.removeprefix("long/") for key in keys]


async def test_without_a_leader_the_keys_are_shown_with_a_word_about_it(stage: Stage) -> None:
    await stage.kv.put("lonely/key", "value")
    async with stage.tab("#keys?prefix=lonely/") as tab:
        await tab.sees("key", ".keys")
        stage.cluster[2].pause()
        try:
            await tab.sees("No leader is known here", "#trouble")
            await tab.sees("value", ".keys")
            await tab.click("#views a", "Overview")
            await tab.sees("The cluster takes no writes", "#verdict")
            assert "may stop" not in await tab.run("document.querySelector('#main').innerText"), "it stands already"
            await tab.click("#reasons summary")
            await tab.sees("no attempt to lead: no quorum is in touch", "#reasons")
        finally:
            stage.cluster[2].resume()
        await stage.cluster.leader()
        await tab.misses("No leader", "#trouble")


async def test_names_differ_to_the_eye_where_they_differ(stage: Stage) -> None:
    common = "names/a-very-long-beginning-that-all-of-these-have-in-common-"
    await stage.kv.put_many(
        {f"{common}one": "", f"{common}two": "", "names/a  b": "", "names/a b": "", "names/a\nb": ""}
    )
    await stage.kv.put("names/z" + "x" * 900 + "end", "")
    async with stage.tab("#keys?prefix=names/", size=PHONE) as tab:
        found = await tab.until(f"{NAMES}.length === 6 && {NAMES}")
        assert len(set(found)) == 6
        for number, end in ((3, "one"), (4, "two"), (5, "end")):
            tail = f"document.querySelectorAll('.keys .name')[{number}].querySelector('.tail')"
            assert (await tab.until(f"{tail}.innerText")).endswith(end)
            assert await tab.run(f"{tail}.getBoundingClientRect().right") <= PHONE[0], "the end can be seen"


async def test_a_login_survives_a_reload_holds_on_all_nodes_and_leaves_nothing(stage: Stage) -> None:
    await stage.kv.put_many({"jobs/1": "open", "secret/plan": "hidden"})
    async with enforced(stage), stage.browser.tab() as tab:
        await tab.go(stage.address("#keys"))
        await tab.sees("Log in to see this", "main")
        await log_in(tab, "ana")
        await tab.sees("secret/", ".keys")
        await tab.go(stage.address("#keys?prefix=secret/", node=2))
        await tab.sees("hidden", ".keys")
        async with stage.browser.tab(beside=tab) as other:
            await other.go(stage.address("#keys?prefix=secret/"))
            await other.sees("hidden", ".keys")
            await tab.click("#who", "Log out")
            for one in (tab, other):
                await one.misses("hidden")
        await log_in(tab, "bo")
        await tab.misses("hidden")
        await tab.go(stage.address("#keys"))
        await tab.click(".starts a", "jobs/")
        await tab.sees("open", ".keys")


async def test_the_page_shows_the_holder_of_a_lock_and_since_when(stage: Stage) -> None:
    async def is_dated() -> bool:
        """A node does not know the time of a change that came while it stood still, so this may take another try."""
        async with paxoskv.Lock(stage.kv, "deploy", value="ana@build-7"):
            await tab.sees("ana@build-7", ".holders")
            if found := await tab.run("document.querySelector('.holder time') !== null"):
                await tab.until("/held for [0-9]+ s/.test(document.querySelector('.holder').innerText)")
        await tab.misses("ana@build-7")
        return found

    async with stage.tab("#locks") as tab:
        await eventually(is_dated, 20)
        async with paxoskv.Lock(stage.kv, "deploy"):
            await tab.click("#views a", "Leases")
            await tab.sees("deploy/.lock/", ".holders")


async def test_a_key_that_expires_says_when_and_then_that_it_has(stage: Stage) -> None:
    await stage.kv.put("soon/a", "v", ttl_s=80)
    left = "Number(/Expires\\s+in (\\d+) s/.exec(document.querySelector('.facts').innerText)[1])"
    async with stage.tab("#keys?prefix=soon/&key=soon/a") as tab:
        first = await tab.until(left)
        assert "Lease" not in await tab.run("document.querySelector('.facts').innerText")
        await tab.until(f"{left} < {first}")
        await stage.kv.touch("soon/a", 0.1)
        await tab.sees("does not exist", "#entry")
        await tab.sees("expired", ".history")


async def test_a_parked_item_leads_from_the_overview_to_the_table_of_queues(stage: Stage) -> None:
    queue = paxoskv.Queue(stage.kv, "table/<b>", max_attempts=1)
    await queue.put("fails")
    with pytest.raises(ValueError, match="full"):
        async with queue.claim():
            int("full")
    await stage.kv.txn(then=[await queue.putting("a", "b")])
    cells = "[...document.querySelectorAll('.queues tbody tr > *')].slice(1, 6).map((one) => one.innerText).join()"
    async with stage.tab() as tab:
        await tab.sees("1 queue has parked items", "#queue-problems")
        await tab.click(".problems a", "Show the queues")
        await tab.sees("table/<b>", ".queues tbody")
        await tab.until(f"{cells} === '0,2,0,0,1'")
        await queue.get()
        await tab.until(f"{cells} === '0,1,0,0,1'")
        await stage.kv.delete_range("table/")
        await tab.sees("No queue in trouble was found")


async def test_the_last_run_of_a_job_is_shown_as_text(stage: Stage) -> None:
    async def fail() -> None:
        raise OSError("<b>full</b>")

    with pytest.raises(OSError, match="full"):
        await paxoskv.PeriodicJob(stage.kv, "report", 60).run(fail)
    async with stage.tab("#jobs") as tab:
        await tab.sees("OSError: <b>full</b>")
