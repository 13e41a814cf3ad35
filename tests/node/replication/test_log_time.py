"""The time that a leader writes to the log."""

from types import SimpleNamespace

import pytest

from paxoskv.node.replication.log_time import LogClock


def test_the_batches_together_carry_the_time_that_has_passed_and_never_more():
    replica = SimpleNamespace(log=SimpleNamespace(commit_slot=0), next_slot=1)
    engine = SimpleNamespace(leads=True, replica=replica, long_slot_s=0.0, is_in_touch=lambda: True)
    passed_s, carried_ms = 0.0, 0
    clock = LogClock(engine, lambda: 64 + passed_s, session_idle_ms=600_000)
    for _ in range(1_000):
        carried_ms += clock.advance()
        assert passed_s * 1000 - 1 <= carried_ms <= passed_s * 1000
        passed_s += 33 / 64


@pytest.mark.parametrize(("quorum", "carried_ms"), [(2, 1_000), (1, 3_601_000)], ids=["three nodes", "one node"])
def test_a_pause_of_several_nodes_is_left_out_even_if_a_quorum_answers_before_the_next_tick(quorum, carried_ms):
    replica = SimpleNamespace(log=SimpleNamespace(commit_slot=0), next_slot=1, quorums=SimpleNamespace(phase2=quorum))
    replica.reached_s = lambda slot, now: now
    engine = SimpleNamespace(leads=True, replica=replica, long_slot_s=0.0, is_in_touch=lambda: True)
    engine.machine = SimpleNamespace(applied_slot=0)
    clock = LogClock(engine, iter([64.0, 3_664.0, 3_665.0]).__next__, session_idle_ms=600_000)
    assert sum(clock.advance() for _ in range(3)) == carried_ms
