"""The server's HTTP/2 and its limits. The `h2` library is the client, and raises if the server breaks the protocol."""

import asyncio
from random import Random

import pytest

from paxoskv.grpc import hpack, http2, server as limits
from paxoskv.grpc.http2 import CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, PING, SETTINGS, frame
from paxoskv.internal.time_budget import TURN_S
from paxoskv.internal.upload_budget import SLOW_CHECKS
from scripts.fuzz.grpc import framed, request_headers
from tests.grpc.peers import Peer, Raw
from tests.support import eventually

HELLO = http2.PREFACE + frame(SETTINGS, 0, 0)
WINDOWS = (0, 100, 65_535)


def opening(stream, path=b"/t/wait", **more):
    headers = request_headers(path) | {name.encode(): value for name, value in more.items()}
    return frame(HEADERS, END_HEADERS, stream, hpack.encode(headers))


def setting(name, value):
    return frame(SETTINGS, 0, 0, name.to_bytes(2) + value.to_bytes(4))


# The protocol


async def test_padding_priority_and_continuation_are_understood_byte_by_byte(server):
    block, raw = hpack.encode(request_headers(b"/t/echo")), Raw(server)
    frames = [
        frame(http2.PRIORITY, 0, 1, bytes(5)),
        frame(HEADERS, http2.PADDED | http2.HAS_PRIORITY, 1, b"\2" + bytes(5) + block[:7] + bytes(2)),
        frame(CONTINUATION, 0, 1, block[7:20]),
        frame(CONTINUATION, END_HEADERS, 1, block[20:]),
        frame(0xFA, 0xFF, 1, b"unknown"),
        frame(PING, 0, 0, b"12345678"),
        frame(DATA, http2.PADDED, 1, b"\3" + framed(b"hello")[:2] + bytes(3)),
        frame(DATA, END_STREAM, 1 << 31 | 1, framed(b"hello")[2:]),
    ]
    for byte in HELLO + b"".join(frames):
        await raw.feed(bytes([byte]))
    assert frame(DATA, 0, 1, framed(b"hello")) in raw.pipe.written
    assert frame(PING, http2.ACK, 0, b"12345678") in raw.pipe.written


@pytest.mark.parametrize("seed", range(5))
async def test_responses_fill_the_windows_and_never_exceed_them(server, seed):
    rng, peer = Random(seed), Peer(server, window=WINDOWS[seed % 3], connection_window=1)
    await peer.exchange()
    sizes = {peer.open(b"/t/zeros", b"%d" % size): size for size in (0, 96, 16_380, *[16_379] * 5, 100_000, 200_000)}
    await peer.exchange()
    while waiting := [stream for stream in sizes if peer.status(stream)]:
        assert all(peer.h2.remote_flow_control_window(stream) <= 0 for stream in waiting)
        if rng.random() < 0.2:
            peer.h2.update_settings({http2.INITIAL_WINDOW_SIZE: rng.choice(WINDOWS)})
        else:
            peer.h2.increment_flow_control_window(rng.choice((1, 999, 40_000)), rng.choice((None, rng.choice(waiting))))
        await peer.exchange()
    assert peer.data == {stream: framed(bytes(size)) for stream, size in sizes.items()}
    assert not peer.connection.streams


async def test_the_window_of_a_stream_is_returned_with_its_padding_as_requests_are_read(server):
    peer = Peer(server, window=1 << 30)
    read, unread = peer.open(b"/t/stream"), peer.open(b"/t/unread")
    await peer.exchange()
    full = peer.h2.local_flow_control_window(read)
    for _ in range(400):
        for stream in (read, unread):
            peer.h2.send_data(stream, framed(bytes(995)), pad_length=255)
        await peer.exchange()
    assert peer.h2.local_flow_control_window(read) > full - 70_000
    assert peer.h2.local_flow_control_window(unread) == full - 400_000


async def test_held_work_runs_when_its_stream_has_room_and_never_after_a_reset(server):
    peer, ran = Peer(server, window=0), []
    first, second = peer.open(b"/t/unread"), peer.open(b"/t/unread")
    await peer.exchange()
    for call in server.calls:
        call.send(b"x")
        assert not call.is_writable
        call.hold(lambda call=call: ran.append(call.id))
    await peer.exchange()
    assert ran == []
    peer.h2.reset_stream(first)
    peer.h2.update_settings({http2.INITIAL_WINDOW_SIZE: 100})
    await peer.exchange()
    assert (ran, server.cancelled) == ([second], server.calls[:1])


async def test_a_message_does_not_overtake_a_queued_one_when_the_socket_has_room_again(server):
    peer = Peer(server)
    stream = peer.open(b"/t/unread")
    await peer.exchange()
    peer.connection.pause_writing()
    server.calls[0].send(b"first")
    peer.connection.resume_writing()
    server.calls[0].send(b"second")
    await peer.exchange()
    assert peer.data[stream] == framed(b"first") + framed(b"second")


@pytest.mark.parametrize("path", [b"/t/echo", b"/t/stream"])
@pytest.mark.parametrize(("data", "status"), [(b"\1\0\0\0\0", 12), (b"\0\0\x20\0\1", 8), (b"\0\0\0\0\2a", 13)])
async def test_a_compressed_oversized_or_truncated_request_fails_only_its_call(server, path, data, status):
    peer = Peer(server)
    peer.h2.send_data(peer.open(path), data, end_stream=True)
    assert await peer.is_served()
    assert peer.status(1) == status


@pytest.mark.parametrize("more", [{"big": "x" * 100_000}, {f"x{n}": "v" for n in range(100)}], ids=["bytes", "names"])
async def test_large_headers_fail_only_their_call_and_still_update_the_table(server, more):
    peer = Peer(server)
    for _ in range(2):  # the second block is cached
        assert await peer.is_served()
    beside, refused = peer.open(b"/t/wait", b""), peer.open(b"/t/echo", b"", **more)
    assert await peer.is_served()
    assert (peer.status(refused), peer.status(beside), server.cancelled) == (8, -1, [])
    assert b"send less metadata" in peer.headers[refused][b"grpc-message"]


async def test_a_server_that_goes_away_finishes_open_calls_and_refuses_new_ones(server):
    raw = await Raw(server).feed(HELLO + opening(1, b"/t/echo"))
    server.go_away("bye")
    await raw.feed(opening(3) + frame(DATA, END_STREAM, 1, framed(b"hello")))
    assert frame(http2.GOAWAY, 0, 0, b"\0\0\0\1\0\0\0\0bye") in raw.pipe.written
    assert frame(http2.RST_STREAM, 0, 3, http2.REFUSED_STREAM.to_bytes(4)) in raw.pipe.written
    assert framed(b"hello") in raw.pipe.written


VIOLATIONS = {
    "an even stream": (opening(2), http2.PROTOCOL_ERROR),
    "an old stream": (opening(3) + opening(1), http2.PROTOCOL_ERROR),
    "data on an idle stream": (frame(DATA, 0, 1, b"x"), http2.PROTOCOL_ERROR),
    "data on stream 0": (frame(DATA, 0, 0, b"x"), http2.PROTOCOL_ERROR),
    "data after the end": (opening(1) + frame(DATA, END_STREAM, 1, framed(b"")) * 2, http2.STREAM_CLOSED),
    "data beyond the window": (opening(1, b"/t/unread") + frame(DATA, 0, 1, bytes(16_384)) * 137, 3),
    "too much padding": (opening(1) + frame(DATA, http2.PADDED, 1, b"\1"), http2.PROTOCOL_ERROR),
    "a large frame": (frame(DATA, 0, 1, bytes(16_385))[:9], http2.FRAME_SIZE_ERROR),
    "a short ping": (frame(PING, 0, 0), http2.FRAME_SIZE_ERROR),
    "half a setting": (frame(SETTINGS, 0, 0, bytes(3)), http2.FRAME_SIZE_ERROR),
    "tiny frames": (setting(http2.MAX_FRAME_SIZE, 1), http2.PROTOCOL_ERROR),
    "a huge first window": (setting(http2.INITIAL_WINDOW_SIZE, 1 << 31), http2.FLOW_CONTROL_ERROR),
    "a huge window": (frame(http2.WINDOW_UPDATE, 0, 0, b"\x7f\xff\xff\xff"), http2.FLOW_CONTROL_ERROR),
    "a window update of 0": (frame(http2.WINDOW_UPDATE, 0, 0, bytes(4)), http2.PROTOCOL_ERROR),
    "a push": (frame(http2.PUSH_PROMISE, END_HEADERS, 1, bytes(4)), http2.PROTOCOL_ERROR),
    "a lone continuation": (frame(CONTINUATION, END_HEADERS, 1), http2.PROTOCOL_ERROR),
    "an interrupted block": (frame(HEADERS, 0, 1) + opening(3), http2.PROTOCOL_ERROR),
    "an endless block": (frame(HEADERS, 0, 1) + frame(CONTINUATION, 0, 1, bytes(9000)) * 30, http2.ENHANCE_YOUR_CALM),
    "a malformed block": (frame(HEADERS, END_HEADERS, 1, b"\x80"), http2.COMPRESSION_ERROR),
}


@pytest.mark.parametrize("name", VIOLATIONS)
async def test_a_violation_ends_the_connection_with_its_code(server, name):
    frames, code = VIOLATIONS[name]
    assert (await Raw(server).feed(HELLO + frames)).goaway_code() == code


@pytest.mark.parametrize("data", [b"", b"PRI * HTTP/1.1", http2.PREFACE, http2.PREFACE + opening(1)])
async def test_a_connection_begins_with_the_preface_and_settings_in_time(server, monkeypatch, data):
    monkeypatch.setattr(limits, "HANDSHAKE_S", 0)
    assert (await Raw(server).feed(data)).goaway_code() == http2.PROTOCOL_ERROR
    assert await Peer(server).is_served()


# Floods

FLOODS = {
    "pings": frame(PING, 0, 0, bytes(8)) * 200,
    "settings": frame(SETTINGS, 0, 0) * 200,
    "resets": b"".join(opening(stream) + frame(http2.RST_STREAM, 0, stream, bytes(4)) for stream in range(1, 400, 2)),
    "empty data": opening(1) + frame(DATA, 0, 1) * 200,
    "empty continuations": frame(HEADERS, 0, 1) + frame(CONTINUATION, 0, 1) * 200,
    "unknown frames": frame(0xFA, 0, 0) * 200,
}


@pytest.fixture
def small_allowance(monkeypatch):
    monkeypatch.setattr(http2, "OVERHEAD_BURST", 100)
    monkeypatch.setattr(http2, "OVERHEAD_PER_S", 0)


@pytest.mark.parametrize("name", FLOODS)
async def test_a_flood_ends_the_connection(server, small_allowance, name):
    assert (await Raw(server).feed(HELLO + FLOODS[name])).goaway_code() == http2.ENHANCE_YOUR_CALM


@pytest.mark.parametrize("path", [b"/t/echo", b"/t/fail"])
async def test_a_ping_and_an_empty_last_frame_with_every_call_are_no_flood(server, small_allowance, path):
    raw = await Raw(server).feed(HELLO)
    for stream in range(1, 600, 2):
        request = frame(DATA, 0, stream, framed(b"")) + frame(DATA, END_STREAM, stream)
        await raw.feed(opening(stream, path) + request + frame(PING, 0, 0, bytes(8)))
    assert raw.connection.closed_because is None


async def test_pings_in_quick_succession_are_all_answered_in_order(server):
    payloads = [b"%8d" % number for number in range(3)]
    raw = await Raw(server).feed(HELLO + b"".join(frame(PING, 0, 0, payload) for payload in payloads))
    await eventually(lambda: b"".join(frame(PING, http2.ACK, 0, payload) for payload in payloads) in raw.pipe.written)


async def most_in_a_turn(counter, total):
    most = before = 0
    async with asyncio.timeout(60):
        while before < total:
            most, before = max(most, counter() - before), counter()
            await asyncio.sleep(0)
    return most


async def test_many_connections_share_the_time_of_one_turn(server, monkeypatch):
    monkeypatch.setattr(http2, "perf_counter", lambda: len(server.calls) * TURN_S / 500)
    calls = b"".join(opening(id, b"/t/echo") + frame(DATA, END_STREAM, id, framed(b"")) for id in range(1, 600, 2))
    raws = [Raw(server) for _ in range(20)]
    for raw in raws:
        raw.connection.data_received(HELLO + calls)
    assert not any(raw.pipe.is_read for raw in raws)
    assert await most_in_a_turn(lambda: len(server.calls), 6_000) < 1_000


async def test_many_streams_share_the_time_of_one_turn(server):
    calls = b"".join(opening(id, b"/t/stream") + frame(DATA, 0, id, framed(b"") * 50) for id in range(1, 400, 2))
    Raw(server).connection.data_received(HELLO + calls)
    assert await most_in_a_turn(lambda: server.echoed, 10_000) < 2_000


# Memory


async def test_a_stream_over_the_limit_is_refused(server, monkeypatch):
    monkeypatch.setattr(limits, "STREAMS_MAX", 2)
    peer = Peer(server)
    streams = [peer.open(b"/t/wait", b"") for _ in range(3)]
    await peer.exchange()
    assert (peer.resets, len(server.calls)) == ({streams[2]: http2.REFUSED_STREAM}, 2)


@pytest.mark.parametrize("limit", ["CONNECTION_BYTES_MAX", "request_bytes_max"])
async def test_the_handler_learns_that_its_call_was_ended_for_lack_of_memory(server, monkeypatch, limit):
    monkeypatch.setattr(limits if limit.isupper() else server, limit, 500_000)
    raw = await Raw(server).feed(HELLO + opening(1, b"/t/unread") + frame(DATA, 0, 1, bytes(10_000)) * 51)
    assert b"too many bytes" in raw.pipe.written
    assert server.cancelled == server.calls


async def test_headers_count_as_memory(server):
    server.request_bytes_max = 500_000
    raw = await Raw(server).feed(HELLO + b"".join(opening(id, ballast=bytes(15_000)) for id in range(1, 200, 2)))
    assert 0 < len(raw.connection.streams) < 34


async def test_unfinished_requests_of_one_client_do_not_lock_others_out(server):
    start, part = HELLO + opening(1, b"/t/unread"), frame(DATA, 0, 1, bytes(10_000))
    greedy = await Raw(server).feed(start + part * 200)
    server.request_bytes_max = server.request_bytes
    assert await Peer(server).is_served()
    assert not greedy.pipe.is_closing()
    modest = await Raw(server).feed(start + part * 30)
    assert (greedy.pipe.is_closing(), modest.pipe.is_closing()) == (True, False)


async def test_the_reserves_of_many_connections_do_not_add_up_without_limit(server):
    """P76."""
    server.request_bytes_max = 500_000
    for _ in range(20):
        await Raw(server).feed(HELLO + opening(1, b"/t/unread") + frame(DATA, 0, 1, bytes(10_000)) * 20)
    assert server.request_bytes <= 2 * server.request_bytes_max
    assert await Peer(server).is_served()


async def test_every_connection_has_its_reserve_while_there_is_spare_memory(server):
    server.request_bytes_max, server.has_spare_memory = 500_000, lambda: True
    for _ in range(20):
        await Raw(server).feed(HELLO + opening(1, b"/t/unread") + frame(DATA, 0, 1, bytes(10_000)) * 20)
    assert server.request_bytes > 20 * 200_000


def upload(path=b"/t/wait", **more):
    """Return a call with a request of 400 kB, without the frame that completes it."""
    return opening(1, path, **more) + frame(DATA, 0, 1, (400_001).to_bytes(5)) + frame(DATA, 0, 1, bytes(10_000)) * 40


STALLS = {
    "requests": (upload(), SLOW_CHECKS + 1),
    "streams": (upload(b"/t/stream"), SLOW_CHECKS + 1),
    "headers": (b"".join(map(opening, range(1, 200, 2))), SLOW_CHECKS + 1),
    "strangers": (upload(stranger=b"yes"), 1),
}


@pytest.mark.parametrize("name", STALLS)
async def test_stalled_uploads_give_way_only_when_their_room_is_needed(server, name):
    """P76."""
    sent, checks = STALLS[name]
    server.stalls.is_stranger = lambda call: b"stranger" in call.metadata
    stalled = [await Raw(server).feed(HELLO + sent) for _ in range(6)]
    server.request_bytes_max = server.request_bytes
    for _ in range(checks):
        server.check_uploads()
    assert server.request_bytes == server.request_bytes_max
    newcomer = await Raw(server).feed(HELLO + upload() + frame(DATA, END_STREAM, 1, b"x"))
    assert server.calls[-1].peer is newcomer.connection
    assert 1 <= sum(b"too many bytes" in raw.pipe.written for raw in stalled) <= 2


async def test_a_slow_upload_is_not_displaced_once_it_is_complete(server):
    """Its write may have been applied."""
    slow = await Raw(server).feed(HELLO + upload())
    server.request_bytes_max = 500_000
    for _ in range(SLOW_CHECKS + 1):
        server.check_uploads()
    await slow.feed(frame(DATA, 0, 1, b"x"))
    newcomer = await Raw(server).feed(HELLO + upload())
    assert [b"too many bytes" in raw.pipe.written for raw in (slow, newcomer)] == [False, True]


@pytest.mark.parametrize("window", [0, 100_004], ids=["nothing", "all but the last byte"])
async def test_the_client_that_leaves_the_most_responses_unread_is_disconnected(server, window):
    server.backlog.bytes_max = 500_000
    greedy, modest = Peer(server, window), Peer(server, window)
    for peer in [greedy] * 9 + [modest] * 3:
        peer.open(b"/t/zeros", b"100000")
        await peer.exchange()
    assert (greedy.pipe.is_closing(), modest.pipe.is_closing()) == (True, False)


@pytest.mark.parametrize("limit", [16 << 20, 64 << 20], ids=["above the limit", "below it"])
async def test_other_streams_take_turns_with_a_large_response(server, monkeypatch, limit):
    monkeypatch.setattr(http2, "BLOCKED_BYTES_MAX", limit)
    peer = Peer(server, window=1 << 30)
    peer.open(b"/t/wait", b"")
    await peer.exchange()
    peer.open(b"/t/zeros", b"20000000")
    await peer.feed(peer.h2.data_to_send())
    call = server.calls[0]
    for _ in range(3):
        assert call.is_writable
        call.send(b"event")
        assert not call.is_writable
        for _ in range(2):
            peer.pipe.read()
            await peer.feed(b"")
    assert peer.connection.blocked_bytes == 20_000_000


async def test_a_burst_of_responses_waits_for_a_client_that_reads(server):
    peer = Peer(server)
    streams = [peer.open(b"/t/wait", b"") for _ in range(1100)]
    await peer.exchange()
    for call in server.calls:
        call.finish(bytes(16_000))
    await peer.feed(b"")
    assert len(peer.pipe.written) < 3 * http2.TURN_WRITE_BYTES_MAX
    await peer.exchange()
    assert {peer.status(stream) for stream in streams} == {0}


@pytest.mark.parametrize(("module", "limit"), [(limits, "STUCK_S"), (http2, "BLOCKED_BYTES_MAX")])
async def test_a_client_that_does_not_read_its_socket_is_disconnected(server, monkeypatch, module, limit):
    monkeypatch.setattr(module, limit, 0)
    peer = Peer(server, window=1 << 30)
    assert await peer.is_served()
    peer.open(b"/t/zeros", b"5000000")
    await peer.feed(peer.h2.data_to_send())
    assert peer.pipe.is_closing()
