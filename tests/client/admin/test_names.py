"""A slow name server costs time and nothing else, and every address of a name is tried."""

from __future__ import annotations

import asyncio
import math
import socket
from contextlib import closing
from types import SimpleNamespace

import pytest

from paxoskv import aio
from paxoskv.diagnosis import survey
from paxoskv.diagnosis.problems import problems
from paxoskv.errors import ProtocolMismatch, Unavailable
from paxoskv.net import dialling
from paxoskv.web.cluster_overview import Members
from tests.cli.statuses import reports
from tests.client.admin.backups import give
from tests.client.fake import hold
from tests.support import LOOPBACK

NEVER_S = 500.0


class Names:
    """A name server on virtual time. A name that is not in `addresses` is unknown."""

    def __init__(self):
        self.addresses, self.delays_s = {}, {}
        self._delay_s = 0.0

    def endpoint(self, node, delay_s=0.0, before=()):
        """Give a node a name, and return its endpoint. before: addresses that come before its own."""
        name = f"kv{node.number}.test"
        self.addresses[name], self.delays_s[name] = [*before, LOOPBACK], delay_s
        return node.endpoint.replace(LOOPBACK, name)

    def resolve(self, host, port):
        self._delay_s = self.delays_s.get(host, 0.0)
        if host != LOOPBACK and host not in self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "unknown name")
        return [dialling.Target(socket.AF_INET, (one, port)) for one in self.addresses.get(host, [host])]

    def in_thread(self, work):
        loop = asyncio.get_running_loop()
        outcome = loop.create_future()
        try:
            found = work()
        except OSError as error:
            outcome.set_exception(error)
        else:
            loop.call_later(self._delay_s, outcome.set_result, found)
        return outcome


@pytest.fixture
def names(monkeypatch, _virtual_time):
    names = Names()
    monkeypatch.setattr(dialling, "_resolve", names.resolve)
    monkeypatch.setattr(dialling, "_in_thread", names.in_thread)
    return names


def name_all(names, trio, delays_s, dead=()):
    """Let the nodes report each other by name, and return their endpoints."""
    endpoints = [names.endpoint(node, delay_s) for node, delay_s in zip(trio, delays_s, strict=True)]
    members = [
        {"node": number, "address": "h:1", "endpoint": one, "part": "voter", "behind": None if number in dead else 0}
        for number, one in enumerate(endpoints, 1)
    ]
    for node, role in zip(trio, ("leader", "follower", "follower"), strict=True):
        node.always["status"] = reports(role=role, leader=1, members=members)
    return endpoints


@pytest.mark.parametrize("patience_s", [math.inf, 1.0], ids=["status", "top"])
@pytest.mark.parametrize("listed", [1, 3])
@pytest.mark.parametrize("delays_s", [(5, 5, 5), (0, 5, 20), (20, 0, 0.99)])
async def test_a_lookup_may_take_the_whole_timeout(names, trio, delays_s, listed, patience_s):
    found = await survey.ask_all(name_all(names, trio, delays_s)[:listed], 30.0, patience_s=patience_s)
    assert [row["error"] for row in found.rows] == [None] * 3


@pytest.mark.parametrize("listed", [1, 3])
async def test_the_lookup_of_a_dead_node_is_not_awaited(names, trio, listed):
    clock = asyncio.get_running_loop().time
    began_s = clock()
    found = await survey.ask_all(name_all(names, trio, (0, 0, NEVER_S), dead=[3])[:listed], 30.0)
    assert clock() - began_s == pytest.approx(survey.ASK_TIMEOUT_S_MAX, abs=0.1)
    assert found.rows[2]["error"].endswith("the name server is slow")


@pytest.mark.parametrize(("dead", "delay_s", "took_s"), [([3], NEVER_S, 1), ([], 5, 5)], ids=["dead", "alive"])
async def test_an_alias_is_not_awaited_if_a_dead_node_explains_it(names, trio, dead, delay_s, took_s):
    """The list lacks node 2, and calls node 3 by a name that the members do not know."""
    first, _, third = name_all(names, trio, (0, 0, 0), dead)
    names.addresses["alias.test"], names.delays_s["alias.test"] = [LOOPBACK], delay_s
    clock = asyncio.get_running_loop().time
    began_s = clock()
    await survey.ask_all([first, third.replace("kv3", "alias")], 30.0)
    assert clock() - began_s == pytest.approx(took_s, abs=0.1)


async def test_the_time_of_a_lookup_is_no_error_of_the_clock(names, node, monkeypatch):
    monkeypatch.setattr(survey.time, "time", lambda: 100.0)
    node.always["status"] = reports(time_s=100.0)
    row = await survey.ask_one(names.endpoint(node, 5), 30.0, None)
    assert row["clock_ahead_s"] == pytest.approx(0, abs=0.1)


async def test_the_page_shows_a_member_once_its_slow_lookup_has_ended(names, node):
    async def error():
        await asyncio.sleep(1)
        return (await members.survey()).rows[0]["error"]

    node.always["status"] = reports()
    listed = {"members": [SimpleNamespace(node=1)], "endpoints": {1: names.endpoint(node, 5)}}
    members = Members(SimpleNamespace(**listed, cluster="c1", config=SimpleNamespace(node=2)), None)
    errors = [await error() for _ in range(12)]
    assert errors[0].endswith("the name server is slow")
    assert errors[4:] == [None] * 8
    node.always["status"] = hold
    assert "no answer" in await error()
    assert "the name server is slow" in await error(), "the address of a silent node is forgotten"


async def test_a_backup_waits_for_a_slow_lookup_but_not_for_a_dead_name(names, trio, tmp_path):
    give(trio[0])
    endpoints = [names.endpoint(trio[0], 5), names.endpoint(trio[1], NEVER_S)]
    async with aio.connect(endpoints, timeout_s=60) as kv:
        clock = asyncio.get_running_loop().time
        began_s = clock()
        assert (await kv.backup(tmp_path / "backup", consistency="stale")).node == 1
        assert clock() - began_s < 10


async def test_errors_name_the_lookup(names, node):
    endpoint = names.endpoint(node, NEVER_S)
    with pytest.raises(Unavailable, match="the name server is slow"):
        await aio.node_status(endpoint, timeout_s=3)
    node.always["status"] = hold
    with pytest.raises(Unavailable, match=r"within 3 s, of which 2\.5 s were spent on the name server"):
        await aio.node_status(names.endpoint(node, 2.55), timeout_s=3)


@pytest.mark.parametrize(
    ("lookup_s", "timeout_s", "cause"),
    [(NEVER_S, 0.9, "name server is slow"), (NEVER_S, 3, "name server is slow"), (1.5, 10, "no welcome")],
)
async def test_a_client_blames_the_name_server_until_it_has_answered(names, node, lookup_s, timeout_s, cause):
    node.greeting = b""
    with pytest.raises(Unavailable, match=cause):
        async with aio.connect(names.endpoint(node, lookup_s), timeout_s=timeout_s):
            pytest.fail("no node sends a welcome")


async def test_doctor_blames_the_name_server_and_not_the_nodes(names, node):
    found = await survey.ask_all([names.endpoint(node, NEVER_S), "unknown.test:1"], 3.0)
    assert "the lookup of its host name failed: unknown name" in found.rows[1]["error"]
    remedies = [problem.remedy for problem in problems(found)]
    assert len(remedies) == 3
    assert all("name server" in one and "Start" not in one and "nc -vz" not in one for one in remedies), remedies


class HangsUp(asyncio.Protocol):
    def connection_made(self, transport):
        transport.close()


@pytest.mark.linux
@pytest.mark.parametrize("other", [asyncio.Protocol, HangsUp], ids=["silent", "hangs up"])
async def test_every_address_of_a_name_is_tried(names, node, other, tmp_path):
    """A proxy for a container accepts connections at addresses behind which no node listens."""
    endpoint, port = names.endpoint(node, before=["127.0.0.2", "127.0.0.3"]), int(node.endpoint.rpartition(":")[2])
    give(node)
    with closing(await asyncio.get_running_loop().create_server(other, "127.0.0.3", port)):
        assert (await aio.node_status(endpoint))["node"] == 1
        async with aio.connect(endpoint, timeout_s=60) as kv:
            assert (await kv.backup(tmp_path / "backup")).node == 1


@pytest.mark.linux
async def test_a_silent_address_does_not_hide_a_mismatch_at_another(names, node):
    endpoint, port = names.endpoint(node, before=["127.0.0.3"]), int(node.endpoint.rpartition(":")[2])
    node.greeting = b"HTTP/1.1 400 Bad Request\r\n\r\n"
    silent = await asyncio.get_running_loop().create_server(asyncio.Protocol, "127.0.0.3", port)
    with closing(silent), pytest.raises(ProtocolMismatch):
        await aio.node_status(endpoint)
