"""What scripts/measure tells of long lives: what is flat, its page, kills and restarts, and the cost of checkpoints."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.measure.checkpoints import Look, compared
from scripts.measure.half_load import Put
from scripts.measure.life import Life, Restart, Sample, is_flat
from scripts.measure.life_page import page
from tests.reports import body

ROOT = Path(__file__).parents[2]


def course(mb_per_s, seconds=3600):
    """A saw of 30 MB, as checkpoints make it, on top of a line."""
    return [(float(at_s), 100 + at_s % 90 / 3 + mb_per_s * at_s) for at_s in range(0, seconds, 2)]


def test_a_saw_is_flat_and_what_grows_is_not():
    assert is_flat(course(0.0))
    assert not is_flat(course(0.03))
    assert not is_flat([(0.0, 1.0)]), "that is no course"


def test_growth_in_the_beginning_alone_is_filling_up():
    assert is_flat([(at_s, min(at_s, 1000.0)) for at_s in map(float, range(3600))])


@pytest.mark.parametrize(
    ("load", "title"),
    [
        ({}, "Under way"),
        ({"ops": 5, "errors": 0, "max_ms": 70.0}, "Too little written to tell"),
        ({"ops": 5_000_000, "errors": 0, "max_ms": 70.0}, "Flat"),
    ],
)
def test_the_page_is_whole_and_asks_no_other_host(load, title):
    samples = [
        Sample(at_s, (mb, mb, 7.0), (50.0, None if at_s == 600 else 51.0, 52.0), 900.0) for at_s, mb in course(0.0)
    ]
    text = page(Life(60, 8, samples, [Restart(600.0, 2, 1.25)], load))
    assert f"<h1>{title}</h1>" in text
    assert "1.25 s" in text
    lines = [path.get("d").split() for path in body(text).iterfind(".//path[@class='amber']")]
    assert [len(points) for points in lines] == [900, 900], "disk and memory of node 3"


@pytest.mark.long
def test_a_short_life_has_a_death_in_it_and_leaves_the_page_alone(tmp_path):
    html = tmp_path / "life.html"
    options = ["--dir", str(tmp_path), "life", "--minutes", "0.12", "--kill-every", "0.001", "--clients", "1"]
    command = [sys.executable, "-m", "scripts.measure", *options, "--html", str(html)]
    done = subprocess.run(command, cwd=ROOT, timeout=100, capture_output=True, text=True)
    document = json.loads(done.stdout)
    assert (done.returncode, document["flat"]) == (3, None), "nobody writes enough in a few seconds"
    assert document["kills"] >= 1
    assert document["slowest_restart_s"] > 0
    assert document["errors"] == 0
    assert min(document["disk_mb_max"]) > 0
    assert min(document["memory_mb_max"]) > 10
    assert list(tmp_path.iterdir()) == [html]


def test_puts_belong_to_the_checkpoint_that_was_written_when_they_were_due():
    looks = [Look(at_s, 10 <= at_s < 20, (100.0, 130.0 if at_s == 15 else 100.0)) for at_s in range(30)]
    puts = [Put(at_s / 10, 0.006 if 100 <= at_s < 200 else 0.002) for at_s in range(300)]
    assert compared(puts, looks) == {
        "p999_ms": {"during": 6.0, "without": 2.0},
        "p999_ratio": 3.0,
        "memory_ratio": 1.3,
        "puts": {"during": 100, "without": 200},
    }


def test_without_a_checkpoint_there_is_no_ratio():
    figures = compared([Put(0.5, 0.002)], [Look(0.0, False, (100.0,))])
    assert (figures["p999_ratio"], figures["memory_ratio"]) == (None, None)
