"""The time that a leader writes to the log."""

from types import SimpleNamespace

from paxoskv.node.replication.log_time import LogClock


def test_the_batches_together_carry_the_time_that_has_passed_and_never_more():
    replica = SimpleNamespace(log=SimpleNamespace(commit_slot=0), next_slot=1, alone_s=0.0)
    engine = SimpleNamespace(leads=True, replica=replica, long_slot_s=0.0, is_in_touch=lambda: True)
    passed_s, carried_ms = 0.0, 0
    clock = LogClock(engine, lambda: 64 + passed_s, session_idle_ms=600_000)
    for _ in range(1_000):
        carried_ms += clock.advance()
        assert passed_s * 1000 - 1 <= carried_ms <= passed_s * 1000
        passed_s += 33 / 64
