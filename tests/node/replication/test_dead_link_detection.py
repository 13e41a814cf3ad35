"""Links that stand and bring nothing back are dialled anew (R22)."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from paxoskv.node.replication.dead_link_detection import SILENCE_S, DeadLinkDetector
from tests.node.lab import configured

pytestmark = pytest.mark.core


class Links:
    """connected: the peers whose link is up. redialled: those that were dropped, in order."""

    def __init__(self) -> None:
        self.links = [2, 3]
        self.connected = [2, 3]
        self.redialled: list[int] = []

    def redial(self, peer: int, reason: str) -> None:
        self.redialled.append(peer)


class RedialHarness:
    """A `DeadLinkDetector` of node 1 and its clock. heard: the peers with which round trips come back."""

    def __init__(self, heartbeat_s: float = 0.0) -> None:
        self.links = Links()
        self.heard = {2, 3}
        self.now = 50.0
        replica = SimpleNamespace(hears=lambda peer, now: peer in self.heard)
        engine = SimpleNamespace(replica=replica, clock=lambda: self.now)
        self.redial = DeadLinkDetector(configured(heartbeat_s=heartbeat_s), engine, self.links)
        self.redial.check()

    def pass_time(self, seconds: float) -> None:
        for _ in range(10):
            self.now += seconds / 10
            self.redial.check()


def test_a_link_that_brings_no_round_trip_back_is_dialled_anew() -> None:
    """Found by the simulator: a damaged length made a peer wait for megabytes, and deaf for as long."""
    harness = RedialHarness()
    harness.heard = {3}
    harness.pass_time(SILENCE_S * 0.9)
    assert harness.links.redialled == []
    harness.pass_time(SILENCE_S * 0.2)
    assert harness.links.redialled == [2]
    harness.pass_time(SILENCE_S * 0.7)
    assert harness.links.redialled == [2], "the new connection has its own time"
    harness.pass_time(SILENCE_S * 0.5)
    assert harness.links.redialled == [2, 2]


def test_links_that_answer_and_links_that_are_down_are_left_alone() -> None:
    harness = RedialHarness()
    harness.links.connected = [2]
    harness.heard = {2}
    harness.pass_time(SILENCE_S * 5)
    assert harness.links.redialled == []


def test_a_link_that_has_just_come_up_has_its_time() -> None:
    harness = RedialHarness()
    harness.links.connected, harness.heard = [3], {3}
    harness.pass_time(SILENCE_S * 5)
    harness.links.connected = [2, 3]
    harness.pass_time(SILENCE_S * 0.9)
    assert harness.links.redialled == []


def test_a_link_has_time_for_its_first_heartbeat() -> None:
    """Heartbeats every 10 s are allowed, for slow lines: such a link was dialled anew before the first one left."""
    harness = RedialHarness(heartbeat_s=10)
    harness.heard = {3}
    harness.pass_time(20)
    assert harness.links.redialled == []
    harness.pass_time(4)
    assert harness.links.redialled == [2]


def test_a_stall_of_this_node_is_not_the_silence_of_a_link() -> None:
    harness = RedialHarness()
    harness.heard = set()
    harness.now += 2 * SILENCE_S
    harness.pass_time(SILENCE_S * 0.9)
    assert harness.links.redialled == []
