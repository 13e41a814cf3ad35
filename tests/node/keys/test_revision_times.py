"""When revisions came: what a node has seen by its clock, and nothing that it has not."""

from __future__ import annotations

from random import Random

import pytest

from paxoskv.node.keys.revision_times import PRECISE_S, PRECISION, SAMPLE_S, THIN_EVERY, Times

pytestmark = pytest.mark.core

NEW_S = 0.0


def test_a_change_is_dated_by_the_look_that_found_it() -> None:
    times = Times()
    times.record(0, NEW_S, 1000.0)
    times.record(0, 3600.0, 4600.0)
    times.record(5, 3601.0, 4601.0)
    assert times.of(3, 4700.0) == 4601.0, "an hour without changes is no doubt about the next one"
    assert times.of(6, 4601.5) == 4601.5, "it came after the last look, a moment ago"
    assert times.since_s == 1000.0


def test_a_revision_from_a_downtime_has_no_time_until_the_gap_is_within_the_precision() -> None:
    times = Times()
    times.record(10, 7200.0, 10_000.0)
    times.record(20, 7201.0, 10_001.0)
    away_s = 600.0
    times.record(30, 7201.0 + away_s, 10_001.0 + away_s)
    assert times.of(10, 20_000.0) is None, "older than the first look"
    assert times.of(25, 11_000.0) is None
    assert times.of(25, 10_001.0 + away_s * (1 + PRECISION)) == 10_001.0 + away_s


def test_a_new_cluster_knows_all_of_its_times() -> None:
    times = Times()
    times.record(7, 1.5, 1000.0)
    assert times.of(3, 1001.0) == 1000.0


def test_a_year_of_changes_takes_little_room_and_stays_as_precise_as_promised() -> None:
    random, times, came = Random(3), Times(), {}
    now_s, revision = 1e9, 0
    for step in range(20_000):
        now_s += SAMPLE_S if random.random() < 0.99 else random.uniform(1, 100_000)
        revision += random.randrange(3)
        came.setdefault(revision, now_s)
        times.record(revision, now_s - 1e9, now_s)
        if not step % 5_000:
            assert all(
                (told := times.of(one, now_s)) is None or 0 <= told - at_s <= max(PRECISE_S, (now_s - at_s) / PRECISION)
                for one, at_s in came.items()
            )
    assert sum(times.of(one, now_s) is None for one in came) < len(came) / 50
    assert len(times.dump()) < 100 * (THIN_EVERY + 3_000)


def test_revision_times_survive_a_restart_and_a_damaged_file_is_refused() -> None:
    times = Times()
    times.record(0, NEW_S, 1000.0)
    times.record(5, 1.0, 1001.0)
    data = times.dump()
    again = Times.load(data)
    again.record(6, 9.0, 1010.0)
    assert (again.of(4, 1010.0), again.of(6, 1010.0)) == (1001.0, None)
    for at in range(len(data)):
        with pytest.raises(ValueError, match="damaged"):
            Times.load(data[:at] + bytes((data[at] ^ 1,)) + data[at + 1 :])
