"""A node that could never start says so before it asks to be added."""

from __future__ import annotations

import asyncio
import socket

import pytest

from paxoskv.node.process import join_preflight
from paxoskv.node.process.join_preflight import check_settings, wait_for_certificates
from paxoskv.node.runtime.exits import NOT_YET, NodeFailure
from paxoskv.node.settings import ConfigError
from tests.certificates import Certificates
from tests.support import LOOPBACK, eventually


@pytest.fixture
def values(tmp_path, ports):
    peer, member = ports.take(2)
    return {"directory": tmp_path / "new", "join": f"{LOOPBACK}:{member}", "listen_peer": f"{LOOPBACK}:{peer}"}


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return Certificates(tmp_path_factory.mktemp("certificates"))


@pytest.mark.parametrize(
    ("wrong", "complaint"),
    [
        ({"listen_client": "0.0.0.0:7304"}, "there is no TLS"),
        ({"advertise_client": "0.0.0.0:7304"}, "means every address"),
        ({"heartbeat_s": 1.0}, "less than 4 times"),
        ({"node": 4, "routes": {4: "a:1"}}, "this node itself"),
    ],
)
async def test_wrong_settings_are_refused(values, wrong, complaint):
    with pytest.raises(ConfigError, match=complaint):
        await check_settings(values | wrong)


async def test_settings_that_depend_on_the_cluster_are_not_judged(values):
    await check_settings(values | {"phase2_quorum": 4, "routes": {255: "a:1"}})
    await check_settings(values | {"node": 4, "cluster": {1: "a:1"}})


@pytest.mark.parametrize("name", ["listen_peer", "listen_client"])
async def test_a_port_in_use_is_reported(values, name):
    with socket.create_server((LOOPBACK, 0)) as taken, pytest.raises(NodeFailure, match="cannot listen") as caught:
        await check_settings(values | {name: f"{LOOPBACK}:{taken.getsockname()[1]}"})
    assert caught.value.code == NOT_YET


@pytest.mark.parametrize(
    ("name", "is_foreign", "more", "complaint"),
    [
        ("client-ana", False, {}, "cannot be the certificate of a node"),
        ("node-2", True, {}, "cannot be the certificate of a node"),
        ("node-2", False, {"node": 4}, "has to name node-4"),
    ],
)
async def test_an_unfit_certificate_is_refused(values, certificates, name, is_foreign, more, complaint):
    files = certificates.settings(2) | certificates.pair(name, "tls_", is_foreign)
    with pytest.raises(ConfigError, match=complaint):
        await wait_for_certificates(values | files | more, print)


@pytest.mark.parametrize("more", [{}, {"node": 2}, {"node": 4, "rejoin": True}])
async def test_a_missing_certificate_is_awaited(values, certificates, tmp_path, monkeypatch, more):
    monkeypatch.setattr(join_preflight, "RETRY_S", 0.01)
    files, late, told = certificates.settings(2), tmp_path / "late.pem", []
    waiting = asyncio.create_task(wait_for_certificates(values | files | more | {"tls_cert": late}, told.append))
    await eventually(lambda: told)
    late.write_bytes(files["tls_cert"].read_bytes())
    await waiting
    assert len(told) == 1
    assert "late.pem" in told[0]
