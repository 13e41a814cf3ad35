"""`python -m scripts.measure`: its arithmetic, its page, and short runs of its loads."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from xml.etree import ElementTree

import click
import pytest
from click.testing import CliRunner

from scripts.measure import page
from scripts.measure.__main__ import main
from scripts.measure.chart import AXIS_LEFT, AXIS_RIGHT, chart
from scripts.measure.loads import COMPARISONS
from scripts.measure.results import Spread, Table, rounded
from scripts.measure.rigs import OPERATIONS, Work

pytestmark = pytest.mark.linux
needs_go = pytest.mark.skipif(not (shutil.which("go") and shutil.which("etcd")), reason="needs etcd and Go")


def table_of(ours, theirs):
    def turns(rates):
        return [{"ops_per_s": rate, "servers": 1e6 / rate} for rate in rates]

    labels = {"paxoskv": "paxoskv", "etcd": "etcd 9.9"}
    return Table(labels, {"put:4:4000": {"paxoskv": turns(ours), "etcd": turns(theirs)}})


@pytest.fixture
def stored():
    return page.read(page.ROOT / page.RESULTS)


@pytest.fixture
def measure(tmp_path):
    def run(*arguments):
        command = [sys.executable, "-m", "scripts.measure", *arguments, "--rounds=1", f"--dir={tmp_path}", "-ojson"]
        rows = json.loads(subprocess.check_output(command, cwd=page.ROOT, timeout=280))["rows"]
        assert list(tmp_path.iterdir()) == []
        return rows

    return run


def test_a_ratio_compares_the_turns_of_one_round():
    table = table_of(ours=[100, 400, 300], theirs=[200, 100, 300])
    assert table.ratio("put:4:4000", "etcd", "ops_per_s") == Spread(median=1.0, least=0.5, most=4.0)
    head, _, row = ([cell.strip() for cell in line.split("|")[1:5]] for line in page.markdown(table).splitlines())
    assert head == ["3 rounds", "paxoskv, per second", "etcd 9.9", "ratio"]
    assert row == ["put, 4 clients, 4 kB", "300", "200", "**1.00** (0.50 to 4.00)"]


@pytest.mark.parametrize(("number", "text"), [(0, "0"), (0.70449, "0.704"), (24.06, "24.1"), (12_949, "12,900")])
def test_figures_have_three_digits(number, text):
    assert rounded(number) == text


@pytest.mark.parametrize(("rate", "end"), [(1, AXIS_LEFT), (10_000, AXIS_RIGHT)])
def test_a_bar_beyond_the_axis_ends_with_it(rate, end):
    picture = ElementTree.fromstring(chart({"A & B": table_of([rate], [100])}))
    (bar,) = picture.iterfind("{*}path[@stroke-width]")
    assert bar.get("d").endswith(f"H{end}")


def test_the_page_its_chart_and_the_readme_show_the_stored_results(stored):
    """If this fails, run `python -m scripts.measure page --stored`."""
    assert [path for path, text in page.files(stored, page.ROOT).items() if path.read_text("utf-8") != text] == []


def test_every_command_and_every_row_is_on_the_page(stored):
    assert set(stored.tables) == set(main.commands) - {"page"}
    for name, comparison in COMPARISONS.items():
        assert list(stored.tables[name].rows) == [str(Work.parse(row)) for row in comparison.rows.split()]


def test_the_top_rate_follows_from_the_leaders_processor_time(stored):
    for turn in stored.tables["compare"].rows["put:1000:256"]["paxoskv"]:
        turn["leader"] = 12.5
    text = page.files(stored, page.ROOT)[page.ROOT / "docs/speed.md"]
    assert "| put, 1,000 clients, 256 B | 12.5 | 80,000 |" in " ".join(text.split())


def test_a_table_is_never_written_into_another_section(stored, tmp_path):
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs/speed.md").write_text("".join(f"## {one}\n\n" for one in page.HEADINGS.values()) + "## X\n| |\n")
    with pytest.raises(click.ClickException, match="cannot find a table under the heading"):
        page.files(stored, tmp_path)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("bare --row put", "is not OP:CLIENTS"),
        ("bare --row put:-1", "is not OP:CLIENTS"),
        ("bare --row swap:1", "OP is one of put, get"),
        ("bare --row put:0", "1 to 10,000 clients"),
        ("bare --row get:1", "only puts"),
        ("etcd --etcd no-such-etcd", "there is no program no-such-etcd"),
        (f"page --etcd {sys.executable}", "is not etcd"),
    ],
)
def test_a_wrong_option_is_refused_before_anything_starts(arguments, message):
    result = CliRunner().invoke(main, arguments.split())
    assert result.exit_code
    assert message in result.output


@pytest.mark.cluster
def test_paxoskv_and_the_bare_pipeline_take_turns(measure):
    (row,) = measure("bare", "--row=put:8:4000", "--seconds=0.1").values()
    for side in ("paxoskv", "bare"):
        assert 0 < row[side]["leader"]["median"] < row[side]["servers"]["median"]
    rates = [row[side]["ops_per_s"]["median"] for side in ("paxoskv", "bare")]
    assert row["ratio"]["bare"]["ops_per_s"]["median"] == rates[0] / rates[1]


@needs_go
@pytest.mark.long
@pytest.mark.parametrize("command", ["etcd", "compare"])
@pytest.mark.parametrize("op", OPERATIONS)
def test_every_operation_is_measured_beside_etcd_and_another_build(measure, command, op):
    (row,) = measure(command, f"--row={op}:2:5000", "--seconds=0.1", f"--beside={sys.executable}").values()
    assert all(row["ratio"][rival]["ops_per_s"]["median"] > 0 for rival in ("etcd", "beside"))


@pytest.mark.long
@pytest.mark.parametrize(
    "arguments", [["recovery"], ["locks", "--seconds=0.1", "--rival=etcd"], ["size", "--keys=100", "--no-rival"]]
)
def test_single_figures_are_measured(measure, arguments):
    rows = measure(*arguments)
    assert min(row["paxoskv"]["value"]["median"] for name, row in rows.items() if "further memory" not in name) > 0
