"""The page's editor with long files and with JSON."""

from __future__ import annotations

import json
import random

import pytest

from tests.web.browser import CHROMIUM, PHONE, WIDE
from tests.web.conftest import Stage, place_of

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]

FIELD = "document.querySelector('textarea')"
LINES = "".join(f"option{number} = on\n" for number in range(80))


@pytest.mark.parametrize("size", [WIDE, PHONE])
async def test_the_editor_grows_and_a_conflict_shows_the_changed_lines(stage: Stage, size: tuple[int, int]) -> None:
    key = f"editor/file{size[0]}"
    await stage.kv.put(key, LINES)
    async with stage.tab(place_of(key), "ana", size) as tab:
        await tab.click("#edit")
        await tab.has_in_sight("#draft .main")
        for text, least, most in (("short", 0, 0.3), ("long " * 2000, 0.6, 1), (LINES + "mine", 0.6, 1)):
            await tab.replace("textarea", text)
            await tab.until(f"{FIELD}.offsetHeight > {least * size[1]} && {FIELD}.offsetHeight < {most * size[1]}")
        await stage.kv.put(key, LINES.replace("option60 = on", "option60 = off"))
        await tab.sees("has changed since you began", "#draft")
        await tab.click("#draft .main")
        await tab.sees("option60 = off", "#draft ins")
        await tab.sees("57 unchanged lines", "#conflict")
        await tab.has_in_sight("#draft ins")
        await tab.until("document.activeElement.id === 'conflict' && !document.querySelector('#draft .main')")


async def test_a_conflict_in_a_long_file_shows_only_the_changed_lines(stage: Stage) -> None:
    await stage.kv.put("editor/long", f"first\n{LINES * 40}last")
    async with stage.tab(place_of("editor/long"), "ana") as tab:
        await tab.click("#edit", "Edit")
        await stage.kv.put("editor/long", f"<b>top</b>\n{LINES * 40}bottom")
        await tab.sees("has changed since you began", "#draft")
        await tab.click("#draft .main")
        await tab.sees("bottom", "#conflict")
        shown = await tab.run("[...document.querySelectorAll('#conflict :is(ins, del)')].map((one) => one.textContent)")
        assert shown == ["- first\n", "+ <b>top</b>\n", "- last\n", "+ bottom\n"]


async def test_a_difference_holds_both_texts_whole(stage: Stage) -> None:
    rng = random.Random(0)
    pairs = [["\n".join(rng.choices("abc", k=rng.randrange(12))) for _ in range(2)] for _ in range(2000)]
    pairs.append(["\n" * 65_000, "a\n" * 32_000])
    script = """async (pairs) => {
        const { difference } = await import("./page/difference.js");
        const without = (sign, lines) => lines.filter((one) => one.sign !== sign).map((one) => one.line).join("\\n");
        return pairs.map((pair) => difference(...pair)).map((lines) => [without("+", lines), without("-", lines)]);
    }"""
    async with stage.tab() as tab:
        await tab.sees("Members")
        assert await tab.run(f"({script})({json.dumps(pairs)})") == pairs


@pytest.mark.parametrize("end", ["\n", "\r\n"])
async def test_json_is_formatted_exactly_and_only_on_request(stage: Stage, end: str) -> None:
    text = '{"n":12345678901234567890,"n":1.0}'
    key = f"editor/json{len(end)}"
    await stage.kv.put(key, text + end)
    async with stage.tab(place_of(key), "ana") as tab:
        await tab.click("#edit")
        assert await tab.until(f"{FIELD}.value") == text + "\n"
        await tab.click("#draft button", "Format JSON")
        await tab.click("#draft .main")
        await tab.click("#edit")
        lines = ["{", '  "n": 12345678901234567890,', '  "n": 1.0', "}", ""]
        assert (await stage.kv.get(key)).value == end.join(lines).encode()
        await tab.replace("textarea", "[" * 200 + "]" * 200)
        await tab.click("#draft button", "Format JSON")
        await tab.sees("too long to edit here again", "#draft")


async def test_the_question_about_invalid_json_shows_the_place_and_leads_there(stage: Stage) -> None:
    await stage.kv.put("editor/invalid", "[\r\n]")
    text = "[\n  1,\n  True,\n" + "  1,\n" * 80 + "  1\n]"
    async with stage.tab(place_of("editor/invalid"), "ana") as tab:
        await tab.click("#edit")
        await tab.replace("textarea", text)
        await tab.click("#draft .main")
        await tab.sees("Expected a value at line 3, column 3", "dialog")
        await tab.sees("T", "dialog mark")
        await tab.click("dialog button", "Cancel")
        await tab.until(f"document.activeElement.selectionStart === {text.index('T')} && {FIELD}.scrollTop < 60")


async def test_the_check_of_json_agrees_with_the_browser_on_random_texts(stage: Stage) -> None:
    rng, texts = random.Random(0), ["", "[" * 30_000]
    samples = ['{"a": [1, -0.5e+3, {}], "b\\u00e9\\n": {"c": null}}', '[[], true, "", [false]] ', "10", '{"":0}']
    for _ in range(20_000):
        text = rng.choice(samples)
        for _ in range(rng.randrange(4)):
            at = rng.randrange(len(text) + 1)
            text = text[:at] + rng.choice(["", *'[]{},:"\\ \n\t\r01-+.eu/\0\xa0😀']) + text[at + rng.randrange(3) :]
        texts.append(text)
    script = """async (texts) => {
        const { jsonError } = await import("./page/json.js");
        const parses = (text) => { try { JSON.parse(text); return true; } catch { return false; } };
        return texts.filter((text) => parses(text) ? jsonError(text) : !(jsonError(text)?.at <= text.length));
    }"""
    async with stage.tab() as tab:
        await tab.sees("Members")
        assert await tab.run(f"({script})({json.dumps(texts)})") == []
