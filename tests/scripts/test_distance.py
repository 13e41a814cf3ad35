"""The scenes of distance really delay what they say, with real nodes."""

import shutil

import pytest

from scripts.measure import bad_links, distance, hosts
from scripts.measure.results import OURS


@pytest.mark.long
@pytest.mark.skipif(shutil.which("strace") is None, reason="strace is not installed")
def test_no_scene_is_faster_than_its_link_or_its_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(distance, "TRIPS_MS", (30,))
    monkeypatch.setattr(distance, "KEYS", 250)
    table = distance.measure(tmp_path, 1, etcd=None, scenes=distance.PROXIED)
    for row in (
        "30 ms apart: put, round trips",
        "one far node: put at that node, round trips",
        "one far node: catching up 50 MB, s",
        "slow syncs everywhere: put, syncs",
    ):
        assert table.spread(row, OURS, "value").median >= 1, row
    assert table.spread("links of 2 MB/s: 100 puts of 50 kB at once through a follower, s", OURS, "value").median >= 2.5
    assert not list(tmp_path.iterdir())


@pytest.mark.long
@pytest.mark.root
def test_downloads_really_fill_the_queues_of_the_links(tmp_path, monkeypatch):
    if why := hosts.why_unavailable():
        pytest.skip(f"no hosts: {why}")
    title = "downloads fill the links"
    monkeypatch.setattr(bad_links, "SCENES", {title: bad_links.SCENES[title]})
    monkeypatch.setattr(bad_links, "SECONDS", 10)  # TCP lengthens a queue by only 50 ms each second.
    table = distance.measure(tmp_path, 1, etcd=None, scenes=["bad-links"])
    assert table.spread(f"{title}: 99th percentile of a put, ms", OURS, "value").median >= 300
    assert not list(tmp_path.iterdir())


def test_bad_links_are_skipped_visibly_if_there_can_be_no_hosts(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("PATH", "")
    assert distance.measure(tmp_path, 1, etcd=None, scenes=["bad-links"]).rows == {}
    assert "skipped: they need Linux, root" in capsys.readouterr().err
