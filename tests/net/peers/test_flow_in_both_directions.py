"""Two lanes share a link, so the answers to the marks of each wait behind the bulk of the other (P46)."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial

import pytest

from paxoskv.net import protocol
from paxoskv.net.frames import PEER_FRAME_BYTES_MAX, FrameReader
from paxoskv.net.peers.flow_control import DELAY_S, Lane, Reading, cut

PARCEL = cut(bytes(100_000))
NARROW, WIDE = 1.25e6, 10e6


class End:
    """A node, its clock, and its direction of the link. trips_s: the round trips of its marks."""

    peer: End

    def __init__(self, link: Link) -> None:
        self.link = link
        self.origin_s = self.drift = self.free_s = 0.0
        self.is_sending = True
        self.way: deque[tuple[float, Callable[[], None]]] = deque()
        self.sent_bytes = 0
        self.trips_s: list[float] = []
        self.lane = Lane(self.write, self.clock, 64 << 20)

    def clock(self) -> float:
        return self.origin_s + self.link.now_s * (1 + self.drift)

    def write(self, framed: bytes) -> None:
        self.sent_bytes += len(framed)
        self.free_s = max(self.free_s, self.link.now_s) + len(framed) / self.link.bytes_per_s
        if framed not in PARCEL:
            _, position = protocol.decode(FrameReader(PEER_FRAME_BYTES_MAX).feed(framed)[0])
            self.carry(partial(self.peer.on_mark, position, self.link.now_s))

    def carry(self, arrive: Callable[[], None]) -> None:
        self.way.append((max(self.free_s, self.link.now_s) + self.link.round_trip_s / 2, arrive))

    def on_mark(self, position: int, sent_s: float) -> None:
        self.carry(partial(self.peer.on_marked, position, Reading(self.clock(), self.lane.in_flight), sent_s))

    def on_marked(self, position: int, reading: Reading, sent_s: float) -> None:
        self.trips_s.append(self.link.now_s - sent_s)
        self.lane.on_marked(position, reading)


class Link:
    def __init__(self, bytes_per_s: float, round_trip_s: float) -> None:
        self.now_s, self.bytes_per_s, self.round_trip_s = 0.0, bytes_per_s, round_trip_s
        self.ends = self.near, self.far = End(self), End(self)
        self.near.peer, self.far.peer = self.far, self.near

    def run(self, seconds: int) -> list[float]:
        """Let time pass, and return the share of its capacity that each direction has used."""
        for end in self.ends:
            end.sent_bytes, end.trips_s = 0, []
        for ms in range(1000 * seconds):
            self.now_s += 0.001
            for end in self.ends:
                while end.way and end.way[0][0] <= self.now_s:
                    end.way.popleft()[1]()
                while end.is_sending and end.lane.has_room():
                    end.lane.send(PARCEL)
                if ms % 50 == 0:
                    end.lane.look()
        return [end.sent_bytes / seconds / self.bytes_per_s for end in self.ends]


@pytest.mark.parametrize(("origin_s", "drift"), [(0, 0), (9e8, 5e-4), (-9e8, -5e-4)])
@pytest.mark.parametrize("is_late", [False, True])
def test_a_narrow_link_is_kept_busy_and_both_its_queues_short(origin_s: float, drift: float, is_late: bool) -> None:
    link = Link(NARROW, 0.004)
    link.far.origin_s, link.far.drift, link.far.is_sending = origin_s, drift, not is_late
    link.run(2)
    link.far.is_sending = True
    assert min(link.run(20)) > 0.8
    assert sum(link.near.trips_s) / len(link.near.trips_s) < 3 * DELAY_S
    assert max(link.near.trips_s) < 0.4, "the leader would step down"


@pytest.mark.parametrize(("round_trip_s", "drift"), [(0.04, 0), (0.15, 0.01), (0.15, -0.01)])
def test_bulk_in_one_direction_fills_a_link_that_grows_longer_or_whose_clocks_drift(
    round_trip_s: float, drift: float
) -> None:
    link = Link(WIDE, round_trip_s)
    link.far.drift, link.far.is_sending = drift, False
    link.run(3)
    link.round_trip_s = 0.15
    link.run(10)
    assert link.run(5)[0] > 0.9
    assert max(link.near.trips_s) < 0.15 + 3 * DELAY_S


@pytest.mark.parametrize(("round_trip_s", "jump_s"), [(0.002, 0), (0.15, 100), (0.15, -100)])
def test_both_directions_recover_from_a_longer_link_or_a_jump_of_a_clock(round_trip_s: float, jump_s: float) -> None:
    link = Link(WIDE, round_trip_s)
    link.run(3)
    link.round_trip_s, link.far.origin_s = 0.15, jump_s
    link.run(12)
    assert min(link.run(10)) > 0.5


def test_both_directions_keep_their_rate_when_the_round_trip_grows_from_40_to_150_ms() -> None:
    """Each direction grows by just under DELAY_S, which must not pass for a queue of the allowed length."""
    link = Link(WIDE, 0.04)
    link.run(3)
    link.round_trip_s = 0.15
    link.run(5)
    assert min(link.run(15)) > 0.5
