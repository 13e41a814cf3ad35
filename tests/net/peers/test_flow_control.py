"""Bulk to a peer: what is urgent never waits long, links are kept busy, nothing is put together wrongly (P46)."""

from collections import deque

import pytest
from hypothesis import given, strategies as st

from paxoskv.net import protocol
from paxoskv.net.frames import PEER_FRAME_BYTES_MAX, FrameReader
from paxoskv.net.peers.flow_control import (
    BACKLOG_WINDOWS,
    DELAY_S,
    MARK,
    PIECE,
    PIECE_BYTES,
    WHOLE_BYTES_MAX,
    WINDOW_BYTES_MAX,
    WINDOW_BYTES_MIN,
    WINDOW_BYTES_START,
    Lane,
    Pieces,
    Window,
    cut,
)
from paxoskv.net.protocol import ProtocolError

MIB = 1 << 20
SMALL = cut(protocol.encode("small"))


class Pipe:
    """A lane into a link of `bytes_per_s` that takes `trip_s` for each direction; the peer answers marks at once.

    delays_s: how long each frame was on its way.
    """

    def __init__(self, bytes_per_s: float, trip_s: float = 0.0005, bytes_max: int = 64 * MIB) -> None:
        self.now = 100.0
        self.bytes_per_s = bytes_per_s
        self.trip_s = trip_s
        self.free_s = self.now
        self.way: deque[tuple[float, float, bytes]] = deque()
        self.answers: deque[tuple[float, int]] = deque()
        self.delivered = 0
        self.delays_s: list[float] = []
        self.lane = Lane(self.write, lambda: self.now, bytes_max)

    def write(self, framed: bytes) -> None:
        self.free_s = max(self.free_s, self.now) + len(framed) / self.bytes_per_s
        self.way.append((self.free_s + self.trip_s, self.now, framed))

    def run(self, seconds: float, supply: int = 0) -> None:
        """Let time pass; offer parcels of `supply` bytes whenever there is room."""
        end_s = self.now + seconds
        while self.now < end_s:
            while supply and self.lane.has_room():
                self.lane.send(cut(bytes(supply), self.lane.piece_bytes))
            self.now += 0.001
            while self.way and self.way[0][0] <= self.now:
                _, since_s, framed = self.way.popleft()
                self.delivered += len(framed)
                self.delays_s.append(self.now - since_s)
                fields = protocol.decode(FrameReader(PEER_FRAME_BYTES_MAX).feed(framed)[0])
                if fields[0] == MARK:
                    self.answers.append((self.now + self.trip_s, fields[1]))
            while self.answers and self.answers[0][0] <= self.now:
                self.lane.on_marked(self.answers.popleft()[1])


@pytest.mark.parametrize("trip_s", [0.0005, 0.05])
@pytest.mark.parametrize("bytes_per_s", [1e6, 12.5e6, 50e6])
def test_a_link_is_kept_busy_and_its_queue_short(bytes_per_s: float, trip_s: float) -> None:
    pipe = Pipe(bytes_per_s, trip_s)
    pipe.run(1.0, supply=MIB)
    pipe.delivered, pipe.delays_s = 0, []
    pipe.run(2.0, supply=MIB)
    assert pipe.delivered > 0.8 * 2.0 * bytes_per_s
    assert (pipe.lane.piece_bytes > PIECE_BYTES) == (bytes_per_s * (2 * trip_s + DELAY_S) > MIB)
    piece_s = PIECE_BYTES / bytes_per_s
    assert max(pipe.delays_s) < 2 * trip_s + 2.5 * DELAY_S + 2 * piece_s, "a heartbeat would wait for so long"


def test_a_long_link_is_filled_within_a_few_round_trips() -> None:
    pipe = Pipe(12.5e6, trip_s=0.075)
    pipe.run(2.0, supply=MIB)
    assert pipe.delivered > (2.0 - 5 * 0.15) * pipe.bytes_per_s
    assert max(pipe.delays_s) < pipe.trip_s + 2 * DELAY_S


def test_a_lane_is_free_when_little_is_queued_although_much_is_in_flight() -> None:
    pipe = Pipe(1e6)
    pipe.lane.send(cut(bytes(WINDOW_BYTES_START + 100)))
    assert pipe.lane.is_free
    pipe.lane.send(cut(bytes(WINDOW_BYTES_START // 2)))
    assert not pipe.lane.is_free


def test_a_link_that_becomes_slow_is_noticed() -> None:
    pipe = Pipe(12.5e6)
    pipe.run(0.5, supply=MIB)
    pipe.bytes_per_s = 1.5e6
    pipe.run(8.0, supply=MIB)
    pipe.delays_s = []
    pipe.run(1.0, supply=MIB)
    assert max(pipe.delays_s) < 3 * DELAY_S


def test_a_peer_that_stood_still_gets_little_at_first_and_soon_as_much_as_before() -> None:
    window = Window()
    window.on_answer(WINDOW_BYTES_START, 5.0)
    assert window.size == WINDOW_BYTES_MIN
    for _ in range(6):
        window.on_answer(window.size, 0.001)
    assert window.size > 1_000_000


def test_a_window_is_bounded_however_fast_the_link() -> None:
    """P33: it takes memory on the other side if that side stalls."""
    window = Window()
    for _ in range(50):
        window.on_answer(window.size, 0.0001)
    assert window.size == WINDOW_BYTES_MAX


def test_light_traffic_does_not_change_the_window() -> None:
    window = Window()
    for _ in range(100):
        window.on_answer(500, 0.0002)
    assert window.size == WINDOW_BYTES_START


def test_a_lane_queues_at_most_its_bandwidth_limit_plus_one_parcel() -> None:
    pipe = Pipe(1e6)
    assert pipe.lane.has_room()
    pipe.lane.send(cut(bytes(MIB)))
    assert not pipe.lane.has_room()
    pipe.run(0.8)
    assert pipe.lane.has_room(), "less than half a second's worth is left"
    assert not pipe.lane.has_room(0.1), "who leaves the rest to others still waits"


def test_the_bound_of_the_configuration_holds_on_a_fast_link_too() -> None:
    pipe = Pipe(1e9, bytes_max=1_000)
    pipe.lane.send(cut(bytes(1_001)))
    assert not pipe.lane.has_room()
    assert BACKLOG_WINDOWS * WINDOW_BYTES_START > 1_001


def test_a_parcel_is_carried_until_a_mark_behind_it_is_answered() -> None:
    pipe = Pipe(1e6)
    pipe.lane.send(SMALL, "first")
    pipe.lane.send(SMALL, "second")
    pipe.run(0.1)
    assert pipe.lane.carries("first"), "nothing has asked yet how far the peer has read"
    pipe.lane.look()
    pipe.lane.send(SMALL, "third")
    pipe.run(0.1)
    assert [key for key in ("first", "second", "third") if pipe.lane.carries(key)] == ["third"]


def test_a_mark_whose_answer_is_lost_is_repeated() -> None:
    """P31: the loss of single frames must not stop the lane permanently."""
    pipe = Pipe(1e9)
    pipe.lane.send(cut(bytes(MIB)), "value")
    pipe.way.clear()
    pipe.run(0.1)
    assert pipe.lane.carries("value")
    for _ in range(20):
        pipe.run(0.1)
        pipe.lane.look()
    assert not pipe.lane.carries("value")


def test_a_late_answer_does_not_look_early_because_its_mark_was_repeated() -> None:
    pipe = Pipe(1e6)
    pipe.lane.send(cut(bytes(MIB)))
    position = pipe.lane.in_flight
    pipe.now += 1.0
    pipe.lane.look()
    pipe.lane.on_marked(position)
    assert pipe.lane.in_flight < WINDOW_BYTES_START


def test_the_answer_to_a_mark_of_the_former_connection_says_nothing() -> None:
    """P31."""
    former = Pipe(1e6)
    former.lane.send(cut(bytes(1_000)))
    lane = Lane(former.write, lambda: former.now, MIB, former.lane.position)
    lane.send(SMALL, "new")
    lane.look()
    lane.on_marked(former.lane.position)
    assert lane.carries("new")


# Pieces


@given(st.integers(1, 3 * WHOLE_BYTES_MAX + 1))
def test_a_payload_is_cut_and_put_together_again(size: int) -> None:
    payload = bytes(range(256)) * (size // 256 + 1)
    payload = payload[:size]
    frames = FrameReader(PEER_FRAME_BYTES_MAX).feed(b"".join(cut(payload)))
    if size <= WHOLE_BYTES_MAX:
        assert frames == [payload]
        return
    pieces = Pieces()
    put_together = []
    for one in frames:
        kind, *fields = protocol.decode(one)
        assert kind == PIECE
        put_together.append(pieces.add(*fields))
    assert put_together == [*[None] * (len(frames) - 1), payload]


@given(st.lists(st.tuples(st.integers(0, 2), st.integers(0, 3)), max_size=20))
def test_pieces_lost_repeated_or_of_two_payloads_never_make_a_third(order: list[tuple[int, int]]) -> None:
    """P31: three payloads of four pieces each, which arrive in any order and number."""
    payloads = [letter * 8 for letter in (b"a", b"b", b"c")]
    pieces = Pieces()
    for which, piece in order:
        whole = pieces.add(which, 2 * piece, 8, payloads[which][2 * piece : 2 * piece + 2])
        assert whole is None or whole == payloads[which]


def test_a_payload_that_begins_where_another_broke_off_is_lost() -> None:
    """P31: the last piece of the first and the first piece of the second did not arrive."""
    pieces = Pieces()
    assert pieces.add(1, 0, 4, b"ab") is None
    assert pieces.add(2, 2, 4, b"CD") is None
    assert pieces.add(1, 2, 4, b"cd") is None, "what was there is forgotten"


@pytest.mark.parametrize(
    "piece", [(0, 0, b""), (0, 4, b""), (3, 4, b"ab"), (0, PEER_FRAME_BYTES_MAX + 1, b"a"), (1 << 62, 1 << 62, b"a")]
)
def test_a_malformed_piece_is_refused(piece: tuple[int, int, bytes]) -> None:
    """H1."""
    with pytest.raises(ProtocolError, match="no piece"):
        Pieces().add(7, *piece)
