"""`python -m scripts.measure`: its arithmetic, its page, and short runs of its loads."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
from importlib.util import cache_from_source, find_spec
from itertools import repeat
from types import SimpleNamespace
from xml.etree import ElementTree

import click
import pytest
from click.testing import CliRunner

from scripts.etcd.tools import Missing, etcd_source
from scripts.measure import (
    bad_links,
    busy,
    distance,
    loads,
    locks,
    overload,
    page,
    queues,
    recovery,
    size,
    whole_run,
    width,
)
from scripts.measure.__main__ import main
from scripts.measure.chart import AXIS_LEFT, AXIS_RIGHT, chart
from scripts.measure.loads import COMPARISONS
from scripts.measure.results import Spread, Table, rounded, two_digits
from scripts.measure.rigs import OPERATIONS, Work

pytestmark = pytest.mark.linux


def lacks_etcd() -> bool:
    try:
        etcd_source()
    except Missing:
        return True
    return not all(map(shutil.which, ("etcd", "etcdctl", "go")))


needs_etcd = pytest.mark.skipif(lacks_etcd(), reason="needs etcd, etcdctl, Go and Debian's sources of etcd")
DISTANCE = Table(
    {"paxoskv": "paxoskv", "etcd": "etcd"}, {"far put, s": {"paxoskv": [{"value": 2}], "etcd": [{"value": 2}]}}
)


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
    assert set(stored.tables) == set(main.commands) - {"page", "backup", "bare", "growth", "large-queues"}
    for name in page.COMPARED:
        assert list(stored.tables[name].rows) == [str(Work.parse(row)) for row in COMPARISONS[name].rows.split()]


def test_a_single_round_shows_no_range():
    assert "**0.50** |" in page.markdown(table_of(ours=[100], theirs=[200]))
    alone = Table({"paxoskv": "paxoskv"}, {"start, s": {"paxoskv": [{"value": 0.5}]}})
    assert page.markdown(alone).split()[-3:] == ["|", "0.500", "|"]


@pytest.mark.parametrize(("ratio", "text"), [(11.94, "12"), (0.996, "1.0"), (0.9, "0.90"), (0.00226, "0.0023")])
def test_a_ratio_on_the_page_has_two_digits(ratio, text):
    assert two_digits(ratio) == text


def test_the_page_shows_two_rounds_as_they_were_and_omits_no_weak_row():
    def turns(ours, theirs):
        return {"paxoskv": [{"value": one} for one in ours], "etcd": [{"value": one} for one in theirs]}

    rows = {
        "wild: put, ms": turns([4700.6, 1894.8], [2161.7, 5000]),
        "wild: failed calls": turns([23, 0], [0, 176]),
        "close: put, ms": turns([1.03, 1.04], [1, 1]),
        "calm: put, ms": turns([1.5, 1.5], [1.5, 2.5]),
        "calm: failed calls": turns([0, 0], [0, 0]),
    }
    lines = page.published("distance", Table(DISTANCE.labels, rows)).splitlines()[2:]
    assert [" ".join(line.split()) for line in lines] == [
        "| wild: put, ms | 4,700 and 1,890 | 2,160 and 5,000 | **2.17** and **0.38** |",
        "| wild: failed calls | 23 and 0 | 0 and 176 | |",
        "| close: put, ms | 1.03 and 1.04 | 1 and 1 | **1.03** and **1.04** |",
    ]


def test_the_page_shows_every_failure_on_lossy_links_but_no_control_and_no_other_build():
    def turns(*ours):
        rounds = {"paxoskv": ours, "etcd": (100, 100, 100), "beside": (7, 7, 7)}
        return {side: [{"value": one} for one in values] for side, values in rounds.items()}

    rows = {
        "5% loss at 150 ms: median of a put, ms": turns(80, 90, 70),
        "5% loss at 150 ms: failed calls": turns(0, 3, 0),
        "5% loss at 150 ms: elections": turns(0, 0, 0),
        "20% loss at 30 ms: sent by the leader for a put, bytes": turns(200, 200, 200),
        "1 Mbit/s at 150 ms: median of a put, ms": turns(200, 200, 200),
    }
    lines = page.published("bad-links", Table(DISTANCE.labels | {"beside": "other build"}, rows)).splitlines()[2:]
    assert [" ".join(line.split()) for line in lines] == [
        "| 5% loss at 150 ms: median of a put, ms | 80.0 | 100 | **0.80** (0.70 to 0.90) |",
        "| 5% loss at 150 ms: failed calls | 0, 3 and 0 | 100, 100 and 100 | |",
    ]


def test_the_table_of_overload_has_a_line_for_each_store():
    def turns(rates, failed):
        return [{"ops_per_s": rate, "failed": failed, "sent_kb": 1210.4, "renewal_ms": 402.2} for rate in rates]

    row = {"paxoskv": turns([30, 37, 39], failed=660), "etcd": turns([5, 5, 5], failed=0)}
    table = Table({"paxoskv": "paxoskv", "etcd": "etcd 9.9"}, {"put:320:1000000": row})
    assert [" ".join(line.split()) for line in page.published("overload", table).splitlines()[2:]] == [
        "| put, 320 clients, 1 MB | paxoskv | 37.0 (30.0 to 39.0) | 660 | 1,210 | 402 |",
        "| | etcd | 5.00 | 0 | 1,210 | 402 |",
    ]


def test_the_rows_that_the_page_always_shows_are_measured(stored):
    assert set(page.DISTANCE_ROWS) <= set(stored.tables["distance"].rows)


def test_the_corner_names_each_number_of_rounds():
    rows = {"once, s": {"paxoskv": [{"value": 1}]}, "thrice, s": {"paxoskv": [{"value": 1}] * 3}}
    assert page.markdown(Table({"paxoskv": "paxoskv"}, rows)).startswith("| 1 or 3 rounds |")


def test_a_figure_of_zero_has_no_ratio():
    turns = {"paxoskv": [{"value": 2.0}] * 3, "etcd": [{"value": 0.0}, {"value": 0.0}, {"value": 1.0}]}
    table = Table({"paxoskv": "paxoskv", "etcd": "etcd"}, {"memory, MB": turns})
    assert page.markdown(table).split()[-6:] == ["|", "2.00", "|", "0", "|", "|"]


def test_a_call_that_the_rival_lacks_has_only_our_figure():
    turns = {"paxoskv": [{"value": value} for value in (1.0, 2.0, 4.0)]}
    table = Table({"paxoskv": "paxoskv", "etcd": "etcd"}, {"import": turns})
    assert " ".join(page.markdown(table).split()).endswith("| import | 2.00 (1.00 to 4.00) | | |")


def test_the_top_rate_follows_from_the_leaders_processor_time(stored):
    for turn in stored.tables["compare"].rows["put:1000:256"]["paxoskv"]:
        turn["leader"] = 12.5
    text = page.files(stored, page.ROOT)[page.ROOT / "docs/speed.md"]
    assert "| put, 1,000 clients | 80,000 |" in " ".join(text.split())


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
        ("bare --row put:1:tls", "without TLS"),
        ("bare --row put:tls", "is not OP:CLIENTS"),
        ("etcd --etcd no-such-etcd", "there is no program no-such-etcd"),
        (f"page --etcd {shlex.quote(sys.executable)}", "is not etcd"),
    ],
)
def test_a_wrong_option_is_refused_before_anything_starts(arguments, message):
    result = CliRunner().invoke(main, shlex.split(arguments))
    assert result.exit_code
    assert message in result.output


def test_the_nodes_get_bytecode_even_if_python_writes_none(tmp_path, monkeypatch):
    (source := tmp_path / "__init__.py").touch()
    monkeypatch.setattr("paxoskv.__file__", str(source))
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    assert CliRunner().invoke(main, ["size", "--help"]).exit_code == 0
    assert os.path.exists(cache_from_source(source))


# A busy machine


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """A /proc and a clock of its own. cores: what other programs use during each sample."""
    proc, ticks_per_s = tmp_path / "proc", os.sysconf("SC_CLK_TCK")
    made = SimpleNamespace(now_s=0.0, used_s=0.0, cores=repeat(0))

    def sleep(seconds):
        made.now_s += seconds
        made.used_s += seconds * next(made.cores)
        (proc / "stat").write_text(f"cpu  {round(made.used_s * ticks_per_s)} 0 0 99 99 0 0 0 0 0\ncpu0 1\n")

    def process(pid, name, used_s, state="S", flags=0):
        (proc / str(pid)).mkdir(exist_ok=True)
        (proc / f"{pid}/stat").write_text(
            f"{pid} ({name}) {state} 1 1 1 0 -1 {flags} 9 9 9 9 {used_s * ticks_per_s} 0 9"
        )

    proc.mkdir()
    sleep(0)
    made.process = process
    monkeypatch.setattr(busy, "PROC", proc)
    monkeypatch.setattr(busy, "time", SimpleNamespace(monotonic=lambda: made.now_s, sleep=sleep))
    return made


def test_the_real_proc_can_be_read():
    assert busy._machine_s() > 0
    assert os.getpid() not in busy._processes()


def test_a_machine_may_take_a_moment_to_become_idle(machine):
    machine.cores = iter([2, 1, 0.1])
    busy.require_idle()
    assert machine.now_s == pytest.approx(3 * busy.SAMPLE_S)


@pytest.mark.parametrize("was_running", [True, False])
def test_a_program_that_worked_only_during_a_step_is_noticed(machine, was_running):
    if was_running:
        machine.process(7, "make) (all", used_s=0)

    @busy.undisturbed()
    def step():
        machine.now_s += 10
        machine.process(7, "make) (all", used_s=5)

    with pytest.raises(click.ClickException, match=r"0.50 cores during the last step, most of all make\) \(all"):
        step()


def test_earlier_work_the_kernel_and_ended_nodes_do_not_disturb_a_step(machine):
    machine.process(1, "editor", used_s=1_000)
    with busy.undisturbed():
        machine.now_s += 10
        machine.process(2, "kworker", used_s=9, flags=0x00208040)
        machine.process(3, "paxoskv", used_s=9, state="Z")
        machine.process(os.getpid(), "python", used_s=9)
    assert machine.now_s == 10 + busy.SAMPLE_S


# The whole run


@pytest.fixture
def run(stored, machine, tmp_path, monkeypatch):
    """`page` in a copy of the manual. Its steps return the stored figures, doubled for paxoskv."""
    made = SimpleNamespace(taken=[], busy_at=None, commit="0123abcd")
    stored.tables["distance"] = DISTANCE
    for name in ("README.md", "docs/speed.md", page.RESULTS):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(page.ROOT / name, tmp_path / name)

    def take(name, row=None):
        made.taken.append((name, row))
        machine.cores = repeat(name == made.busy_at)
        table = stored.tables[name]
        rows = {one: dict(table.rows.get(one) or table.rows["put:1:256"]) for one in ([row] if row else table.rows)}
        for turns in rows.values():
            for side in table.labels if name == "overload" else ["paxoskv"]:  # There, etcd has lines of its own.
                turns[side] = [{key: 2 * value for key, value in turn.items()} for turn in turns[side]]
        return Table(table.labels, rows, title=table.title)

    def invoke(*options):
        return CliRunner().invoke(main, ["page", *options])

    names = {comparison: name for name, comparison in COMPARISONS.items()}
    monkeypatch.setattr(loads, "measure", lambda comparison, options: take(names[comparison], str(*options.rows)))
    for module in (locks, queues, width, overload, recovery, size, distance, bad_links):
        name = module.__name__.rpartition(".")[2].replace("queues", "queue").replace("_", "-")
        monkeypatch.setattr(module, "measure", lambda *_, name=name: take(name))
    monkeypatch.setattr(whole_run, "_require_programs", lambda etcd, names: None)
    monkeypatch.setattr(page, "machine", lambda seconds: stored.machine | {"commit": made.commit, "version": "9.9"})
    monkeypatch.setattr(page, "ROOT", tmp_path)
    made.invoke, made.page = invoke, lambda: (tmp_path / "docs/speed.md").read_text("utf-8")
    return made


def rows_of_figures(text):
    return {" ".join(line.split()) for line in text.splitlines() if re.search(r"\| [\d,.]+ +[|(]", line)}


def test_one_run_writes_every_figure_of_the_page_and_the_readme(run, tmp_path):
    before, claim = rows_of_figures(run.page()), page.CLAIM.search((tmp_path / "README.md").read_text("utf-8"))[0]
    assert run.invoke().exit_code == 0
    assert len(before) > 30
    assert not before & rows_of_figures(run.page())
    assert page.read(tmp_path / page.RESULTS).machine["commit"] == "0123abcd"
    assert claim not in (tmp_path / "README.md").read_text("utf-8")


def test_tables_can_be_measured_separately_and_the_results_name_the_commit_of_each(run, stored, tmp_path):
    assert [run.invoke(f"--only={name}").exit_code for name in ("size", "recovery")] == [0, 0]
    assert run.taken == [("size", None), ("recovery", None)]
    results = page.read(tmp_path / page.RESULTS)
    commits = {name: table.commit or results.machine["commit"] for name, table in results.tables.items()}
    assert commits["locks"] == (stored.tables["locks"].commit or stored.machine["commit"])
    assert commits["size"] == commits["recovery"] == run.commit
    assert page.published("locks", stored.tables["locks"]) in run.page()
    assert page.published("size", stored.tables["size"]) not in run.page()
    assert all(version in page.MACHINE.search(run.page())[0] for version in (stored.machine["version"], "9.9"))
    stored.machine["system"] = "newer"
    assert "with another system" in run.invoke("--only=size").output


def test_the_page_names_a_table_that_was_measured_on_another_processor(run, stored):
    for processor, options in (("Slow", []), ("Fast", ["--only=size"]), ("Slow", ["--only=recovery"])):
        stored.machine["processor"] = processor
        assert run.invoke(*options).exit_code == 0
    text = " ".join(run.page().split())
    assert "cores of Slow," in text
    assert re.findall(r'"([^"]+)" was measured on (\w+)', text) == [("A large state", "Fast")]

    stored.machine["processor"] = "Fast"
    assert run.invoke("--only=recovery").exit_code == 0
    assert '"Failover and start" and "A large state" were measured on Fast.' in " ".join(run.page().split())


def test_the_page_names_a_table_that_was_measured_with_another_python(run, stored):
    for software, options in (("Python 3.1", []), ("Python 3.2", ["--only=size"])):
        stored.machine["software"] = software
        assert run.invoke(*options).exit_code == 0
    assert 'Python 3.1. "A large state" was measured with Python 3.2.' in " ".join(run.page().split())


@pytest.mark.parametrize(
    ("name", "row", "times", "words"),
    [
        ("size", "restart, CPU seconds", 500, "MB of data takes 500 times etcd's CPU time."),
        ("width", "`ls`", 500, "with many keys, `ls` takes 500 times as long as with etcd."),
        ("compare", "put:8:1000000", 0.002, '0.0020 times the rate of etcd in the test "put, 8 clients, 1 MB".'),
    ],
)
def test_the_readme_quotes_the_weakest_result(stored, name, row, times, words):
    scale(stored, name, row, times)
    assert words in readme_of(stored)


def readme_of(results):
    return " ".join(page.files(results, page.ROOT)[page.ROOT / "README.md"].split())


def scale(results, name, row, times):
    """Make paxoskv's figures in a row a multiple of etcd's."""
    turns = results.tables[name].rows[row]
    turns["paxoskv"] = [{key: times * value for key, value in turn.items()} for turn in turns["etcd"]]


@pytest.mark.parametrize(("times", "text"), [(0.64, "0.64"), (1.3, "1.3")])
def test_the_readme_quotes_the_single_writer_whatever_it_shows(stored, times, text):
    scale(stored, "etcd", "put:1:256", times)
    assert f"and {text} times as many from a single client" in readme_of(stored)


@pytest.mark.parametrize("processor", ["Usual", "Other"])
def test_the_readme_says_if_the_weakest_result_is_from_another_processor(stored, processor):
    scale(stored, "size", "restart, CPU seconds", 500)
    stored.tables["etcd"].processor, stored.tables["size"].processor = "Usual", processor
    assert ("measured on another processor" in readme_of(stored)) == (processor == "Other")


def test_a_busy_machine_is_refused_before_the_first_step(run, machine):
    machine.cores = repeat(1.5)
    result = run.invoke()
    assert (result.exit_code, run.taken) == (1, [])
    assert "the machine is busy: other programs use 1.50 cores" in result.output


def test_a_disturbed_run_changes_no_page_and_can_be_resumed_on_the_same_commit(run, machine):
    before, run.busy_at = run.page(), "recovery"
    result = run.invoke()
    assert (result.exit_code, run.page()) == (1, before)
    assert "the machine is busy" in result.output
    assert "Add --resume" in result.output
    run.taken, run.busy_at, machine.cores, run.commit = [], None, repeat(0), "another"
    assert "had another commit" in run.invoke("--resume").output
    run.commit = "0123abcd"
    assert run.invoke("--resume").exit_code == 0
    assert run.taken == [("recovery", None), ("size", None), ("distance", None), ("bad-links", None)]
    assert run.page() != before


def test_the_measured_embedded_node_has_no_predecessor_to_wait_for(tmp_path, monkeypatch):
    kinds, bind = set(), socket.socket.bind

    def noting_bind(self, address):
        kinds.add(self.type)
        bind(self, address)

    monkeypatch.setattr(socket.socket, "bind", noting_bind)
    monkeypatch.setattr(recovery.subprocess, "check_output", lambda _: b"0.5")
    assert recovery._starts_s(tmp_path, 2) == [0.5, 0.5]
    assert kinds == {socket.SOCK_STREAM}  # A bound UDP port is the sign of a predecessor.


# Real loads


@pytest.mark.cluster
def test_paxoskv_and_the_bare_pipeline_take_turns(measure):
    (row,) = measure("bare", "--row=put:8:4000", "--seconds=0.1").values()
    for side in ("paxoskv", "bare"):
        assert 0 < row[side]["leader"]["median"] < row[side]["servers"]["median"]
    rates = [row[side]["ops_per_s"]["median"] for side in ("paxoskv", "bare")]
    assert row["ratio"]["bare"]["ops_per_s"]["median"] == rates[0] / rates[1]


@needs_etcd
@pytest.mark.long
@pytest.mark.parametrize("command", ["etcd", "compare"])
@pytest.mark.parametrize("op", OPERATIONS)
def test_every_operation_is_measured_beside_etcd_and_another_build(measure, command, op):
    (row,) = measure(command, f"--row={op}:2:5000", "--seconds=0.1", f"--beside={sys.executable}").values()
    assert all(row["ratio"][rival]["ops_per_s"]["median"] > 0 for rival in ("etcd", "beside"))


@pytest.mark.long
@pytest.mark.parametrize(
    "arguments",
    [
        ["recovery"],
        pytest.param(["locks", "--seconds=0.1", "--rival=etcd"], marks=needs_etcd),
        pytest.param(["size", "--keys=100", "--no-rival"], marks=needs_etcd),
        ["width", "--keys=10000", "--no-rival"],
    ],
)
def test_single_figures_are_measured(measure, arguments):
    rows = measure(*arguments)
    assert min(row["paxoskv"]["value"]["median"] for name, row in rows.items() if "further memory" not in name) > 0


@pytest.mark.long
@pytest.mark.skipif(not (shutil.which("nats-server") and find_spec("nats")), reason="needs nats-server and nats-py")
def test_every_call_from_python_is_measured_beside_nats(measure):
    rows = measure("locks", "--seconds=0.1", "--rival=nats")
    assert list(rows) == [*locks.ROWS, *locks.AWAITED_ROWS]
    assert all(row["nats"]["value"]["median"] > 0 for row in rows.values())


@needs_etcd
@pytest.mark.long
def test_tls_with_users_is_measured_beside_etcd(measure):
    (row,) = measure("compare", "--row=get:8:tls", "--seconds=0.1").values()
    assert row["ratio"]["etcd"]["ops_per_s"]["median"] > 0


@needs_etcd
def test_overload_reports_the_rate_the_bytes_and_the_renewals_of_both_stores(measure):
    rows = measure("overload", "--row=put:1:100000", "--times=3", "--seconds=0.2")
    assert list(rows) == ["put:3:100000"]
    for side in ("paxoskv", "etcd"):
        (turn,) = rows["put:3:100000"]["turns"][side]
        assert min(turn["ops_per_s"], turn["renewal_ms"]) > 0 == turn["failed"]
        assert turn["sent_kb"] >= 100


def test_overload_refuses_other_operations():
    assert "only with puts" in CliRunner().invoke(main, ["overload", "--row=get:1"]).output
