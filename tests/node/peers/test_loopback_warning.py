"""A node whose name is a loopback address says so, unless its cluster runs on one machine."""

from __future__ import annotations

import asyncio
import logging
import socket
from dataclasses import replace
from types import SimpleNamespace

import pytest

from paxoskv.node.peers import loopback_warning
from tests.nodes import Running, config_in
from tests.support import LOOPBACK, eventually
from tests.virtual_time import on_virtual_time

pytestmark = pytest.mark.core

OWN, FAR = "192.0.2.1", "192.0.2.2"
HOSTS = {"kv1": LOOPBACK, "alias": "127.0.1.1", "kv2": FAR, "lan": OWN, "localhost": LOOPBACK}


@pytest.fixture(autouse=True)
def _hosts(monkeypatch):
    """Replace /etc/hosts. No other name is known."""
    real = socket.getaddrinfo

    def getaddrinfo(host, port, *arguments, **named):
        return real(HOSTS.get(host, host), port, *arguments, **{**named, "flags": socket.AI_NUMERICHOST})

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)


def check_of(listen_peer, bound, members, connected=(), routes=None):
    config = SimpleNamespace(node=1, listen_peer=listen_peer, routes=routes or {})
    sockets = {"listen_peer": SimpleNamespace(getsockname=lambda: (bound, 1))}
    return loopback_warning.LoopbackCheck(config, sockets, lambda: members, lambda: connected)


@pytest.mark.parametrize(
    ("listen_peer", "bound", "other", "more", "warns"),
    [
        pytest.param("kv1:1", LOOPBACK, "kv2:1", {}, True, id="another machine"),
        pytest.param("kv1:1", LOOPBACK, "kv2:1", {"connected": [2]}, True, id="which this node reaches"),
        pytest.param("kv1:1", "::1", "unknown:1", {}, True, id="an unknown name"),
        pytest.param("kv1:1", LOOPBACK, "kv1:2", {}, False, id="the same name"),
        pytest.param("kv1:1", LOOPBACK, "alias:2", {}, False, id="another loopback name"),
        pytest.param("kv1:1", LOOPBACK, f"{OWN}:2", {}, False, id="another address of this machine"),
        pytest.param("kv1:1", LOOPBACK, f"{FAR}:2", {}, True, id="an address of another machine"),
        pytest.param("kv1:1", LOOPBACK, "lan:2", {"connected": [2]}, False, id="another name of this machine"),
        pytest.param("kv1:1", LOOPBACK, "lan:2", {}, True, id="which may have its own hosts file"),
        pytest.param("kv1:1", LOOPBACK, "kv2:1", {"routes": {2: "localhost:9"}}, False, id="a tunnel"),
        pytest.param("kv1:1", OWN, "kv2:1", {}, False, id="a real address"),
        pytest.param("localhost:1", LOOPBACK, "kv2:1", {}, False, id="loopback on purpose"),
    ],
)
@on_virtual_time
async def test_only_a_cluster_of_several_machines_is_warned(
    listen_peer, bound, other, more, warns, caplog, monkeypatch
):
    monkeypatch.setattr(
        loopback_warning, "is_local", lambda address: asyncio.sleep(0, address.startswith((OWN, "lan")))
    )
    check = check_of(listen_peer, bound, {1: "kv1:1", 2: other}, **more)
    running = asyncio.create_task(check.run())
    await asyncio.sleep(5 * loopback_warning.CHECK_S)
    running.cancel()
    assert (len(caplog.messages), check.peer_host()) == ((1, bound) if warns else (0, None))


@on_virtual_time
async def test_a_member_on_another_machine_may_be_added_later():
    members = {1: "kv1:1"}
    check = check_of("kv1:1", LOOPBACK, members)
    running = asyncio.create_task(check.run())
    await asyncio.sleep(5 * loopback_warning.CHECK_S)
    assert check.peer_host() is None
    members[2] = "kv2:1"
    await running
    assert check.peer_host() == LOOPBACK


async def test_a_node_logs_what_it_has_bound_and_what_to_change(tmp_path, ports, caplog, monkeypatch):
    monkeypatch.setattr(loopback_warning, "CHECK_S", 0.01)
    caplog.set_level(logging.INFO)
    config = config_in(tmp_path, ports)
    peer, client = (address.replace(LOOPBACK, "kv1") for address in (config.listen_peer, config.listen_client))
    config = replace(config, cluster={1: peer, 2: "unknown:1"}, listen_peer=peer, listen_client=client, insecure=True)
    async with Running(config) as node:
        await eventually(lambda: "set listen_client" in caplog.text)
        assert (await node.status())["loopback_peer"] == LOOPBACK
    assert "Correct /etc/hosts, or set listen_peer" in caplog.text
    bound = {(record.address, record.resolved) for record in caplog.records if record.message == "bound"}
    assert bound == {(peer, LOOPBACK), (client, LOOPBACK)}
