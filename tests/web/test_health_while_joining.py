"""A node that waits to join answers probes, so that its supervisor does not kill it."""

from __future__ import annotations

import socket
from pathlib import Path
from types import SimpleNamespace

import aiohttp
import pytest

from paxoskv.web import health
from paxoskv.web.health_while_joining import waiting_port
from tests.certificates import Certificates
from tests.support import LOOPBACK, PortLease


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "TLS"])
async def test_a_joining_node_is_live_but_not_ready(tmp_path: Path, ports: PortLease, has_tls: bool) -> None:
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


@pytest.mark.parametrize("values", [{}, {"listen_http": "none"}], ids=["not set", "none"])
async def test_a_port_that_nobody_has_asked_for_is_not_opened(monkeypatch, values) -> None:
    """The usual one depends on the number that the node is yet to get."""
    bound = []
    monkeypatch.setattr(socket.socket, "bind", lambda sock, address: bound.append(address))
    async with waiting_port(values):
        assert bound == []


@pytest.mark.parametrize(("predecessor", "is_ready"), [(3, False), (None, True)])
async def test_a_node_that_serves_reads_is_not_ready_while_it_has_a_predecessor(monkeypatch, predecessor, is_ready):
    async def read(node):
        return health.Check("linearizable_read", True)

    monkeypatch.setattr(health, "_linearizable_read", read)
    report = {
        "leader": 1,
        "failure_tolerance": 0,
        "failure_tolerance_max": 1,
        "predecessor": predecessor,
        "why_not_arrived": None,
    }
    passed, text = health.report("readyz", await health.readiness(SimpleNamespace(report=lambda: report)), True)
    assert passed == is_ready
    assert ("has not taken the place of node 3" in text) != is_ready
