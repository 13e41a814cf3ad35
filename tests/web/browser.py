"""A real browser without a window, steered by the protocol of its developer tools."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import re
import shutil
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import IO, Any

import aiohttp
import pytest

from tests.cluster.clusters import mortal
from tests.support import eventually

IS_REQUIRED = os.environ.get("PAXOSKV_REQUIRE_BROWSER") == "1"
"""If so, a test that gets no browser fails instead of being skipped."""
NAMES = ("chromium", "chromium-browser", "google-chrome", "chrome")
CHROMIUM = next(filter(None, map(shutil.which, NAMES)), NAMES[0] if IS_REQUIRED else None)
FLAGS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",  # a container has little of it
    "--disable-extensions",
    "--no-startup-window",
    # Each tab would start renderers for the address bar and a spare one, which triples its processor time.
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,InitialWebUI,WebUIReloadButton,PreloadTopChromeWebUI,"
    "SpareRendererForSitePerProcess",
    "--remote-debugging-port=0",
)
SANDBOX_FAILURE = re.compile("No usable sandbox|The SUID sandbox helper binary|Failed to move to new namespace")
START_S = 60
LOOK_S = 0.05
UNTIL_S = 60
"""A machine that is busy with other tests draws slowly."""
KEYS = {
    "Enter": (13, "\r"),
    "Tab": (9, ""),
    "Escape": (27, ""),
    "/": (191, "/"),
    "ArrowDown": (40, ""),
    "ArrowLeft": (37, ""),
}
WIDE = (1200, 800)
PHONE = (320, 640)


GONE = -32000
PROBE = "livez?probe"
"""A request that the page itself never sends, and that changes nothing."""

CANCEL_A_MISS = """(wanted) => {
    window.hasMissed = false;
    window.clickGuard?.abort();
    window.clickGuard = new AbortController();
    const check = (event) => {
        window.hasMissed = wanted.isConnected && !wanted.contains(event.target);
        if (!window.hasMissed) return;
        event.preventDefault();
        event.stopImmediatePropagation();
    };
    addEventListener("click", check, { capture: true, once: true, signal: window.clickGuard.signal });
    return wanted;
}"""
"""Guards the next click. An element that the page replaces under the mouse is a fault of the page, not a miss."""


class Gone(Exception):
    """The page has gone to another address meanwhile."""


class Tab:
    """One page. complaints: what it has said on its console as an error, and what was not caught."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self.complaints: list[str] = []
        self.context = ""
        self._socket = socket
        self._number = 0
        self._answers: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self._is_holding = False

    async def hear(self) -> None:
        """Take what the browser says, until it ends."""
        async for message in self._socket:
            told = json.loads(message.data)
            if "id" in told:
                self._answers.pop(told["id"]).set_result(told)
            elif told["method"] in ("Runtime.exceptionThrown", "Log.entryAdded"):
                self.complaints.append(json.dumps(told["params"]))
            elif told["method"] == "Fetch.requestPaused":
                self._is_holding = True

    async def call(self, method: str, **parameters: Any) -> dict[str, Any]:
        """Have the browser do something, and return what comes of it."""
        self._number += 1
        answer = self._answers[self._number] = asyncio.get_running_loop().create_future()
        await self._socket.send_json({"id": self._number, "method": method, "params": parameters})
        async with asyncio.timeout(30):
            told = await answer
        if told.get("error", {}).get("code") == GONE:
            raise Gone(told["error"])
        assert "error" not in told, told
        result: dict[str, Any] = told["result"]
        return result

    async def go(self, address: str, size: tuple[int, int] = WIDE, scheme: str = "light") -> None:
        """Open an address in a window of that size."""
        width, height = size
        await self.call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=width < 500
        )
        await self.paint(scheme)
        await self.call("Page.navigate", url=address)

    async def paint(self, scheme: str) -> None:
        """Prefer light or dark pages."""
        await self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    async def run(self, script: str) -> Any:
        """Return the value of an expression in the page; a promise is waited for."""
        told = await self.call(
            "Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True, userGesture=True
        )
        assert "exceptionDetails" not in told, told
        return told["result"].get("value")

    async def until(self, script: str) -> Any:
        """Return the first true value of an expression: True for an element. While it fails it is not true."""
        tried = f"(() => {{ try {{ const v = {script}; return v instanceof Node || v; }} catch {{ return null; }} }})()"

        async def look() -> Any:
            value = None
            with suppress(Gone):
                value = await self.run(tried)
            if not value:
                await asyncio.sleep(LOOK_S)  # looking takes the page its time, too
            return value

        try:
            return await eventually(look, UNTIL_S, script)
        except AssertionError as error:
            error.add_note(f"The page shows:\n{await self.run('document.body?.innerText')}")
            raise

    async def sees(self, text: str, where: str = "body") -> None:
        """Wait until a text is shown."""
        await self.until(f"document.querySelector({json.dumps(where)}).innerText.includes({json.dumps(text)})")

    async def misses(self, text: str, where: str = "body") -> None:
        """Wait until a text is not shown any more."""
        await self.until(f"!document.querySelector({json.dumps(where)})?.innerText.includes({json.dumps(text)})")

    async def has_in_sight(self, selector: str) -> None:
        """Wait until the middle of an element is in the window, and nothing covers it."""
        middle = "(({ x, y, width, height }) => [x + width / 2, y + height / 2])(one.getClientRects()[0])"
        found = f"document.querySelector({json.dumps(selector)})"
        await self.until(f"((one) => one.contains(document.elementFromPoint(...{middle})))({found})")

    async def click(self, selector: str, text: str = "", times: int = 1) -> None:
        """Click with the mouse on the first such element that has a text, once it stands still and is not covered.

        A question covers the page until the page is drawn once more after the answer. A notice can move the element
        just before the click arrives. Such a click is cancelled and repeated.
        """
        find = (
            f"[...document.querySelectorAll({json.dumps(selector)})]"
            f".find((one) => one.innerText.includes({json.dumps(text)}))"
        )
        await eventually(lambda: self._hits(find, times), UNTIL_S, f"a click on {selector} {text}")

    async def _hits(self, find: str, times: int) -> bool:
        """Click, and return whether the element was still in its place."""
        scroll = f"{find}.scrollIntoView({{ block: 'nearest' }})"  # each time: a note can push it out of the window
        middle = f"(({{ x, y, width, height }}) => [x + width / 2, y + height / 2])({find}.getBoundingClientRect())"
        place = f"({scroll}, ((at) => {find}.contains(document.elementFromPoint(...at)) && at)({middle}))"
        before, at = None, await self.until(place)
        while at != before:
            before, at = at, await self.until(place)
        await self.until(f"({CANCEL_A_MISS})({find})")
        for count in range(1, times + 1):
            for kind in ("mousePressed", "mouseReleased"):
                await self.call(
                    "Input.dispatchMouseEvent", type=kind, x=at[0], y=at[1], button="left", clickCount=count
                )
        with suppress(Gone):  # the click has loaded another page
            return not await self.run("window.hasMissed")
        return True

    async def press(self, *keys: str) -> None:
        """Press keys of the keyboard, one after the other."""
        for key in keys:
            code, text = KEYS[key]
            for kind in ("keyDown", "keyUp"):
                await self.call("Input.dispatchKeyEvent", type=kind, key=key, windowsVirtualKeyCode=code, text=text)

    async def type(self, text: str) -> None:
        """Type a text where the keyboard is."""
        await self.call("Input.insertText", text=text)

    async def replace(self, selector: str, text: str) -> None:
        """Type a text in place of the one in a field."""
        await self.until(f"(document.querySelector({json.dumps(selector)}).select(), true)")
        await self.type(text)

    async def hold(self, pattern: str) -> None:
        """Keep requests from being answered, by their addresses; `*` stands for anything. "" ends that.

        The browser confirms a hold before the page's process knows of it, and a key press can reach that process
        first. So this waits until a request has been held.
        """
        if not pattern:
            await self.call("Fetch.disable")
            return

        async def probe() -> bool:
            await self.run(f"void fetch('{PROBE}')")
            return self._is_holding

        self._is_holding = False
        await self.call("Fetch.enable", patterns=[{"urlPattern": one} for one in (pattern, f"*{PROBE}")])
        await eventually(probe, UNTIL_S, f"the hold of {pattern}")

    async def picture(self) -> bytes:
        """Return what is shown, as a PNG."""
        return base64.b64decode((await self.call("Page.captureScreenshot", format="png"))["data"])


class Browser:
    """A browser that runs."""

    def __init__(self, session: aiohttp.ClientSession, main: Tab) -> None:
        self._session = session
        self._main = main

    async def page_processes(self) -> list[int]:
        """Return the ids of the processes that run pages."""
        processes = (await self._main.call("SystemInfo.getProcessInfo"))["processInfo"]
        return [one["id"] for one in processes if one["type"] == "renderer"]

    @asynccontextmanager
    async def tab(self, beside: Tab | None = None) -> AsyncIterator[Tab]:
        """A tab until the end of the block. beside: one whose login it shares; else it knows nothing of others."""
        context = (
            beside.context if beside else (await self._main.call("Target.createBrowserContext"))["browserContextId"]
        )
        made = await self._main.call("Target.createTarget", url="about:blank", browserContextId=context)
        try:
            async with steered(self._session, f"/devtools/page/{made['targetId']}") as tab:
                tab.context = context
                for domain in ("Page", "Runtime", "Log"):
                    await tab.call(f"{domain}.enable")
                yield tab
        finally:
            await self._main.call("Target.closeTarget", targetId=made["targetId"])
            if beside is None:
                await self._main.call("Target.disposeBrowserContext", browserContextId=context)


@asynccontextmanager
async def steered(session: aiohttp.ClientSession, path: str) -> AsyncIterator[Tab]:
    """What the browser offers at a path, until the end of the block."""
    async with session.ws_connect(path, max_msg_size=0) as socket:
        tab = Tab(socket)
        hearing = asyncio.create_task(tab.hear())
        try:
            yield tab
        finally:
            hearing.cancel()
            await asyncio.gather(hearing, return_exceptions=True)


async def _started(process: asyncio.subprocess.Process, directory: Path, output: IO[bytes]) -> list[str]:
    """Return the port and the path at which a new browser is steered. Skip the test if its sandbox cannot start.

    Raises: AssertionError with the browser's output, if it ends or does not start in time.
    """
    file = directory / "DevToolsActivePort"

    def address() -> list[str] | None:
        assert process.returncode is None, f"{CHROMIUM} did not start: it ended with code {process.returncode}"
        lines = file.read_text().split("\n") if file.exists() else []
        return lines[:2] if len(lines) > 1 else None

    try:
        return await eventually(address, START_S, f"the start of {CHROMIUM}")
    except AssertionError as error:
        output.seek(0)
        printed = output.read().decode(errors="replace")
        if SANDBOX_FAILURE.search(printed) and not IS_REQUIRED:
            pytest.skip("Chromium's sandbox cannot start: allow user namespaces, or install chromium-sandbox")
        raise AssertionError(f"{error}. It printed:\n{printed}") from None


@asynccontextmanager
async def browser(directory: Path) -> AsyncIterator[Browser]:
    """A browser with an empty profile in `directory`, until the end of the block."""
    assert CHROMIUM is not None
    with tempfile.TemporaryFile() as output:
        command = [*mortal(), CHROMIUM, *FLAGS, f"--user-data-dir={directory}"]
        if os.geteuid() == 0:
            command.append("--no-sandbox")  # Chromium has no sandbox for root
        process = await asyncio.create_subprocess_exec(*command, stdout=output, stderr=output, start_new_session=True)
        try:
            port, path = await _started(process, directory, output)
            async with aiohttp.ClientSession(f"http://127.0.0.1:{port}") as session, steered(session, path) as main:
                yield Browser(session, main)
                await main.call("Browser.close")
        finally:
            with suppress(ProcessLookupError):
                process.terminate()
            await process.wait()
