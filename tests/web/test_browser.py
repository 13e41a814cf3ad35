"""The helper that starts a browser for the tests of the page."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.web import browser


async def test_a_browser_that_does_not_start_fails_with_its_own_message(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = tmp_path / "chromium"
    program.write_text("#!/bin/sh\necho 'a library is missing' >&2; exit 7\n")
    program.chmod(0o755)
    monkeypatch.setattr(browser, "CHROMIUM", str(program))
    with pytest.raises(AssertionError, match=r"ended with code 7\. It printed:\na library is missing"):
        async with browser.browser(tmp_path / "profile"):
            pass
