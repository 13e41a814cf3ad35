"""`clients` against a real node: who is listed, and what a block does to each kind of client."""

import asyncio
import base64
import itertools
import os
import subprocess
import sys
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace

import pytest

import paxoskv
from paxoskv.client.transport.client_name import name_of_process
from paxoskv.etcd import client_oversight, methods
from paxoskv.internal import time_budget
from paxoskv.launcher.process import THIS
from paxoskv.net.client_reports import Block
from paxoskv.net.stream import FrameStream
from paxoskv.node.client_port.clients import ClientStream
from paxoskv.node.request_types import Refusal
from paxoskv.node.status.client_oversight import BLOCKS_MAX, Oversight
from tests.certificates import Certificates
from tests.etcd.conftest import Etcd, dial, error_of
from tests.support import LOOPBACK, eventually
from tests.web.nodes import config_in, running

PATIENCE_S = 60
BLOCKED = "an operator has blocked this client"


@pytest.fixture
def config(tmp_path, ports):
    return replace(config_in(tmp_path, ports), connections_max=6)


@pytest.fixture
async def visitor(config):
    async with running(config) as visitor:
        yield visitor


@pytest.fixture
def cli(call, config, visitor):
    def run(*words, timeout_s=PATIENCE_S):
        return asyncio.to_thread(call, *words, "--endpoints", config.listen_client, "--timeout", str(timeout_s))

    return run


@pytest.fixture
def connect(config, visitor):
    return lambda name, **more: paxoskv.connect(config.listen_client, client_name=name, timeout_s=PATIENCE_S, **more)


@pytest.fixture
def row_of(cli):
    """Return a program's row, once a list has one that meets a condition."""

    async def wait(program, condition=lambda row: row["requests_per_s"]):
        async def look():
            rows = (await cli("clients", "list", "--seconds", "0.2", "-o", "json")).document["clients"]
            return next((row for row in rows if row["program"] == program and condition(row)), None)

        return await eventually(look, PATIENCE_S, f"the row of {program}")

    return wait


@asynccontextmanager
async def repeating(work):
    is_over = False

    async def repeat():
        while not is_over:
            await work()
            await asyncio.sleep(0.002)

    task = asyncio.create_task(repeat())
    try:
        yield
    finally:
        is_over = True
        await task


def watch_over_json(visitor, key):
    return visitor.session.post("/v3/watch", json={"create_request": {"key": base64.b64encode(key).decode()}})


async def test_the_list_names_a_flood_and_a_leak_of_watches(cli, connect, row_of):
    async with (
        connect("flood") as flood,
        connect("leak") as leak,
        leak.watch(key="a"),
        leak.watch(key="hot"),
        repeating(lambda: flood.put("hot", b"x" * 2000)),
    ):
        row = await row_of("flood")
        watcher = await row_of("leak", lambda row: row["sent_bytes_per_s"] > 2000)
        text = (await cli("clients", "list", "--seconds", "0.2", "--sort", "watches")).out.decode()
    assert (row["host"], row["pids"], row["nodes"], row["connections"]) == (LOOPBACK, [os.getpid()], [1], 1)
    assert (row["call"], row["key"], row["is_prefix"], row["certificate_days"]) == ("put", "hot", False, None)
    assert row["received_bytes_per_s"] > 1000 * row["requests_per_s"]
    assert watcher["watches"] == 2
    assert [line.split()[1] for line in text.splitlines()[:3]] == ["PROGRAM", "leak", "flood"]


async def test_the_list_leaves_out_its_own_connection(cli):
    assert (await cli("clients", "list", "--seconds", "1", "-o", "json")).document["clients"] == []


async def test_names_and_keys_cannot_steer_a_terminal(cli, connect):
    async with connect("\x1b[2J\nname") as kv, repeating(lambda: kv.get(b"\x1b]0;\xff")):

        async def listed():
            return b"get \\x1b]0;\\xff" in (out := (await cli("clients", "list", "--seconds", "0.2")).out) and out

        out = await eventually(listed, PATIENCE_S)
    assert b"\\x1b[2J\\nname" in out
    assert b"\x1b" not in out


async def test_etcd_s_clients_are_listed_over_grpc_and_json(config, visitor, row_of):
    async with await dial(config.http_address) as channel, watch_over_json(visitor, b"b") as watch:
        await watch.content.readline()
        async with repeating(lambda: Etcd(channel).put(b"a", b"x" * 1000)):
            row = await row_of("etcd-api", lambda row: row["requests_per_s"] and row["sent_bytes_per_s"])
        assert (row["connections"], row["watches"], row["call"], row["key"]) == (2, 1, "Put", "a")

        async def put_over_json():
            async with visitor.session.post("/v3/kv/put", json={"key": "Yg==", "value": "eHh4" * 1000}) as response:
                assert response.status == 200
            await watch.content.readline()

        async with repeating(put_over_json):
            await row_of("etcd-api", lambda row: row["key"] == "b" and row["sent_bytes_per_s"] > 3000)


async def test_the_list_has_the_user_and_the_days_of_a_certificate(call, tmp_path, ports):
    certificates = Certificates(tmp_path / "certificates")
    config = replace(config_in(tmp_path, ports), **certificates.settings(1))
    files = {"ca": certificates.good / "ca.pem", **certificates.pair("client-ana")}
    flags = [f"--{name}={file}" for name, file in files.items()] + ["--endpoints", config.listen_client, "-o", "json"]
    async with (
        running(config, ssl=certificates.client()),
        paxoskv.connect(config.listen_client, ssl=certificates.client(), client_name="web"),
    ):
        listed = await asyncio.to_thread(call, "clients", "list", "--seconds", "0.1", "--timeout", "60", *flags)
    [row] = [row for row in listed.document["clients"] if row["program"] == "web"]
    assert (row["user"], round(row["certificate_days"])) == ("ana", 10)


async def test_a_block_is_an_outage_for_one_program_until_it_is_lifted(cli, connect, caplog):
    async with connect("flood") as flood, connect("other") as other, flood.watch(key="news") as watch:
        lock = paxoskv.Lock(flood, "door", ttl_s=3)
        await lock.acquire()
        blocked = await cli("clients", "block", "--program", "flood", "-o", "json")
        assert (blocked.code, blocked.document["connections"], blocked.document["for_s"]) == (0, 1, 600)
        with pytest.raises(paxoskv.Unavailable, match=BLOCKED):
            await flood.with_timeout(2).incr("count")
        await other.put("news", "while blocked")
        async with paxoskv.Lock(other, "door"):
            assert lock.is_lost
        [block] = (await cli("clients", "list", "--seconds", "0.1", "-o", "json")).document["blocks"]
        assert (block["host"], block["program"], block["nodes"], block["refusals"] > 0) == ("", "flood", [1], True)
        assert (await cli("clients", "unblock", "--program", "flood")).code == 0
        assert (await cli("clients", "unblock", "--program", "flood")).code == 1
        assert (await flood.incr("count")).value == 1
        with pytest.raises(paxoskv.LeaseLost, match=BLOCKED):
            await lock.release()
        assert (await anext(aiter(watch))).entry.value == b"while blocked"
    audited = [(one.action, list(one.on)) for one in caplog.records if one.name == "paxoskv.node.audit"]
    assert audited[:2] == [("block clients", ["", "flood", "600 s"]), ("unblock clients", ["", "flood"])]


async def test_a_block_ends_many_connections_over_several_turns_and_then_answers(cli, connect, monkeypatch):
    """P42."""

    def abort(stream, reason):
        turns.append(len(passed))
        asyncio.get_running_loop().call_soon(passed.append, None)
        FrameStream.abort(stream, reason)

    turns, passed = [], []
    async with connect("flood"), connect("flood"), connect("flood"):
        monkeypatch.setattr(ClientStream, "abort", abort)
        monkeypatch.setattr(time_budget, "thread_time", itertools.count(step=time_budget.TURN_S).__next__)
        assert (await cli("clients", "block", "--program", "flood")).code == 0
        assert turns == [0, 1, 2]


async def test_no_write_runs_twice_through_blocks_that_end_by_themselves(cli, connect):
    seen = []
    async with connect("flood") as kv:

        async def count():
            seen.extend(one.value for one in await asyncio.gather(*(kv.incr("n") for _ in range(20))))

        async with repeating(count):
            for _ in range(3):
                before = len(seen)
                await cli("clients", "block", "--host", LOOPBACK, "--program", "flood", "--for", "0.1")
                await eventually(lambda before=before: len(seen) > before + 20, PATIENCE_S)
        assert sorted(seen) == list(range(1, int((await kv.get("n")).value) + 1))


async def test_a_blocked_host_keeps_its_probes_and_its_diagnosis(cli, config, visitor, tmp_path):
    async def back_up(target, *flags):
        """This command handles signals, so it needs a process."""
        command = [*THIS, "backup", str(tmp_path / target), "--endpoints", config.listen_client, *flags]
        return await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=False)

    await back_up("missing/folder/backups", "--keep-days", "1", "--timeout", "60")
    await cli("clients", "block", "--host", LOOPBACK)
    assert (await cli("status")).code == 0
    assert b"scheduled backups fail" in (await cli("doctor")).out
    assert (await paxoskv.node_status(config.listen_client, timeout_s=PATIENCE_S))["healthy"]
    assert await visitor.is_ready()
    async with await dial(config.http_address) as channel:
        etcd = Etcd(channel)
        await asyncio.gather(etcd(methods.HEALTH_CHECK), etcd(methods.STATUS), etcd(methods.RANGE, b"health"))
    async with await dial(config.http_address) as channel:  # as for `etcdctl endpoint health --cluster --user`
        assert (await Etcd(channel)(methods.MEMBER_LIST)).members
        assert "authentication is not enabled" in await error_of(Etcd(channel)(methods.AUTHENTICATE, "root", "secret"))
    get, backup = await cli("get", "a", timeout_s=2), await back_up("copy", "--timeout", "2")
    assert (get.code, BLOCKED in get.err, backup.returncode, BLOCKED in backup.stderr) == (3, True, 3, True)


async def test_a_block_ends_the_streams_and_connections_of_etcd_s_clients(cli, config, visitor, monkeypatch):
    async with await dial(config.http_address) as channel, watch_over_json(visitor, b"a") as watch:
        await watch.content.readline()
        with Etcd(channel).watch(b"a") as stream:
            await stream.receive()
            blocked = await cli("clients", "block", "--program", "etcd-api", "-o", "json")
            assert blocked.document["connections"] == 2
            assert BLOCKED in await error_of(stream.receive())
        assert BLOCKED in await watch.text()

        async def are_gone():
            status = await paxoskv.node_status(config.listen_client, timeout_s=PATIENCE_S)
            return (status["watches"], status["grpc_clients"]) == (0, 0)

        await eventually(are_gone, PATIENCE_S)
    monkeypatch.setattr(client_oversight, "CLOSE_S", PATIENCE_S)
    async with await dial(config.http_address) as channel:
        assert BLOCKED in await error_of(Etcd(channel).put(b"a"))
        await cli("clients", "unblock", "--program", "etcd-api")
        assert await Etcd(channel).put(b"a")


async def test_an_operator_gets_into_a_full_node_and_frees_it(cli, config, connect):
    async with AsyncExitStack() as stack:
        for _ in range(config.connections_max):
            await stack.enter_async_context(connect("leak"))
        assert "serves at most 6 connections" in (await cli("get", "a", timeout_s=2)).err
        assert (await cli("status")).code == 0
        doctor = (await cli("doctor")).out.decode()
        assert "connections_max is reached" in doctor
        assert "not checked" not in doctor
        assert (await cli("clients", "block", "--program", "leak")).code == 0
        assert (await cli("put", "a", "b")).code == 0


@pytest.mark.parametrize(
    "words",
    [(), ("--host", "web-1"), ("--host", "10.0.0.0/8"), ("--host", "", "--program", "a"), ("--program", "a" * 129)],
)
def test_a_block_that_names_nobody_clearly_is_refused_before_any_node_is_asked(call, words):
    assert call("clients", "block", *words, "--endpoints", "127.0.0.1:1").code == 2


def test_without_a_node_the_list_fails(call, ports):
    outcome = call("clients", "list", "--endpoints", f"{LOOPBACK}:{ports.take(1)[0]}")
    assert (outcome.code, outcome.out, "connection refused" in outcome.err) == (3, b"", True)


@pytest.mark.parametrize(
    ("argv", "name"),
    [
        (["/srv/web.py", "--password=x"], "web.py"),
        (["/srv/shop/__main__.py"], "shop"),
        (["-c"], "python"),
        ([], "python"),
    ],
)
def test_a_program_is_named_after_its_script_unless_the_variable_is_set(monkeypatch, argv, name):
    monkeypatch.setattr(sys, "argv", argv)
    assert name_of_process() == name
    monkeypatch.setenv("PAXOSKV_CLIENT_NAME", "billing")
    assert name_of_process() == "billing"


def test_a_name_that_is_too_long_is_refused_with_its_source(monkeypatch):
    with pytest.raises(paxoskv.BadRequest, match="client_name must have at most 128 bytes"):
        paxoskv.sync.connect("127.0.0.1:1", client_name="ü" * 65)
    monkeypatch.setenv("PAXOSKV_CLIENT_NAME", "a" * 129)
    with pytest.raises(paxoskv.BadRequest, match="PAXOSKV_CLIENT_NAME"):
        paxoskv.connect("127.0.0.1:1")


async def test_a_node_counts_only_while_somebody_waits():
    oversight, reports = Oversight(list), []
    oversight.report("a:1", PATIENCE_S, reports.append)
    oversight.report("a:2", 0.001, reports.append)
    await eventually(lambda: reports)
    assert oversight.census is not None
    oversight.forget("a:1")
    assert (oversight.census, len(reports)) == (None, 1)


async def test_the_number_of_blocks_is_bounded_but_one_can_be_renewed():
    oversight = Oversight(list)
    ended = [oversight.block(Block("", str(number)), PATIENCE_S) for number in (*range(BLOCKS_MAX + 1), 0)]
    assert [type(one) for one in ended[-3:]] == [int, Refusal, int]
