"""The scenes of distance really delay what they say, with real nodes."""

import shutil

import pytest

from scripts.measure import distance
from scripts.measure.results import OURS


@pytest.mark.long
@pytest.mark.skipif(shutil.which("strace") is None, reason="strace is not installed")
def test_no_scene_is_faster_than_its_link_or_its_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(distance, "TRIPS_MS", (30,))
    monkeypatch.setattr(distance, "KEYS", 250)
    table = distance.measure(tmp_path, 1, etcd=None)
    for row in (
        "30 ms apart: put, round trips",
        "one far node: put at that node, round trips",
        "one far node: catching up 50 MB, s",
        "slow syncs everywhere: put, syncs",
    ):
        assert table.spread(row, OURS, "value").median >= 1, row
    assert not list(tmp_path.iterdir())
