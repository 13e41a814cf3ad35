"""The times of a transfer of leadership (P37).

The leader sends TimeoutNow to make its successor campaign. `repeat_s` is half an election timeout, and `slot_s` is the
time that it takes to get one slot chosen.
"""

import pytest

from paxoskv.paxos.leadership_transfer import Transfer
from paxoskv.paxos.timing import Timing

pytestmark = pytest.mark.core

TIMING = Timing()


def test_heartbeats_pause_only_briefly_after_the_successor_is_announced():
    """`on_told` records that the TimeoutNow was sent. While `is_silent`, the leader sends no heartbeats.

    A heartbeat would start a new read lease, which blocks the successor. A long pause would cause an election.
    """
    transfer = Transfer(successor=2, timing=TIMING, slot_s=0.0, now=10.0)
    assert not transfer.is_silent(now=10.0)
    transfer.on_told(now=10.0)
    assert transfer.is_silent(now=10.0)
    assert not transfer.is_silent(now=10.0 + 1.1 * TIMING.repeat_s)


def test_a_transfer_times_out_after_the_repeat_interval_plus_the_time_of_two_slots():
    """Slow links or disks delay the successor's campaign as they delay slots, so it gets more time."""
    slot_s = 0.1
    transfer = Transfer(successor=2, timing=TIMING, slot_s=slot_s, now=10.0)
    due_s = 10.0 + TIMING.repeat_s + 2 * slot_s
    assert [transfer.is_overdue(now) for now in (due_s - 0.01, due_s + 0.01)] == [False, True]
