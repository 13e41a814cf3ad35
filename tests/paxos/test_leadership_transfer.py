"""How long a leader waits for the successor that it has told to campaign (P37)."""

import pytest

from paxoskv.paxos.leadership_transfer import Transfer
from paxoskv.paxos.timing import Timing

pytestmark = pytest.mark.core

TIMING = Timing()


def test_heartbeats_pause_only_briefly_after_the_successor_is_announced():
    """A heartbeat would start a new read lease, which blocks the successor. A long silence would cause an election."""
    longest_silence_s = TIMING.election_timeout_s / 2
    transfer = Transfer(successor=2, timing=TIMING, slot_s=0.0, now=10.0)
    assert not transfer.is_silent(now=10.0)

    transfer.on_told(now=10.0)  # The leader has told node 2 to campaign.
    assert transfer.is_silent(now=10.0)
    assert not transfer.is_silent(now=10.0 + 1.1 * longest_silence_s)


def test_a_transfer_times_out_after_the_repeat_interval_plus_the_time_of_two_slots():
    """Slow links or disks delay the successor's campaign as they delay slots, so a fixed timeout could be too short."""
    time_to_choose_a_slot_s = 0.1
    transfer = Transfer(successor=2, timing=TIMING, slot_s=time_to_choose_a_slot_s, now=10.0)
    deadline = 10.0 + TIMING.repeat_s + 2 * time_to_choose_a_slot_s
    assert not transfer.is_overdue(now=deadline - 0.01)
    assert transfer.is_overdue(now=deadline + 0.01)
