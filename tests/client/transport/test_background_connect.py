"""A client with `wait=False` opens during an outage, and connects by itself."""

import asyncio

import pytest

from paxoskv import aio
from paxoskv.errors import ProtocolMismatch, Unavailable
from tests.support import eventually

pytestmark = [pytest.mark.core, pytest.mark.usefixtures("each_client")]


async def test_a_client_opens_without_a_node_and_connects_in_the_background(node):
    await node.stop()
    async with aio.connect(node.endpoint, timeout_s=30, wait=False) as kv:
        await node.start()
        await eventually(lambda: node.connections, 30)
        assert (await kv.put("k", "v")).revision == 1


async def test_calls_fail_as_in_any_outage_and_closing_does_not_wait(node):
    await node.stop()
    async with aio.connect(node.endpoint, timeout_s=0.3, wait=False) as kv:
        with pytest.raises(Unavailable, match="refused"):
            await kv.put("k", "v")


async def test_a_call_does_not_wait_for_the_pause_of_an_idle_client(node):
    node.greeting = b""
    async with aio.connect(node.endpoint, timeout_s=30, wait=False) as kv:
        await eventually(lambda: node.connections, 30)
        node.greeting = None
        node.cut()
        await asyncio.sleep(0.01)  # the pause begins
        async with asyncio.timeout(0.1):
            assert (await kv.put("k", "v")).revision == 1


async def test_a_wrong_port_is_logged_and_raised_by_calls(node, caplog):
    node.greeting = b"HTTP/1.1 400 Bad Request\r\n\r\n"
    async with aio.connect(node.endpoint, timeout_s=30, wait=False) as kv:
        await eventually(lambda: "the client cannot connect" in caplog.text, 30)
        with pytest.raises(ProtocolMismatch, match="check the port"):
            await kv.get("k")
