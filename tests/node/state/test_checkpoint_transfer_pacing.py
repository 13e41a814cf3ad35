"""A peer that copies a checkpoint under heavy writes gets larger parts, and the journal waits for it (P15)."""

from types import SimpleNamespace

from paxoskv.node.peers.messages import StatePart
from paxoskv.node.state.checkpoint_transfer_pacing import KEPT_S, PART_SCALE_MAX, QUICK_S, Receivers


def sending():
    world = SimpleNamespace(value_bytes=5000, now_s=0.0)
    receivers = Receivers(world, lambda: world.now_s)
    receivers.on_sent(2, StatePart(7, 0, 10_000, bytes(100)))
    return world, receivers


def test_parts_grow_with_the_writes_unless_they_are_requested_again():
    journal, receivers = sending()
    journal.now_s += QUICK_S
    assert receivers.part_bytes(2, 100, 100) == 100
    journal.value_bytes += 150
    assert receivers.part_bytes(2, 100, 100) == 300
    assert receivers.part_bytes(2, 0, 100) == receivers.part_bytes(3, 100, 100) == 100
    journal.value_bytes += 10_000
    assert receivers.part_bytes(2, 100, 100) == PART_SCALE_MAX * 100


def test_parts_double_only_while_the_link_is_quick():
    world, receivers = sending()
    sizes = [100]
    for took_s in (0.01, 0.01, 0.01, 0.01, 1.0):
        world.now_s += took_s
        size = receivers.part_bytes(2, sum(sizes), 100)
        receivers.on_sent(2, StatePart(7, sum(sizes), 10_000, bytes(size)))
        sizes.append(size)
    assert sizes == [100, 200, 400, 400, 400, 100]


def test_the_journal_waits_for_a_peer_for_a_limited_time_and_growth():
    world, receivers = sending()
    world.value_bytes += 999
    receivers.on_sent(2, StatePart(7, 100, 10_000, bytes(100)))
    receivers.on_sent(3, StatePart(0, 0, 0, b""))
    assert (receivers.trimmable(9, 1000), receivers.trimmable(4, 1000), receivers.trimmable(9, 999)) == (7, 4, 9)
    world.now_s += KEPT_S
    assert receivers.trimmable(9, 1000) == 9
