"""Large requests wait or are refused, and other requests pass them (P75, P76)."""

import asyncio
import socket
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest
from hypothesis import given, strategies as st

from paxoskv.internal.upload_budget import Uploads
from paxoskv.kv import commands
from paxoskv.net import protocol
from paxoskv.net.field_validation import NUMBER_MAX
from paxoskv.net.frames import CLIENT_FRAME_BYTES_MAX, frame
from paxoskv.net.protocol import OK, OVERLOADED, WRITE
from paxoskv.node.client_port.clients import Clients, ClientStream
from paxoskv.node.client_port.large_writes import WAIT_S_MAX
from paxoskv.node.client_port.request_reader import RequestReader, kind_and_number
from paxoskv.node.request_types import RETRY_AFTER_MS, Caller
from tests.cluster.wire import PlainClient
from tests.node.live import LiveNode, idle
from tests.virtual_time import on_virtual_time

VALUE = bytes(500_000)
ROOM = 8
"""So many values fit into the budget."""


class Writer(PlainClient):
    session = 0

    def put(self, value=VALUE):
        """Return the frame of the next put."""
        self.number += 1
        return frame(protocol.encode(WRITE, self.number, commands.put(self.session, self.number, 0, b"k", value)))

    async def send_puts(self, count=1):
        self.write(b"".join(self.put() for _ in range(count)))
        await idle()

    async def begin_put(self):
        """Send all but the last byte of a put, and return the whole frame."""
        self.write((put := self.put())[:-1])
        await idle()
        return put

    async def status(self):
        return (await self.answer(self.number))[0]


class Node(LiveNode):
    def __init__(self):
        super().__init__(bytes_in_flight_max=2 << 20)
        self.uploads, self.clients, self.writers = self.api.uploads, Clients(self.api), []
        self.uploads.bytes_max = ROOM * (len(VALUE) + 100)
        self.clients._leader = lambda: (1, "")

    async def writer(self, features=(), user=None):
        near, far = socket.socketpair()
        _, stream = await asyncio.get_running_loop().connect_accepted_socket(lambda: ClientStream(self.clients), far)
        stream.caller = Caller("", user)
        self.writers.append(writer := Writer(*await asyncio.open_connection(sock=near)))
        writer.send(protocol.MAGIC, protocol.PROTOCOL, features)
        await writer.receive()
        if not stream.is_stranger():
            writer.session = await writer.open_session()
        return writer

    def leave_room(self, size_bytes):
        """Pretend that other writes are in flight."""
        self.service.proposals.bytes_in_flight = self.api.config.bytes_in_flight_max - size_bytes


@asynccontextmanager
async def serving():
    node = Node()
    try:
        yield node
    finally:
        for writer in node.writers:
            await writer.close()
        await idle()
    assert (node.uploads.size_bytes, node.uploads.queued_bytes) == (0, 0)


@on_virtual_time
async def test_an_upload_without_room_is_refused_and_succeeds_later_on_the_same_connection():
    async with serving() as node:
        writers = [await node.writer() for _ in range(ROOM + 1)]
        puts = [await writer.begin_put() for writer in writers]
        for at, status in ((-1, OVERLOADED), (0, OK), (1, OK)):
            writers[at].write(puts[at][-1:])
            assert await writers[at].status() == status
        writers[-1].write(puts[-1])
        assert await writers[-1].status() == OK


@pytest.mark.parametrize("reason", ["checksum", "too many requests"], ids=["damaged", "bundle"])
@on_virtual_time
async def test_a_discarded_frame_whose_numbers_are_not_certain_closes_its_connection(reason):
    async with serving() as node:
        writer, node.uploads.bytes_max = await node.writer([protocol.BUNDLES]), 0
        bundle = frame(protocol.encode((WRITE, 5, VALUE), (WRITE, 6, VALUE)))
        damaged = frame(protocol.encode(WRITE, 5, VALUE)).replace(b"\x93\x01\x05", b"\x93\x01\x04")
        writer.write(damaged if reason == "checksum" else bundle[:10_000])
        [(_, news, said)] = await writer.until_closed()
        assert (news, reason in said) == (protocol.GOODBYE, True)


@on_virtual_time
async def test_a_bundle_of_small_writes_displaces_large_ones_and_keeps_its_connection():
    async with serving() as node:
        for _ in range(ROOM):
            await (await node.writer()).begin_put()
        writer, numbers = await node.writer([protocol.BUNDLES]), range(2, 2 + protocol.BUNDLE_MAX)
        puts = [(WRITE, number, commands.put(writer.session, number, 0, b"k", bytes(2000))) for number in numbers]
        bundle, revision = frame(protocol.encode(*puts)), node.machine.revision
        for part in (bundle[:-1], bundle[-1:]):
            writer.write(part)
            await idle()
        assert node.machine.revision == revision + len(puts)


@on_virtual_time
async def test_a_waiting_write_is_dropped_while_its_connection_is_still_closing():
    """After a restore, its session may be that of another client."""
    async with serving() as node:
        writer, revision = await node.writer(), node.machine.revision
        node.leave_room(0)
        await writer.send_puts()
        node.clients._notify_all(bytes(4_000_000))  # the client does not read this, so closing takes long
        node.clients.close("the store was replaced")
        node.leave_room(2 * len(VALUE))
        await asyncio.sleep(WAIT_S_MAX)
        assert node.machine.revision == revision


@on_virtual_time
async def test_clients_without_a_login_keep_no_user_out_and_do_not_wait():
    async with serving() as node:
        await node.enforce()
        for _ in range(ROOM):
            await (await node.writer()).begin_put()
        user, stranger = await node.writer(user="root"), await node.writer()
        await user.send_puts()
        assert await user.status() == OK
        node.leave_room(1000)
        stranger.session = user.session
        await stranger.send_puts()
        assert await stranger.status() == protocol.DENIED


@pytest.mark.parametrize("features", [[], [protocol.BUNDLES]])
@on_virtual_time
async def test_large_writes_wait_in_order_while_a_small_one_of_their_connection_passes(features):
    async with serving() as node:
        writer = await node.writer(features)
        node.leave_room(100_000)
        writer.write(writer.put() + writer.put(bytes(70_000)) + writer.put(b"small"))
        assert await writer.status() == OK
        node.leave_room(len(VALUE) + 100)
        assert [(await writer.answer(number))[0] for number in (2, 3)] == [OK, OK]


@on_virtual_time
async def test_writes_that_have_waited_too_long_are_told_to_return_one_after_the_other():
    async with serving() as node:
        writer, revision = await node.writer(), node.machine.revision
        node.leave_room(0)
        await writer.send_puts(2)
        async with asyncio.timeout(WAIT_S_MAX):
            first, second = await writer.answer(2), await writer.answer(3)
        assert (first[0], second[0], node.machine.revision) == (OVERLOADED, OVERLOADED, revision)
        assert RETRY_AFTER_MS < first[2] < second[2]


@on_virtual_time
async def test_the_end_of_a_long_queue_is_kept_for_a_client_that_was_refused_and_has_no_place():
    async with serving() as node:
        greedy, other = await node.writer(), await node.writer()
        node.leave_room(0)
        await greedy.send_puts(ROOM // 2)
        for writer in (greedy, greedy, other):
            await writer.send_puts()
            assert await writer.status() == OVERLOADED
        await other.send_puts()
        await greedy.close()
        await idle()
        assert node.uploads.queued_bytes // len(VALUE) == 1
        node.leave_room(2 * len(VALUE))
        assert await other.status() == OK


@pytest.mark.parametrize(("in_flight_bytes", "status"), [(0, protocol.OK), (1_000_000, protocol.OVERLOADED)])
@on_virtual_time
async def test_a_large_write_waits_for_room_within_the_lowered_budget(in_flight_bytes, status):
    async with serving() as node:
        writer = await node.writer()
        node.api.budgets.fit(0)
        node.service.proposals.bytes_in_flight = in_flight_bytes
        writer.write(writer.put(bytes(1_500_000)))
        async with asyncio.timeout(2 * WAIT_S_MAX):
            assert await writer.status() == status


@on_virtual_time
async def test_a_bug_in_the_check_of_a_write_that_has_waited_closes_only_its_connection():
    """P38."""
    async with serving() as node:
        writer = await node.writer()
        node.leave_room(0)
        await writer.send_puts()
        node.api.prepare_write = Mock(side_effect=KeyError)
        node.leave_room(2 * len(VALUE))
        assert "internal error" in (await writer.until_closed())[-1][2]


@given(st.lists(st.integers(0, 100_000), max_size=5), st.integers(500, 90_000), st.integers(0, 100_000), st.booleans())
def test_each_request_is_delivered_or_refused_once_however_it_is_cut(sizes, step, bytes_max, may_upload):
    requests = [(WRITE, NUMBER_MAX >> 15 * at, bytes(size)) for at, size in enumerate(sizes)]
    data, seen = b"".join(frame(protocol.encode(*request)) for request in requests), []
    client = Mock(may_upload=lambda size: may_upload, on_discarded=lambda kind, number, size: seen.append(number))
    reader = RequestReader(client, uploads := Uploads(bytes_max))
    reader.frame_bytes_max = CLIENT_FRAME_BYTES_MAX
    for at in range(0, len(data), step):
        for request in map(protocol.decode, reader.feed(data[at : at + step])):
            assert request in requests
            seen.append(request[1])
        assert uploads.size_bytes <= bytes_max
    assert (seen, uploads.size_bytes) == ([number for _, number, _ in requests], 0)


@given(st.sampled_from([b"", b"\x93", b"\x93\x01"]), st.binary(max_size=30))
def test_any_first_bytes_give_a_valid_number_or_none(start, rest):
    found = kind_and_number(start + rest)
    assert found is None or 0 < found[1] <= NUMBER_MAX
