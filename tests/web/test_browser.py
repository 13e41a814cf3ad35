"""The helper that starts and steers a browser for the tests of the page."""

from __future__ import annotations

import asyncio
import os
import signal
from pathlib import Path

import pytest

from tests.web import browser
from tests.web.conftest import standing


@pytest.fixture
def start(tmp_path, monkeypatch):
    """A function that starts a shell script in place of the browser."""

    async def start(script):
        program = tmp_path / "chromium"
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)
        monkeypatch.setattr(browser, "CHROMIUM", str(program))
        async with browser.browser(tmp_path / "profile"):
            pass

    return start


async def test_a_browser_that_does_not_start_fails_with_its_own_message(start):
    with pytest.raises(AssertionError, match=r"ended with code 7\. It printed:\na library is missing"):
        await start("echo 'a library is missing' >&2; exit 7")


@pytest.mark.parametrize("user", [0, 1000])
async def test_only_root_runs_the_browser_without_its_sandbox(start, user, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: user)
    with pytest.raises(AssertionError, match="--headless") as raised:
        await start('echo "$@"')
    assert ("--no-sandbox" in str(raised.value)) == (user == 0)


@pytest.mark.parametrize("is_required", [False, True])
async def test_a_failed_sandbox_skips_a_test_unless_the_browser_is_required(start, is_required, monkeypatch):
    monkeypatch.setattr(browser, "IS_REQUIRED", is_required)
    with pytest.raises((AssertionError, pytest.skip.Exception), match="sandbox") as raised:
        await start("echo 'No usable sandbox!' >&2; exit 1")
    assert (raised.type is AssertionError) == is_required


@pytest.mark.skipif(browser.CHROMIUM is None, reason="Chromium is not installed")
async def test_a_key_press_does_not_overtake_a_hold_if_the_page_gets_no_processor_time(tmp_path: Path) -> None:
    async with standing(tmp_path, nodes=1) as stage, stage.tab() as tab:
        await tab.sees("Members")
        await tab.run("void (onkeydown = () => (window.sent = fetch('readyz').then(() => (window.isAnswered = true))))")
        processes = await stage.browser.page_processes()
        try:
            for process in processes:
                os.kill(process, signal.SIGSTOP)
            holding = asyncio.create_task(tab.hold("*readyz"))
            done, _ = await asyncio.wait([holding], timeout=0.5)
        finally:
            for process in processes:
                os.kill(process, signal.SIGCONT)
        await holding
        assert not done, "the page cannot know of the hold yet"
        await tab.press("Escape")
        await tab.until("window.sent !== undefined")
        await tab.run("fetch('livez').then(() => null)")
        assert not await tab.run("window.isAnswered")
        await tab.hold("")
        await tab.until("window.isAnswered")
