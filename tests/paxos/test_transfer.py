"""The times of a transfer of leadership (P37)."""

import pytest

from paxoskv.paxos.timing import Timing
from paxoskv.paxos.transfer import Transfer

pytestmark = pytest.mark.core

TIMING = Timing()


def test_heartbeats_go_on_until_the_successor_is_announced():
    transfer = Transfer(2, TIMING, 0.0, 10.0)
    assert not transfer.is_silent(10.0)
    transfer.on_told(10.0)
    assert transfer.is_silent(10.0)
    assert not transfer.is_silent(10.0 + 1.1 * TIMING.repeat_s)


def test_a_successor_gets_the_time_of_two_slots_more():
    transfer, due_s = Transfer(2, TIMING, 0.1, 10.0), 10.0 + TIMING.repeat_s + 0.2
    assert [transfer.is_overdue(now) for now in (due_s - 0.01, due_s + 0.01)] == [False, True]
