"""The time that a leader writes to the log."""

from types import SimpleNamespace

import pytest

from paxoskv.node.replication.log_time import LogClock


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
    clock = LogClock(engine, lambda: 64 + passed_s, session_idle_ms=600_000)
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
    clock = LogClock(engine, lambda: now, session_idle_ms=600_000)
    clock.advance()
    now += 1
    if is_long_slot:
        engine.long_slot_s = engine.clock()
    else:
        engine.replica.alone_s = engine.clock()
    assert clock.advance() == 0
    now += 0.5
    assert clock.advance() == 500
