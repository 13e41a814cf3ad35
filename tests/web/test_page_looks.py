"""All of the page can be read, fits a phone, and works without a mouse."""

from __future__ import annotations

import pytest

import paxoskv
from tests.web.browser import CHROMIUM, PHONE
from tests.web.conftest import Stage

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]

LOW_CONTRAST = """(() => {
    const canvas = document.createElement("canvas").getContext("2d", { willReadFrequently: true });
    const painted = new Map();
    const paint = (colors) => {  // as the browser mixes them, whatever they are written in
        if (painted.has(colors.join())) return painted.get(colors.join());
        for (const color of colors) { canvas.fillStyle = color; canvas.fillRect(0, 0, 1, 1); }
        painted.set(colors.join(), [...canvas.getImageData(0, 0, 1, 1).data].slice(0, 3));
        return painted.get(colors.join());
    };
    const light = (rgb) => rgb.map((one) => one / 255)
        .map((one) => (one <= 0.04045 ? one / 12.92 : ((one + 0.055) / 1.055) ** 2.4))
        .reduce((sum, one, index) => sum + one * [0.2126, 0.7152, 0.0722][index], 0);
    const found = [];
    const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    while (texts.nextNode()) {
        const element = texts.currentNode.parentElement;
        if (!texts.currentNode.data.trim() || !element.checkVisibility({ visibilityProperty: true })) continue;
        const behind = [];
        for (let one = element; one; one = one.parentElement) behind.unshift(getComputedStyle(one).backgroundColor);
        const [a, b] = [paint(behind), paint([...behind, getComputedStyle(element).color])].map(light);
        const contrast = (Math.max(a, b) + 0.05) / (Math.min(a, b) + 0.05);
        if (contrast < 4.5) found.push(`${contrast.toFixed(2)} ${texts.currentNode.data}`);
    }
    return found;
})()"""


async def test_every_view_can_be_read_and_fits_a_phone(stage: Stage) -> None:
    key = "looks/" + "long-name-without-any-blank" * 8
    await stage.kv.put(key, "long-value-without-any-blank" * 20)
    await stage.kv.put(key, '{"a": "' + "x" * 300 + '"}')
    revision = (await stage.kv.put(key, '{"a": 1}')).revision
    entry = f"#keys?prefix=looks/&key={key}"
    views = {
        "#overview": "Members",
        "#keys?prefix=looks/": "All keys",
        "#keys?order=latest": "The latest changes",
        f"{entry}&version={revision}": "What it changed",
        "#keys?new=1": "A new key",
        "#locks": "ana@build-7",
        "#queues?text=looks": "Oldest ready",
        "#leases": "in all",
        "#clients": "Requests/s",
    }
    queue = "looks/" + "q" * 90 + "/.queue/"
    await stage.kv.put_many({queue + rest: "1" for rest in ("last", "parked/1/1")})
    lock = paxoskv.Lock(stage.kv, "looks/" + "l" * 90, value="ana@build-7")
    async with stage.tab("", "ana", PHONE) as tab, lock:
        for place, text in views.items():
            await tab.run(f"location.hash = '{place}'")
            await tab.sees(text)
            assert await tab.run("document.documentElement.scrollWidth") <= PHONE[0], place
            for scheme in ("dark", "light"):
                await tab.paint(scheme)
                assert await tab.run(LOW_CONTRAST) == [], (scheme, place)
    await stage.kv.delete_range(queue)


async def test_all_of_it_works_by_keyboard(stage: Stage) -> None:
    await stage.kv.put_many({"board/a": "1", "board/b": "1"})
    async with stage.tab("#keys?prefix=board/", "ana") as tab:
        await tab.until("document.querySelectorAll('.keys a').length === 2")
        await tab.press("/", "ArrowDown", "ArrowDown", "Enter")
        await tab.sees("board/b", "#entry h2")
        await tab.until("document.activeElement.id === 'entry'")
        await tab.until("document.querySelector('#edit')")
        await tab.press("Tab", "Tab", "Tab", "Tab", "Enter")
        await tab.until("document.activeElement.tagName === 'TEXTAREA'")
        await tab.type("by keyboard ")
        await tab.press("Tab", "Tab", "Enter")
        await tab.sees("by keyboard", "#entry > pre")
        await tab.until("document.activeElement.id === 'edit'")
        await tab.press("Tab", "Tab", "Tab", "Enter")
        await tab.sees("Delete this key?", "dialog")
        await tab.press("Escape")
        await tab.until("document.activeElement.id === 'delete'")
        await tab.press("Escape")
        await tab.until("document.activeElement.innerText.startsWith('b')")
