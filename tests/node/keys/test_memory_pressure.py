"""Which voters count as short of memory, and for how long (P60)."""

import pytest

from paxoskv.node.keys.memory_pressure import HEARD_S, REPORT_S, SLEEP_S_MAX, MemoryPressure
from paxoskv.node.peers.messages import ShortOfMemory
from paxoskv.node.runtime.memory import GROWTH_BYTES_PER_S
from tests.node.lab import Lab

pytestmark = pytest.mark.core

PLENTY = 1 << 50


class Node:
    """Node 1 of three, which is its own gauge and quota."""

    def __init__(self):
        self.lab, self.short_of_memory = Lab(3), []
        self.room_bytes = PLENTY
        self._headroom = MemoryPressure(self.lab.engine, self.lab.mesh, self, self)

    def spare_bytes(self):
        return self.room_bytes

    def short_after(self, seconds):
        self.lab.now_s += seconds
        self._headroom.check()
        return self.short_of_memory


@pytest.fixture
def node():
    return Node()


def test_only_voters_stop_writes_and_only_while_they_say_so(node):
    for peer in (3, 4):
        node.lab.mesh.receive(peer, ShortOfMemory())
    assert node.short_after(HEARD_S / 2) == [3]
    node.lab.mesh.receive(2, ShortOfMemory())
    assert [node.short_after(seconds) for seconds in (0, HEARD_S / 2, HEARD_S / 2)] == [[2, 3], [2], []]


def test_a_node_says_that_it_is_short_until_it_has_room_again(node, caplog):
    reports = []
    node.lab.mesh.broadcast = reports.append
    assert node.short_after(0) == []
    node.room_bytes = 0
    assert [node.short_after(seconds) for seconds in (SLEEP_S_MAX, REPORT_S / 2, REPORT_S / 2)] == [[1]] * 3
    node.room_bytes = PLENTY
    assert node.short_after(REPORT_S) == []
    assert (reports, caplog.text.count("short of memory")) == ([ShortOfMemory()] * 2, 1)


def test_memory_is_measured_again_before_the_fastest_growth_could_use_it_up(node):
    node.room_bytes = GROWTH_BYTES_PER_S / 4
    assert node.short_after(0) == []
    node.room_bytes = 0
    assert [node.short_after(0.125) for _ in range(2)] == [[], [1]]
