"""A call of etcd's API over HTTP/1: how much waits for its client, and the frames of a WebSocket (H5)."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from paxoskv.grpc.protobuf import Parts
from paxoskv.internal.memory_budget import MemoryBudget
from paxoskv.web import etcd_call_transport, etcd_gateway_websocket
from paxoskv.web.etcd_call_transport import QUEUED_BYTES_MAX, HttpCall


@pytest.fixture
def backlog():
    return MemoryBudget()


@pytest.fixture
def call(backlog):
    backlog.add(transport := Mock(is_closing=lambda: False, get_write_buffer_size=lambda: 0))
    request = SimpleNamespace(transport=transport, headers={}, get_extra_info=lambda name: None)
    return HttpCall(request, "/path", SimpleNamespace(backlog=backlog, budget=AsyncMock()), is_json=True)


async def test_a_response_counts_until_the_next_one_is_asked_for(call, backlog):
    call.send(bytes(QUEUED_BYTES_MAX))
    call.hold(work := Mock())
    call.end()
    await call.next_response()
    assert (backlog.size_bytes, call.is_writable, work.called) == (QUEUED_BYTES_MAX, False, False)
    assert (await call.next_response(), backlog.size_bytes) == (None, 0)


async def test_work_that_waits_for_room_runs_only_while_there_is_some(call, backlog):
    await call.send_parts(Parts([b"part"]))
    assert (backlog.size_bytes > 0, call.is_writable) == (True, False)
    for _ in range(2):
        call.hold(lambda: call.send(bytes(QUEUED_BYTES_MAX)))
    await call.next_response()
    for _ in range(2):
        assert len(await asyncio.wait_for(call.next_response(), 20)) == backlog.size_bytes == QUEUED_BYTES_MAX


@pytest.mark.parametrize("has_ended", [False, True])
async def test_a_call_that_is_over_keeps_nothing_and_stops_its_handler_once(call, backlog, has_ended):
    call.on_cancel = Mock()
    call.send(bytes(QUEUED_BYTES_MAX))
    await call.send_parts(Parts([b"part"]))
    if has_ended:
        call.end()
    for _ in range(2):
        call.cancel()
        call.send(bytes(QUEUED_BYTES_MAX))
        await call.send_parts(Parts([b"part"]))
    assert (backlog.size_bytes, call.on_cancel.call_count) == (0, not has_ended)


@pytest.mark.parametrize("size_bytes", [0, QUEUED_BYTES_MAX, 2 * QUEUED_BYTES_MAX + 1])
async def test_a_message_is_written_in_pieces_after_one_head(call, size_bytes):
    await call.write(response := AsyncMock(), bytes(size_bytes), b"head")
    pieces = [one.args[0] for one in response.write.await_args_list]
    assert b"".join(pieces) == b"head" + bytes(size_bytes)
    assert max(map(len, pieces)) <= len(b"head") + QUEUED_BYTES_MAX


async def test_a_client_that_reads_nothing_is_given_up(call, monkeypatch):
    monkeypatch.setattr(etcd_call_transport, "STUCK_S", 0)
    call.transport.abort = (aborted := asyncio.Event()).set
    call.transport.get_extra_info = lambda name: None
    call.transport.get_write_buffer_size = lambda: 4
    await asyncio.wait_for(call.write(SimpleNamespace(write=lambda data: aborted.wait()), b"data"), 20)
    assert aborted.is_set()


async def test_each_fragment_of_a_websocket_message_has_the_shortest_head(call):
    """RFC 6455, 5.2."""
    heads = {125: "017d", 126: "007e007e", 65_535: "007effff", 65_536: "807f0000000000010000"}
    await etcd_gateway_websocket._send_fragments(call, writer := AsyncMock(), Parts([*map(bytes, heads), b""]))
    frames = [one.args[0] for one in writer.write.await_args_list]
    assert frames == [bytes.fromhex(head) + bytes(size_bytes) for size_bytes, head in heads.items()]
