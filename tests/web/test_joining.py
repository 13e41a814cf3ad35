"""A node that waits to join answers probes, so that its supervisor does not kill it."""

from __future__ import annotations

from pathlib import Path

import aiohttp
import pytest

from paxoskv.web.joining import waiting_port
from tests.certificates import Certificates
from tests.support import LOOPBACK, PortLease


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "TLS"])
async def test_it_lives_and_is_not_ready(tmp_path: Path, ports: PortLease, has_tls: bool) -> None:
    address = f"{LOOPBACK}:{ports.take(1)[0]}"
    certificates = Certificates(tmp_path).settings(2) if has_tls else {}
    async with (
        waiting_port({"listen_http": address, **certificates}),
        aiohttp.ClientSession(f"http{'s' * has_tls}://{address}") as session,
    ):
        answers = {}
        for path in ("/livez", "/readyz", "/metrics"):
            async with session.get(path, ssl=False) as answer:
                answers[path] = answer.status, await answer.text()
    assert answers["/livez"] == (200, "ok\n")
    assert {path: status for path, (status, _) in answers.items()} == {"/livez": 200, "/readyz": 503, "/metrics": 503}
    assert "is waiting to join the cluster" in answers["/readyz"][1]


async def test_a_port_that_nobody_has_asked_for_is_not_opened() -> None:
    """The usual one depends on the number that the node is yet to get."""
    async with waiting_port({}), waiting_port({"listen_http": "none"}):
        pass
