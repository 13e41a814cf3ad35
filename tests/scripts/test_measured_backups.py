"""The measurement of backups runs its commands over the links that it names, and leaves nothing behind."""

import sys

import pytest

from scripts.measure import backups, hosts, width
from scripts.measure.bad_links import MEDIAN
from scripts.measure.results import OURS

pytestmark = pytest.mark.long


@pytest.mark.root
def test_puts_cross_the_link_beside_both_commands(tmp_path):
    if why := hosts.why_unavailable():
        pytest.skip(f"no hosts: {why}")
    far = "20 Mbit/s at 60 ms"
    table = backups.measure_delays(tmp_path, 1, 2000, 1.0, ("loopback", far))
    assert [list(turns) for turns in table.rows.values()] == [[OURS, backups.RANGE]] * 8
    assert min(table.spread(f"{far}: {MEDIAN}", side, "value").median for side in table.labels) >= 60
    assert not list(tmp_path.iterdir())


def test_another_build_takes_turns_at_a_backup(tmp_path, monkeypatch):
    monkeypatch.setattr(width, "KEYS", 100)
    table = backups.measure_duration(tmp_path, 2, sys.executable)
    assert {side: len(turns) for side, turns in table.rows["`backup`"].items()} == {OURS: 2, "beside": 2}
    assert not list(tmp_path.iterdir())
