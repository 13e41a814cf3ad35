"""The scenes of distance really delay what they say, with real nodes."""

import shutil
import sys

import pytest

from scripts.etcd.tools import Missing
from scripts.measure import bad_links, distance, hosts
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
    assert table.spread("links of 2 MB/s: 100 puts of 50 kB at once through a follower, s", OURS, "value").median >= 2.5
    assert not list(tmp_path.iterdir())


@pytest.fixture
def play(tmp_path):
    """Return a function that plays one scene of bad links, and returns a function for its figures."""
    if why := hosts.why_unavailable():
        pytest.skip(f"no hosts: {why}")

    def play(title, seconds, beside=None):
        table = bad_links.measure(tmp_path, 1, None, beside, [title], seconds)
        assert not list(tmp_path.iterdir())
        return lambda figure, side=OURS: table.spread(f"{title}: {figure}", side, "value").median

    return play


@pytest.mark.long
@pytest.mark.root
def test_downloads_really_fill_the_queues_of_the_links(play):
    figure = play("downloads fill the links", 10)  # TCP lengthens a queue by only 50 ms each second.
    assert figure(bad_links.TAIL) >= 300


@pytest.mark.long
@pytest.mark.root
def test_another_build_takes_turns_and_each_put_crosses_both_links(play):
    figure = play("1 Mbit/s at 150 ms", 1, beside=sys.executable)
    for side in (OURS, "beside"):
        assert 150 <= figure(bad_links.MEDIAN, side) <= figure(bad_links.TAIL, side)
        assert figure(bad_links.SENT, side) > 256


@pytest.mark.long
@pytest.mark.root
def test_the_values_of_a_scene_have_their_size(play):
    assert play("10 Mbit/s at 150 ms with a short queue", 2)(bad_links.SENT) > 4000


@pytest.mark.long
@pytest.mark.root
def test_uploads_and_puts_go_through_a_follower(play):
    """An upload needs 0.4 s on its way to the leader, and as long again on its way to a quorum."""
    figure = play("uploads through a follower", 2)
    assert figure(bad_links.UPLOAD) >= 750
    assert figure(bad_links.MEDIAN) >= 60


def test_bad_links_are_refused_at_once_if_there_can_be_no_hosts(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", "")
    with pytest.raises(Missing, match="they need Linux, root"):
        bad_links.measure(tmp_path, 1, etcd=None)
