"""On every port, a write that a limit refuses counts as overloaded, and an expired session has its own counter."""

from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

import paxoskv
from paxoskv.etcd import methods
from paxoskv.kv import commands, operations
from paxoskv.kv.limits import KvLimits
from paxoskv.net import protocol
from paxoskv.net.frames import frame
from paxoskv.node.request_types import Caller, Refusal
from paxoskv.web import key_edits
from tests.node.live import LiveNode
from tests.support import eventually
from tests.web.nodes import config_in, plain_connection, running
from tests.web.test_all_ports import ClientPort, Grpc, Json, Refused, counted


async def connected(stack, config, kind):
    port = kind()
    await port.connect(stack, getattr(config, port.setting))
    return port


@pytest.mark.parametrize("kind", [ClientPort, Grpc, Json])
@pytest.mark.parametrize("limit", ["sessions_max", "leases_max"])
async def test_a_write_that_a_limit_refuses_counts_as_overloaded(tmp_path, ports, kind, limit):
    config = replace(config_in(tmp_path, ports), **{limit: 1})
    async with running(config) as visitor, AsyncExitStack() as stack:
        first = await connected(stack, config, ClientPort)
        await first.kv.grant(600)
        port = await connected(stack, config, kind)
        if kind is ClientPort:
            port.kv = port.kv.with_timeout(1)
        with pytest.raises((Refused, paxoskv.PaxoskvError), match=r"session|lease"):
            await (port.kv.grant(600) if kind is ClientPort else port.call(methods.GRANT, 600))
        assert (await counted(visitor.session))["write", "overloaded"] >= 1


async def test_an_edit_from_the_page_without_room_for_a_session_counts_as_overloaded():
    node = LiveNode(KvLimits(sessions_max=1))
    await node.put(b"k")
    with pytest.raises(Refusal):
        await key_edits.write(node.api, Caller("", "another user"), operations.put(b"k", b"v"))
    assert node.api.counts.answered == {(protocol.WRITE, protocol.OVERLOADED): 1}


async def test_a_write_that_meets_an_expired_session_is_counted_apart_and_as_no_failure(tmp_path, ports):
    config = config_in(tmp_path, ports)
    async with running(config) as visitor, AsyncExitStack() as stack:
        _, writer = await plain_connection(stack, config.listen_client)
        writer.write(frame(protocol.encode(protocol.MAGIC, protocol.PROTOCOL)))
        writer.write(frame(protocol.encode(protocol.WRITE, 1, commands.put(999, 1, 0, b"k", b"v"))))

        async def is_counted():
            return "\npaxoskv_server_expired_session_writes_total 1.0" in (await visitor.get("/metrics"))[1]

        await eventually(is_counted)
        assert +await counted(visitor.session) == {("write", "ok"): 1}


async def test_an_expired_session_is_counted_also_if_the_node_repeats_the_write_itself():
    node = LiveNode()
    await node.put(b"k")
    node.api._retries.sessions["root"].id = 999
    await node.put(b"k")
    assert node.api.counts.expired_writes == 1
