"""The time that a leader writes to the log."""

from types import SimpleNamespace

import pytest

from paxoskv.node.replication.log_time import ALLOWANCE_S, ALLOWANCE_SHARE, LogClock
from tests.paxos.slow_links import SlowCluster
from tests.paxos.world import TICK_S, TIMEOUT_S

pytestmark = pytest.mark.core


def leading(clock):
    """Return the engine of an idle leader that is in touch with a quorum."""
    replica = SimpleNamespace(log=SimpleNamespace(commit_slot=0), next_slot=1, alone_s=0.0)
    replica.reached_s = lambda slot, now: clock()
    engine = SimpleNamespace(leads=True, replica=replica, long_slot_s=0.0, is_in_touch=lambda: True, clock=clock)
    engine.machine = SimpleNamespace(applied_slot=0)
    return engine


def test_the_batches_together_carry_the_time_that_has_passed_and_never_more():
    passed_s, carried_ms = 0.0, 0
    engine = leading(lambda: 64 + passed_s)
    clock = LogClock(engine, lambda: 64 + passed_s, session_idle_ms=600_000, silence_s=TIMEOUT_S)
    for _ in range(1_000):
        carried_ms += clock.advance()
        assert passed_s * 1000 - 1 <= carried_ms <= passed_s * 1000
        passed_s += 33 / 64


@pytest.mark.parametrize("suspended_s", [0, 3_600])
@pytest.mark.parametrize("is_long_slot", [False, True], ids=["alone", "long slot"])
def test_a_stall_is_left_out_once_even_if_the_machine_was_suspended_before(is_long_slot, suspended_s):
    """With read leases, the engine's clock counts suspended time, and so it is ahead of the log's (P24)."""
    now = 64.0
    engine = leading(lambda: now + suspended_s)
    clock = LogClock(engine, lambda: now, session_idle_ms=600_000, silence_s=TIMEOUT_S)
    clock.advance()
    now += 1
    if is_long_slot:
        engine.long_slot_s = engine.clock()
    else:
        engine.replica.alone_s = engine.clock()
    assert clock.advance() == 0
    now += 0.5
    assert clock.advance() == 500


@pytest.mark.parametrize("trip_s", [0.6, 1.0])
@pytest.mark.parametrize("slow_s", [1, 6, 9])
def test_a_cut_stops_log_time_within_the_timeout_even_on_links_that_are_always_slower(trip_s, slow_s):
    """P18, P67: the leader goes on for seconds, in which nobody can renew a lease."""
    c = SlowCluster()
    c.slow_down(trip_s)
    engine = leading(lambda: c.now)
    engine.replica, engine.is_in_touch = c.replica(1), lambda: c.replica(1).is_in_touch(c.now)
    engine.machine.applied_slot = 99
    clock = LogClock(engine, lambda: c.now, session_idle_ms=600_000, silence_s=TIMEOUT_S)
    clock.advance()
    for _ in range(round(slow_s / TICK_S)):
        c.run_for(seconds=TICK_S)
        before_ms = clock.elapsed_ms()
    assert before_ms / 1000 >= slow_s - ALLOWANCE_S - ALLOWANCE_SHARE * slow_s
    c.isolate(1)
    for _ in range(round(4 * TIMEOUT_S / TICK_S)):
        c.run_for(seconds=TICK_S)
        after_ms = clock.elapsed_ms()
    assert 1 in c.leaders()
    assert (after_ms - before_ms) / 1000 <= trip_s / 2 + TIMEOUT_S + TICK_S, "answers that are under way still arrive"
