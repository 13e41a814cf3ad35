"""The page works over TLS."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.certificates import Certificates
from tests.security import Security
from tests.web.browser import CHROMIUM
from tests.web.conftest import log_in, place_of, standing

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed"),
]


async def test_a_user_logs_in_edits_and_goes_to_another_node(tmp_path: Path) -> None:
    """The browser has no store of certificates here, so it trusts any node, and has no certificate of its own."""
    security, flags = Security(Certificates(tmp_path / "certificates")), ["--tls-client-auth=optional"]
    async with standing(tmp_path, 2, security, flags) as stage, stage.browser.tab() as tab:
        await stage.kv.put("secure", "old")
        await tab.call("Security.setIgnoreCertificateErrors", ignore=True)
        await tab.go(stage.address(place_of("secure")))
        await log_in(tab, "ana")
        await tab.click("#edit")
        await tab.replace("#draft textarea", "mine")
        await tab.click("#draft .main")
        await tab.sees("mine", "#entry > pre")
        assert (await stage.kv.get("secure")).value == b"mine"
        cookies = (await tab.call("Network.getCookies", urls=[stage.address("page/who")]))["cookies"]
        assert [(one["secure"], one["httpOnly"]) for one in cookies] == [(True, True)]
        await tab.click("#views a", "Overview")
        await tab.click("#members a", "Node 2")
        await tab.until(f"location.href === {json.dumps(stage.address(node=2))} && location.protocol === 'https:'")
        await tab.sees("Log out ana", "#who")
