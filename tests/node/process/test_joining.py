"""How a new member begins, before it is a node."""

from __future__ import annotations

import asyncio
import json
import os
import socket
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from paxoskv.net.dialling import Dialler
from paxoskv.net.peers.handshake import Refused, RosterSnapshot
from paxoskv.net.protocol import encode
from paxoskv.node.config import settings
from paxoskv.node.peers.handshake import REMOVED_REMEDY
from paxoskv.node.peers.roster import Joined, read_joined, save_joined
from paxoskv.node.process import joining, systemd_notify
from paxoskv.node.process.joining import JoinRequest, join
from paxoskv.node.settings import ConfigError
from paxoskv.storage.data_directory import quarantine
from paxoskv.storage.errors import DirectoryInUse, JournalCorrupt
from paxoskv.storage.journal import Journal
from paxoskv.storage.lockfile import DirectoryLock, holder
from tests.support import eventually


def test_a_joining_node_locks_its_directory_while_it_waits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Others find the process there, to stop it, and a second one does not wait beside it."""
    directory = tmp_path / "node4"
    values = {"join": "host1:7401", "listen_peer": "host4:7401", "directory": directory}
    holders: list[int | None] = []

    async def answer(*_: Any) -> Joined:
        holders.append(holder(directory))
        return Joined(4, {"cluster": "1=host1:7401"}, RosterSnapshot(9, 4, ((4, 2, "host4:7401", ""),)))

    monkeypatch.setattr(joining, "_wait_for_answer", answer)
    with DirectoryLock(directory), pytest.raises(DirectoryInUse):
        join(values, settings(), print)
    assert read_joined(directory) is None
    assert join(values, settings(), print)["node"] == 4
    assert holders == [os.getpid()]
    assert holder(directory) is None


def test_members_are_asked_one_after_the_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """One of those that are named may be the node that has just died."""
    values = {"join": "host1:7401, host2:7401", "listen_peer": "host4:7401", "directory": tmp_path / "node4"}
    told: list[str] = []

    async def ask(member: Dialler, *_: Any) -> Joined:
        if member.host == "host1":
            raise ConnectionRefusedError
        assert (member.host, member.port) == ("host2", 7401)
        return Joined(4, {"cluster": "1=host1:7401"}, RosterSnapshot(9, 4, ((4, 2, "host4:7401", ""),)))

    monkeypatch.setattr(joining, "_ask", ask)
    monkeypatch.setattr(joining, "RETRY_S", 0)
    assert join(values, settings(), told.append)["node"] == 4
    assert told == ["waiting to join through host1:7401: nobody listens there"]


def test_an_answer_in_another_protocol_ends_the_wait(tmp_path, monkeypatch):
    values = {"join": "host1:7401", "listen_peer": "host4:7401", "directory": tmp_path / "node4"}
    monkeypatch.setattr(joining, "exchange", AsyncMock(side_effect=[encode("another protocol")]))
    with pytest.raises(ConfigError, match=r"unexpected answer from host1:7401: .* is a member.s peer port$"):
        join(values, settings(), print)
    assert read_joined(values["directory"]) is None


def test_a_wrong_address_is_told_before_anybody_is_asked(tmp_path: Path) -> None:
    values = {"join": "host1:7401,host2", "listen_peer": "host4:7401", "directory": tmp_path / "node4"}
    with pytest.raises(ConfigError, match="host2"):
        join(values, settings(), print)


FOUNDER = {
    "node": 2,
    "cluster": {1: "host1:7401", 2: "host2:7401"},
    "listen_peer": "0.0.0.0:7401",
    "rejoin": True,
    "rejoin_delay_s": 0,
}


async def test_a_founder_that_lost_its_directory_asks_for_a_new_number(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And follows the word of who does not lead."""
    asked: list[tuple[str, str]] = []

    async def ask(member: Dialler, wanted: JoinRequest, *_: Any) -> Joined:
        asked.append((member.host, wanted.address))
        assert wanted.has_lost
        if member.host == "host1":
            raise joining._NotYet("node 3 leads", "host3:7401")
        return Joined(4, {"cluster": "1=host1:7401,2=host2:7401"}, RosterSnapshot(9, 4, ((4, 2, "host2:7401", ""),)))

    monkeypatch.setattr(joining, "_ask", ask)
    monkeypatch.setattr(joining, "RETRY_S", 0)
    values = {**FOUNDER, "directory": tmp_path / "data"}
    started = await asyncio.to_thread(join, values, settings(), lambda line: None)
    assert asked == [("host1", "host2:7401"), ("host3", "host2:7401")]
    assert (started["node"], started["listen_peer"]) == (4, "0.0.0.0:7401")
    assert await asyncio.to_thread(join, values, settings(), print) == started, "it has joined, and asks nobody"


@pytest.mark.parametrize("known_at", ["10.0.0.9:7401", "host2:7401"])
async def test_a_rejoining_founder_tries_its_listen_address_and_then_its_listed_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, known_at: str
) -> None:
    """It has moved since, and another member may have its old address; or the list has names, and it has a number."""
    asked: list[str] = []

    async def ask(member: Dialler, wanted: JoinRequest, *_: Any) -> Joined:
        asked.append(wanted.address)
        if wanted.address != known_at:
            raise Refused(f"no member has the address {wanted.address}")
        return Joined(4, {"cluster": "1=host1:7401,2=host2:7401"}, RosterSnapshot(9, 4, ((4, 2, known_at, ""),)))

    monkeypatch.setattr(joining, "_ask", ask)
    values = {**FOUNDER, "listen_peer": "10.0.0.9:7401", "directory": tmp_path / "data"}
    assert (await asyncio.to_thread(join, values, settings(), print))["node"] == 4
    assert asked == ["10.0.0.9:7401", "host2:7401"][: asked.index(known_at) + 1]


async def test_a_disk_mounted_during_a_rejoin_keeps_its_node_number(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing is written into a directory that has appeared meanwhile: it is started as it is."""
    directory = tmp_path / "data"

    async def ask(*_: Any) -> Joined:
        await Journal.found(tmp_path / "mounted", "c1", 2)
        (tmp_path / "mounted/journal.db").rename(directory / "journal.db")
        return Joined(4, {}, RosterSnapshot(9, 4, ((4, 2, "host2:7401", ""),)))

    monkeypatch.setattr(joining, "_ask", ask)
    values = {**FOUNDER, "directory": directory}
    assert (await asyncio.to_thread(join, values, settings(), print))["node"] == 2
    assert read_joined(directory) is None


async def test_the_cluster_is_not_asked_while_the_disk_may_still_come(tmp_path, monkeypatch):
    monkeypatch.setattr(joining, "_ask", lambda *_: pytest.fail("a member was asked"))
    monkeypatch.setattr(joining, "RETRY_S", 0.01)
    values, told = {**FOUNDER, "directory": tmp_path / "data", "rejoin_delay_s": 3600}, []
    await Journal.found(tmp_path / "mounted", "c1", 2)
    started = asyncio.create_task(asyncio.to_thread(join, values, settings(), told.append))
    await eventually(lambda: told, 60)
    (tmp_path / "mounted/journal.db").rename(tmp_path / "data/journal.db")
    assert (await started)["node"] == 2
    assert told == ["waiting to join: the directory is empty, and its disk may be mounted within 3600 s"]


def test_a_node_that_was_just_added_waits_for_no_disk(tmp_path, monkeypatch):
    async def ask(member, wanted, *_):
        assert (wanted.node, wanted.has_lost) == (4, False)
        return NODE_4

    monkeypatch.setattr(joining, "_ask", ask)
    values = {**FOUNDER, "node": 4, "directory": tmp_path, "rejoin_delay_s": 3600}
    assert join(values, settings(), print)["node"] == 4


def test_a_route_to_the_number_that_a_node_gets_is_ignored(tmp_path):
    save_joined(tmp_path, NODE_4)
    values = {**FOUNDER, "directory": tmp_path, "routes": {1: "proxy:1", 4: "proxy:4"}}
    assert join(values, settings(), print)["routes"] == {1: "proxy:1"}


NODE_4 = Joined(4, {}, RosterSnapshot(9, 4, ((4, 2, "host2:7401", ""),)))


@pytest.mark.parametrize("moved", [(), ("journal.db",), ("journal.db", "checkpoint", "joined.json")])
def test_the_files_of_a_replaced_member_are_set_aside(tmp_path, monkeypatch, moved):
    """moved: by an attempt that was interrupted."""

    async def ask(*_):
        return NODE_4

    monkeypatch.setattr(joining, "_ask", ask)
    (tmp_path / "obsolete").mkdir()
    own = {"journal.db", "journal.db-wal", "checkpoint", "joined.json"}
    for name in (*own, "node.pem"):
        (tmp_path / ("obsolete" if name in moved else "") / name).write_text("old")
    if not moved:
        (tmp_path / "obsolete/checkpoint.old").write_text("of an earlier time")
    quarantine(tmp_path, REMOVED_REMEDY)
    assert join({**FOUNDER, "directory": tmp_path}, settings(), print)["node"] == 4
    assert {file.name for file in tmp_path.iterdir()} == {"incarnation", "joined.json", "lock", "node.pem", "obsolete"}
    assert {file.name for file in (tmp_path / "obsolete").iterdir()} == {*own, "quarantine"}


def test_a_removed_member_without_a_successor_keeps_its_files_and_stays_out(tmp_path, monkeypatch):
    async def ask(*_):
        raise Refused("no member has the address host2:7401")

    monkeypatch.setattr(joining, "_ask", ask)
    (tmp_path / "journal.db").write_text("old")
    quarantine(tmp_path, REMOVED_REMEDY)
    with pytest.raises(JournalCorrupt, match="was removed"):
        join({**FOUNDER, "directory": tmp_path}, settings(), print)
    assert (tmp_path / "journal.db").exists()


def test_after_a_first_start_a_lost_directory_rejoins_but_a_wrong_bootstrap_does_not(tmp_path):
    values = {**FOUNDER, "directory": tmp_path, "bootstrap": True}
    assert joining.must_rejoin(values)
    (tmp_path / "journal.db").write_text("new")
    quarantine(tmp_path, "node 2 is known here in another incarnation")
    assert not joining.must_rejoin(values)


def test_another_quarantine_is_left_to_the_operator(tmp_path):
    (tmp_path / "journal.db").write_text("old")
    quarantine(tmp_path, "its state differs")
    values = {**FOUNDER, "directory": tmp_path}
    assert join(values, settings(), print) == values
    assert not joining.must_rejoin(values)


@pytest.mark.parametrize(
    ("addresses", "complaint"),
    [(["not a host:7401"], "member add HOST:7401"), (["127.0.0.1:7401", "localhost:7401"], "both lead to")],
)
async def test_a_wildcard_stands_for_exactly_one_address_of_this_machine(monkeypatch, addresses, complaint):
    async def ask(*_):
        raise joining._WhichAddress(addresses)

    async def is_local(address):
        return address != "not a host:7401"

    monkeypatch.setattr(joining, "_ask", ask)
    monkeypatch.setattr(joining, "is_local", is_local)
    with pytest.raises(Refused, match=complaint):
        await joining._ask_for_own_place(None, JoinRequest("0.0.0.0:7401", (), has_lost=True))


def test_systemd_is_asked_for_more_time_while_a_node_waits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def ask(*_: Any) -> Joined:
        await asyncio.sleep(0.01)
        return Joined(4, {"cluster": "1=host1:7401,2=host2:7401"}, RosterSnapshot(9, 4, ((4, 2, "host2:7401", ""),)))

    monkeypatch.setattr(joining, "_ask", ask)
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        join({**FOUNDER, "directory": tmp_path / "data"}, settings(), print)
        manager.setblocking(False)
        assert manager.recv(100) == b"EXTEND_TIMEOUT_USEC=30000000\nSTATUS=waiting to join"


def test_a_bootstrapping_node_does_not_ask_to_join(tmp_path: Path) -> None:
    values = {**FOUNDER, "directory": tmp_path / "data", "bootstrap": True}
    assert join(values, settings(), print) == values


def test_joining_without_another_member_to_ask_is_a_config_error(tmp_path: Path) -> None:
    values = {**FOUNDER, "cluster": {2: "host2:7401"}, "directory": tmp_path / "data"}
    with pytest.raises(ConfigError, match="set cluster"):
        join(values, settings(), print)


@pytest.mark.parametrize(("has_quorum", "looks"), [(True, 3), (False, 1)])
async def test_systemd_waits_for_the_vote_of_a_rejoined_node_only_with_a_quorum(monkeypatch, has_quorum, looks):
    """Without a quorum, `systemctl start` has to return, so that the other nodes can be started."""
    predecessors, told = [3, 3, None], []

    async def is_served(node):
        return has_quorum

    monkeypatch.setenv("NOTIFY_SOCKET", "@nobody")
    monkeypatch.setattr(systemd_notify, "_is_served", is_served)
    monkeypatch.setattr(systemd_notify.ServiceManager, "notify", lambda self, **fields: told.extend(fields))
    node = SimpleNamespace(leadership=SimpleNamespace(leader=None))
    node.status = lambda: SimpleNamespace(predecessor=predecessors.pop(0))
    async with systemd_notify.announced(None, None) as on_started:
        on_started(node)
        await eventually(lambda: "READY" in told, 60)
    assert len(predecessors) == 3 - looks


async def test_systemd_stops_waiting_for_the_vote_of_a_rejoined_node_when_the_quorum_is_lost(monkeypatch):
    served, told = [True], []

    async def is_served(node):
        return bool(served and served.pop())

    monkeypatch.setenv("NOTIFY_SOCKET", "@nobody")
    monkeypatch.setattr(systemd_notify, "POLL_S", 0.001)
    monkeypatch.setattr(systemd_notify, "_is_served", is_served)
    monkeypatch.setattr(systemd_notify.ServiceManager, "notify", lambda self, **fields: told.append(fields))
    node = SimpleNamespace(leadership=SimpleNamespace(leader=None), status=lambda: SimpleNamespace(predecessor=3))
    async with systemd_notify.announced(None, None) as on_started:
        on_started(node)
        await eventually(lambda: {"READY": 1, "STATUS": "waiting for other nodes: no quorum"} in told)


def test_the_answer_is_saved_in_the_released_form(tmp_path: Path) -> None:
    joined = Joined(4, {"cluster": "1=host1:7401"}, RosterSnapshot(9, 4, ((4, 2, "host4:7401", ""),)))
    save_joined(tmp_path, joined)
    released = {"node": 4, "birth": {"cluster": "1=host1:7401"}, "roll": [9, 4, [[4, 2, "host4:7401", ""]]]}
    assert json.loads((tmp_path / "joined.json").read_bytes()) == released
    assert read_joined(tmp_path) == joined
