"""A whole node in the test's own loop: how it begins, how it ends, and with which reason when it must (P37, P38)."""

from __future__ import annotations

import asyncio
import errno
import os
import signal
import socket
import sqlite3
from contextlib import ExitStack, closing, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import paxoskv
from paxoskv.errors import OutcomeUnknown, Unavailable
from paxoskv.kv import commands
from paxoskv.kv.state_machine import Machine
from paxoskv.net import protocol
from paxoskv.node import server
from paxoskv.node.config import NodeConfig
from paxoskv.node.peers.handshake import REMOVED_REMEDY
from paxoskv.node.process import main as process
from paxoskv.node.process.main import run
from paxoskv.node.process.obsolete_directory import is_obsolete
from paxoskv.node.runtime.exits import BUG, NOT_YET, OK, USAGE, NodeFailure, Quarantined
from paxoskv.node.runtime.ports import cannot_listen
from tests.cluster.wire import plain_client, wire
from tests.nodes import Running, config_in, failure_of, running
from tests.support import LOOPBACK, PortLease, eventually

pytestmark = pytest.mark.core


def port_of(config: NodeConfig) -> int:
    """The client port."""
    return int(config.listen_client.rpartition(":")[2])


async def test_a_node_alone_is_a_cluster_and_keeps_its_data(tmp_path: Path, ports: PortLease) -> None:
    config = config_in(tmp_path, ports)
    async with running(config), paxoskv.connect(config.listen_client) as kv:
        await kv.put("k", "v")
    async with running(config), paxoskv.connect(config.listen_client) as kv:
        assert (await kv.get("k")).value == b"v"


async def test_the_status_counts_leases_and_watches(tmp_path: Path, ports: PortLease) -> None:
    config = config_in(tmp_path, ports)
    async with running(config), plain_client(port_of(config)) as client:
        session = await client.open_session()
        await client.request(protocol.WRITE, commands.grant(session, 1, 0, 60_000))
        await client.request(protocol.WRITE, commands.put(session, 2, 1, b"k", b"v"))
        await client.request(protocol.WRITE, commands.compact(session, 3, 2, 1))
        assert (await client.request(protocol.WATCH, b"", b"", 0, 0))[0] == protocol.OK
        _, status = await client.request(protocol.STATUS)
        counted = [status[field] for field in ("leases", "watches", "watches_behind", "compacted_revision")]
        assert counted == [1, 1, 0, 1]


async def test_after_its_end_nothing_of_it_is_left(tmp_path: Path, ports: PortLease) -> None:
    config = config_in(tmp_path, ports)
    before = asyncio.all_tasks()
    async with running(config):
        assert asyncio.all_tasks() != before
    await eventually(lambda: asyncio.all_tasks() == before)
    for address in (config.listen_client, config.listen_peer):
        with socket.create_server((LOOPBACK, int(address.rpartition(":")[2]))):
            pass
    with closing(sqlite3.connect(config.directory / "journal.db")) as connection:
        assert connection.execute("PRAGMA quick_check").fetchone() == ("ok",)


async def test_a_write_in_flight_at_the_end_is_finished(tmp_path: Path, ports: PortLease, monkeypatch) -> None:
    """P37: what can be finished is: nobody is left in doubt by an orderly end."""
    monkeypatch.setattr(server, "DRAIN_TIMEOUT_S", 30.0)  # a sync may take long on a busy machine
    config = config_in(tmp_path, ports)
    async with running(config) as node, plain_client(port_of(config)) as client:
        session = await client.open_session()
        numbers = [
            client.ask(protocol.WRITE, commands.put(session, seq, 0, b"k%d" % seq, b"v")) for seq in range(1, 51)
        ]
        first = await client.answer(numbers[0])
        ending = asyncio.create_task(node.end())
        said = {items[0]: items[1] for items in await client.until_closed() if items[0]}
        await ending
    assert first[0] == protocol.OK
    assert {number: said[number] for number in numbers[1:]} == dict.fromkeys(numbers[1:], protocol.OK)


async def test_a_node_that_ends_takes_no_more_clients(tmp_path: Path, ports: PortLease) -> None:
    config = config_in(tmp_path, ports)
    async with running(config) as node:
        async with wire(port_of(config)) as silent:
            await node.end()
            assert await silent.until_closed() == []
        with pytest.raises(ConnectionRefusedError):
            async with wire(port_of(config)):
                pass


async def test_a_node_without_a_quorum_ends_too(
    tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "DRAIN_TIMEOUT_S", 0.1)
    node = Running(config_in(tmp_path, ports, members=3))
    async with paxoskv.connect(node.config.listen_client, timeout_s=20) as kv:
        putting = asyncio.create_task(kv.put("k", "v"))
        await node.end()
        putting.cancel()
        with pytest.raises((asyncio.CancelledError, Unavailable, OutcomeUnknown)):
            await putting


async def test_a_dead_task_ends_the_node_with_its_reason(
    tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P38: better no node than half a node."""
    config = config_in(tmp_path, ports)
    node = Running(config)
    await eventually(node.leads, 20, "a node that leads")
    monkeypatch.setattr("paxoskv.node.keys.proposals.Proposals.on_timer", lambda self: 1 // 0)
    with pytest.raises(NodeFailure) as caught:
        await asyncio.wait_for(node.task, 20)
    assert (caught.value.code, "ZeroDivisionError" in str(caught.value)) == (BUG, True)
    monkeypatch.undo()
    async with running(config):
        pass


@pytest.mark.parametrize("whose", ["clients", "peers"])
async def test_a_port_that_is_taken_between_the_check_and_the_start_is_named(
    tmp_path: Path, ports: PortLease, whose: str
) -> None:
    """The ports are bound first and opened after the replay: two starting nodes may both get that far."""
    config = config_in(tmp_path, ports)
    address = config.listen_client if whose == "clients" else config.listen_peer
    with socket.socket() as rival:
        rival.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        rival.bind((LOOPBACK, int(address.rpartition(":")[2])))
        starting = asyncio.create_task(failure_of(config))
        await asyncio.sleep(0)  # it has bound both ports and waits for its journal
        rival.listen()
        failure = await starting
    assert failure.code == NOT_YET
    assert f"cannot listen on {address} for {whose}: Address already in use" in str(failure)


@pytest.mark.parametrize(
    ("error", "code", "remedy"),
    [
        (OSError(errno.EADDRINUSE, "in use"), NOT_YET, "Choose another port"),
        (OSError(errno.EADDRNOTAVAIL, "not there"), NOT_YET, "No interface of this machine has that address, or none"),
        (OSError(errno.EACCES, "not allowed"), USAGE, "Choose another port"),
        (socket.gaierror(socket.EAI_AGAIN, "no answer"), NOT_YET, "Name an address of this machine"),
        (socket.gaierror(socket.EAI_NONAME, "unknown"), NOT_YET, "Name an address of this machine"),
    ],
)
def test_a_listen_error_has_an_exit_code_and_a_remedy_for_its_cause(error: OSError, code: int, remedy: str) -> None:
    """At boot, addresses and names come after the node."""
    failure = cannot_listen("db1:7301", "clients", error)
    assert failure.code == code
    assert remedy in str(failure)


@pytest.mark.linux  # macOS queues at most 128 connections
async def test_a_burst_of_connections_fits_the_listen_backlog(tmp_path: Path, ports: PortLease) -> None:
    """After a failover, while the node has something else to do; who finds none tries again after a second."""
    config = config_in(tmp_path, ports)
    async with running(config):
        with ExitStack() as clients:
            for _ in range(250):
                clients.enter_context(socket.create_connection((LOOPBACK, port_of(config)), timeout=30))


async def test_a_directory_without_a_journal_is_not_begun_by_accident(tmp_path: Path, ports: PortLease) -> None:
    failure = await failure_of(replace(config_in(tmp_path, ports), bootstrap=False))
    assert failure.code == NOT_YET, "its disk may not be mounted yet"
    assert "start it once with --bootstrap" in str(failure)


def test_a_process_that_cannot_start_says_why_and_returns_its_code(
    tmp_path: Path, ports: PortLease, capfd: pytest.CaptureFixture[str]
) -> None:
    config = config_in(tmp_path, ports)
    with socket.create_server((LOOPBACK, port_of(config))):
        assert run(config) == NOT_YET
    logged = capfd.readouterr().err
    assert "Choose another port" in logged
    assert "Traceback" not in logged


def test_a_process_ends_at_sigterm(tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch) -> None:
    """The signal comes as soon as there is something to finish."""
    real = process._freeze

    def freeze_and_stop() -> None:
        real()
        asyncio.get_running_loop().call_soon(signal.raise_signal, signal.SIGTERM)

    monkeypatch.setattr(process, "_freeze", freeze_and_stop)
    assert run(config_in(tmp_path, ports)) == OK


def test_a_process_that_loads_its_state_ends_at_sigterm_at_once(
    tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """A start takes as long as the state is large, and there is nothing to finish."""
    real, left = server.recover, list[int]()

    async def recover_slowly(*everything: Any) -> Machine:
        signal.raise_signal(signal.SIGTERM)
        await eventually(lambda: left)
        return await real(*everything)

    monkeypatch.setattr(os, "_exit", left.append)
    monkeypatch.setattr(server, "recover", recover_slowly)
    assert run(config_in(tmp_path, ports)) == OK
    assert left == [OK]
    assert "stopped during startup" in capfd.readouterr().err


@pytest.mark.parametrize("is_exchanged", [False, True])
async def test_a_refusal_does_not_quarantine_a_disk_that_was_mounted_after_the_start(
    tmp_path: Path, ports: PortLease, is_exchanged: bool
) -> None:
    """The mount point may hold the files of a former member, and the late disk those of the current one."""
    config = config_in(tmp_path, ports)

    def refuse(node: server.Node) -> None:
        if is_exchanged:
            config.directory.rename(tmp_path / "hidden")
            config.directory.mkdir()
        node._handshake.on_forgotten(2, REMOVED_REMEDY)

    extra_port = nullcontext(lambda node: node.on_serving.append(lambda: refuse(node)))
    with pytest.raises(Quarantined):
        await server.serve(config, asyncio.Event(), extra_ports=[lambda *_: extra_port])
    assert is_obsolete(config.directory) != is_exchanged
