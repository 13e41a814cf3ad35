"""When a checkpoint is due."""

from itertools import count

import pytest

from paxoskv.node.state.checkpoint_schedule import ScheduleInputs, is_due, log_bytes_max
from paxoskv.storage.checkpoints import LARGE_BYTES

MIB = 1 << 20


def state_of(mib):
    return ScheduleInputs(state_bytes=mib * MIB, file_bytes=mib * MIB, files=2, is_large=mib * MIB >= LARGE_BYTES)


def due_after_mib(state_mib, put_bytes, **more):
    facts = state_of(state_mib)._replace(**more)
    return next(n for n in count() if is_due(facts._replace(log_bytes=n * MIB, log_operations=n * MIB // put_bytes)))


@pytest.mark.parametrize(
    ("state_mib", "put_bytes", "log_mib"),
    [
        (1, MIB, 32),
        (18, MIB, 45),
        (30, MIB, 67),
        (56, MIB, 108),
        (100, MIB, 120),
        (1_000, MIB, 588),
        (56, 300, 32),
        (100, 300, 50),
    ],
)
def test_a_busy_node_keeps_a_longer_log_only_if_that_is_quick_to_replay(state_mib, put_bytes, log_mib):
    assert due_after_mib(state_mib, put_bytes) == log_mib


@pytest.mark.parametrize("data_mib", [0, 10, 23, 24, 50, 100, 200, 1_000, 8_000])
def test_checkpoints_a_backup_and_two_logs_fit_the_planned_disk_space(data_mib):
    facts = state_of(data_mib + 8)  # a checkpoint also holds recent events
    used = (3 if facts.is_large else 4) * facts.file_bytes + 2 * log_bytes_max(facts)
    assert used + 50 * MIB <= (5 * data_mib + 200) * MIB, "the writes during a checkpoint need room too"


def test_a_rested_node_bounds_the_replay_of_small_commands_unless_it_is_young():
    assert due_after_mib(1, 40, is_rested=True) == 2
    assert due_after_mib(1, 40, is_rested=True, is_young=True) == 32


def test_an_idle_node_shortens_a_long_log():
    assert [due_after_mib(state_mib, MIB, is_idle=True) for state_mib in (100, 1_000)] == [32, 250]


def test_a_checkpoint_that_a_peer_may_need_stays_longer():
    assert due_after_mib(1, 40, is_rested=True, is_idle=True, is_sending=True) == 128
    assert due_after_mib(1, 40, is_rested=True, is_idle=True, is_confirmed=False) == 64
