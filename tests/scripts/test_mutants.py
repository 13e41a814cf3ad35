"""The mutants still fit the code they break, and the judge that runs them tells the dead from the living."""

from __future__ import annotations

import json
import subprocess
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from scripts.mutants import report, workplace
from scripts.mutants.catalogue import Unreadable, catalogue, matching, mutants_in, of_files
from scripts.mutants.mutant import DoesNotApply, Edit, Mutant
from scripts.mutants.runner import (
    INVALID,
    KILLED,
    SURVIVED,
    Limits,
    Verdict,
    judge,
    judge_all,
)
from scripts.mutants.workplace import Seeds, Workplace

ROOT = Path(__file__).parents[2]
SAFETY_RULES = {
    f"P{number}"
    for number in (
        *range(3, 8),
        *range(9, 19),
        *range(23, 32),
        34,
        35,
        39,
        45,
        49,
        50,
        51,
        55,
        56,
        59,
        61,
        62,
        64,
        65,
        66,
        67,
        69,
        73,
        80,
        81,
        82,
        83,
        86,
        *range(87, 93),
    )
}
"""A breach of these loses data or gives a wrong answer. A breach of the others costs time or availability."""


def test_mutants_fit_the_code_and_use_no_undefined_name(tmp_path: Path) -> None:
    """When the lines of a mutant have changed, change the mutant with them.

    A NameError kills a mutant whether or not a test guards its rule.
    """
    unfit = []
    for mutant in catalogue():
        try:
            for path, text in mutant.applied_to(ROOT).items():
                (tmp_path / f"{mutant.name}__{path.name}").write_text(text)
        except (DoesNotApply, SyntaxError) as error:
            unfit.append(f"{mutant.name}: {error}")
    assert unfit == []
    options = ["--isolated", "--no-cache", "--target-version=py315", "--select=F821", "--output-format=concise"]
    found = subprocess.run([sys.executable, "-m", "ruff", "check", *options, tmp_path], capture_output=True, text=True)
    assert found.returncode == 0, found.stdout + found.stderr


def test_every_mutant_has_a_name_and_tests_of_its_own() -> None:
    assert [name for name, count in Counter(mutant.name for mutant in catalogue()).items() if count > 1] == []
    assert [path for mutant in catalogue() for path in mutant.tests if not (ROOT / path).exists()] == []


def test_the_catalogue_covers_exactly_the_rules_of_safety() -> None:
    assert {mutant.rule_code for mutant in catalogue()} == SAFETY_RULES


def test_mutants_are_found_by_a_part_of_their_name_or_by_their_rule_code() -> None:
    assert {mutant.rule_code for mutant in matching(("P14",))} == {"P14"}
    assert [mutant.name for mutant in matching(("vote-not-sav",))] == ["vote-not-saved"]
    assert matching(()) == catalogue()


def test_mutants_of_changed_files_take_turns() -> None:
    a1, a2, b1, c1 = (replace(changing(Edit(name[0], ("x",), ())), name=name) for name in ("a1", "a2", "b1", "c1"))
    assert of_files([a1, a2, b1, c1], ["b", "a", "b", "without mutants"]) == (b1, a1, a2)


WRITTEN = """\
# what is added

sum-is-a-difference P1: a sum is a sum
by tests/test_add.py tests/test_more.py
in adder.py
  def add(a, b):
-     return a + b
+     return a - b

sum-is-gone P2*: a sum is told
by tests/test_add.py
in adder.py
- return a + a
in total.py
- total = 0
+ total = 1
+ total += 1
"""


def test_mutants_are_read() -> None:
    first, second = mutants_in(WRITTEN)
    edit = Edit("adder.py", ("def add(a, b):", "    return a + b"), ("def add(a, b):", "    return a - b"))
    tests = ("tests/test_add.py", "tests/test_more.py")
    assert first == Mutant("sum-is-a-difference", "P1", "a sum is a sum", (edit,), tests)
    assert (second.rule_code, second.simulated) == ("P2", False)
    assert second.edits == (
        Edit("adder.py", ("return a + a",), ()),
        Edit("total.py", ("total = 0",), ("total = 1", "total += 1")),
    )


@pytest.mark.parametrize(
    "text",
    [
        "no-rule-code: a rule\nby tests/x.py\nin a.py\n- a\n+ b",
        "full-stop P1: a rule.\nby tests/x.py\nin a.py\n- a\n+ b",
        "no-tests P1: a rule\n- a\n+ b",
        "only-a-head P1: a rule",
        "no-change P1: a rule\nby tests/x.py",
        "same P1: a rule\nby tests/x.py\nin a.py\n- a\n+ a",
        "no-place P1: a rule\nby tests/x.py\nin a.py\n+ b",
        "no-file P1: a rule\nby tests/x.py\n- a\n+ b",
        "no-mark P1: a rule\nby tests/x.py\nin a.py\na",
    ],
)
def test_a_mutant_that_is_not_written_as_it_should_be_is_refused(text: str) -> None:
    with pytest.raises(Unreadable):
        list(mutants_in(text))


SOURCE = """\
class Adder:
    def add(self, a, b):
        return a + b

    def twice(self, a):
        return a + a


def add(a, b):
    return a + b
"""


@pytest.fixture
def adder(tmp_path: Path) -> Path:
    (tmp_path / "paxoskv").mkdir()
    (tmp_path / "paxoskv" / "adder.py").write_text(SOURCE)
    (tmp_path / "paxoskv" / "other.py").write_text(SOURCE)  # the same lines elsewhere do not matter
    return tmp_path


def changing(*edits: Edit) -> Mutant:
    """Return a mutant that makes these edits."""
    return Mutant("one", "P1", "a rule", edits, ("tests/x.py",))


def test_edits_find_their_lines_and_are_indented_as_they_are(adder: Path) -> None:
    longer = Edit(
        "adder.py", ("def add(self, a, b):", "    return a + b"), ("def add(self, a, b):", "    a += b", "    return a")
    )
    (text,) = changing(longer, Edit("adder.py", ("return a + a",), ("return a",))).applied_to(adder).values()
    lines = [
        "    def add(self, a, b):",
        "        a += b",
        "        return a",
        "",
        "    def twice(self, a):",
        "        return a",
    ]
    assert text.splitlines()[1:7] == lines


@pytest.mark.parametrize("old", ["return a + b", "return a * b"], ids=["twice", "nowhere"])
def test_an_edit_whose_lines_do_not_stand_in_one_place_is_refused(adder: Path, old: str) -> None:
    with pytest.raises(DoesNotApply):
        changing(Edit("adder.py", (old,), ("x",))).applied_to(adder)


def test_an_edit_of_a_missing_file_is_refused(adder: Path) -> None:
    with pytest.raises(DoesNotApply, match=r"no file paxoskv/gone\.py"):
        changing(Edit("gone.py", ("x",), ())).applied_to(adder)


# A small repository with a package of its own


def mutant(name: str, new: str, *tests: str) -> Mutant:
    """Return a mutant of the small repository."""
    return Mutant(
        name,
        "P1",
        "a sum is a sum",
        (Edit("adder.py", ("return a + b",), (f"return {new}",)),),
        tests or ("tests/test_add.py",),
    )


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A package whose function has a test, which does not see everything. Its tests need no plugins, and start fast."""
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setattr(workplace, "SETTINGS", ["-q", "-x", "--tb=line", "-p", "no:cacheprovider"])
    root = tmp_path / "repository"
    (root / "paxoskv").mkdir(parents=True)
    (root / "tests" / "paxos").mkdir(parents=True)
    (root / "paxoskv" / "__init__.py").touch()
    (root / "paxoskv" / "adder.py").write_text("def add(a, b):\n    return a + b\n")
    (root / "tests" / "test_add.py").write_text(
        "from paxoskv.adder import add\n\n\ndef test_add():\n    assert add(2, 3) == 5\n"
    )
    (root / "tests" / "paxos" / "test_wide.py").write_text(
        "from paxoskv.adder import add\n\n\ndef test_wide():\n    assert add(7, 1) == 8\n"
    )
    (root / "pyproject.toml").write_text("[tool.pytest.ini_options]\naddopts = '--import-mode=importlib'\n")
    return root


LIMITS = Limits(timeout_s=60.0, seeds=0, seeds_s=1.0)


def test_every_mutant_gets_its_verdict_in_a_copy(repository: Path) -> None:
    told: list[Verdict] = []
    mutants = [mutant("wrong", "a - b"), mutant("wrong-as-well", "a * b")]
    verdicts = judge_all(repository, mutants, LIMITS, 2, told.append)
    assert [verdict.mutant for verdict in verdicts] == mutants
    assert {(verdict.status, verdict.test) for verdict in verdicts} == {(KILLED, "tests/test_add.py::test_add")}
    assert sorted(verdict.mutant.name for verdict in told) == ["wrong", "wrong-as-well"]
    assert (repository / "paxoskv" / "adder.py").read_text() == "def add(a, b):\n    return a + b\n"


@pytest.mark.parametrize(
    ("new", "status", "test"),
    [("5", KILLED, "tests/paxos/test_wide.py::test_wide"), ("b + a", SURVIVED, "")],
)
def test_a_mutant_that_survives_its_own_tests_is_tried_against_the_others(
    repository: Path, tmp_path: Path, new: str, status: str, test: str
) -> None:
    verdict = judge(Workplace(repository, tmp_path / "place"), mutant("one", new), LIMITS)
    assert (verdict.status, verdict.test) == (status, test)


@pytest.mark.parametrize(
    "edit",
    [
        Edit("adder.py", ("return a * b",), ("return 1",)),
        Edit("adder.py", ("return a + b",), ("return a +",)),
        Edit("adder.py", ("def add(a, b):",), ("1 / 0", "def add(a, b):")),
    ],
    ids=["does not fit", "does not compile", "cannot be imported"],
)
def test_a_mutant_that_does_not_run_is_invalid_not_dead(repository: Path, tmp_path: Path, edit: Edit) -> None:
    verdict = judge(Workplace(repository, tmp_path / "place"), replace(mutant("one", ""), edits=(edit,)), LIMITS)
    assert verdict.status == INVALID
    assert verdict.message


def test_a_hanging_test_kills_a_mutant_but_a_timed_out_run_is_invalid(repository: Path, tmp_path: Path) -> None:
    hangs = replace(mutant("hangs", ""), edits=(Edit("adder.py", ("return a + b",), ("while True: pass",)),))
    place = Workplace(repository, tmp_path / "place")
    slow = judge(place, hangs, replace(LIMITS, timeout_s=1.0))
    assert (slow.status, slow.message) == (INVALID, "the tests did not end within 1 s")
    (place.root / "pyproject.toml").write_text("[tool.pytest.ini_options]\nfaulthandler_exit_on_timeout = true\n")
    hung = judge(place, hangs, replace(LIMITS, hangs_s=1.0))
    assert (hung.status, hung.test, hung.message) == (KILLED, "tests/test_add.py::test_add", "hung for 1 s")


@pytest.mark.parametrize(("hangs", "status", "message"), [(1, SURVIVED, ""), (2, KILLED, "hung for 2 s")])
def test_a_mutant_that_timed_out_is_judged_again_after_the_others(repository, tmp_path, hangs, status, message) -> None:
    (repository / "pyproject.toml").write_text("[tool.pytest.ini_options]\nfaulthandler_exit_on_timeout = true\n")
    lines = (
        f"import time; calls = open({str(tmp_path / 'calls')!r}, 'ab', 0); calls.write(b'x')",
        f"time.sleep(600 if calls.tell() <= {hangs} else 0)",
        "return a + b",
    )
    slow = replace(mutant("slow", ""), edits=(Edit("adder.py", ("return a + b",), lines),))
    told: list[Verdict] = []
    verdicts = judge_all(repository, [slow, mutant("wrong", "a - b")], replace(LIMITS, hangs_s=1.0), 1, told.append)
    assert (verdicts[0].status, verdicts[0].message) == (status, message)
    assert told == verdicts[::-1]


def test_a_workplace_is_restored_after_each_mutant(repository: Path, tmp_path: Path) -> None:
    """Also if it was mutated twice within the resolution of a file's time, with texts of one length."""
    place = Workplace(repository, tmp_path / "place")
    for new, seen in (("a - b", True), ("b + a", False)):
        with place.inhabited_by(mutant("one", new)):
            assert bool(place.first_failure(["tests/test_add.py"], 60.0)) is seen, new
    assert (place.root / "paxoskv" / "adder.py").read_text() == (repository / "paxoskv" / "adder.py").read_text()


def test_tests_that_are_not_there_judge_nothing(repository: Path, tmp_path: Path) -> None:
    assert Workplace(repository, tmp_path / "place").first_failure(["tests/gone"], 60.0) is None


def test_a_test_that_fails_without_the_mutant_has_seen_nothing(repository: Path, tmp_path: Path) -> None:
    (repository / "tests" / "test_add.py").write_text("def test_bad():\n    assert False, 'always'\n")
    verdict = judge(Workplace(repository, tmp_path / "place"), mutant("one", "a - b"), LIMITS)
    assert verdict.status == INVALID
    assert verdict.message == "without the mutant tests/test_add.py::test_bad fails as well: AssertionError: always"


SIMULATOR = """
class Result:
    def __init__(self, violation):
        self.violation = violation


def run_seed(seed):
    from paxoskv.adder import add

    assert add(seed, 3) == seed + 3, "a sum is wrong"
    return Result("seed 4 sees it" if seed == 4 and type(add(0, 0)) is float else "")
"""


@pytest.fixture
def simulated(repository: Path) -> Path:
    """The small repository with a simulator."""
    (repository / "paxoskv" / "verification").mkdir()
    (repository / "paxoskv" / "verification" / "simulator.py").write_text(SIMULATOR)
    script = Path("scripts") / "mutants" / "seeds.py"
    (repository / script).parent.mkdir(parents=True)
    (repository / script).write_text((ROOT / script).read_text(encoding="utf-8"))
    return repository


@pytest.mark.parametrize(
    ("new", "seeds"),
    [
        ("a - b", Seeds(1, 1, "AssertionError: a sum is wrong")),
        ("float(a + b)", Seeds(4, 4, "seed 4 sees it")),
        ("b + a", Seeds(None, 6, "")),
    ],
)
def test_seeds_are_counted_until_one_sees_the_mutant(simulated: Path, tmp_path: Path, new: str, seeds: Seeds) -> None:
    place = Workplace(simulated, tmp_path / "place")
    with place.inhabited_by(mutant("one", new)):
        assert place.seeds_to_kill(6, 60.0) == seeds


def test_a_seed_that_fails_without_the_mutant_has_seen_nothing(simulated: Path, tmp_path: Path) -> None:
    (simulated / "paxoskv" / "verification" / "simulator.py").write_text(
        "def run_seed(seed):\n    raise KeyError(seed)\n"
    )
    place = Workplace(simulated, tmp_path / "place")
    verdict = judge(place, mutant("one", "b + a"), replace(LIMITS, seeds=6, seeds_s=60.0))
    assert verdict.status == INVALID
    assert "without the mutant seed 1 fails as well" in verdict.message


def test_a_seed_kills_what_no_test_sees(simulated: Path, tmp_path: Path) -> None:
    place, limits = Workplace(simulated, tmp_path / "place"), replace(LIMITS, seeds=6, seeds_s=60.0)
    verdict = judge(place, mutant("one", "float(a + b)"), limits)
    assert (verdict.status, verdict.test, verdict.seeds) == (KILLED, "", Seeds(4, 4, "seed 4 sees it"))
    assert "seed 4" in report.row(verdict)
    assert judge(place, replace(mutant("two", "b + a"), simulated=False), limits).seeds is None


# What is told


def verdict(name: str, status: str, seed: int | None = None) -> Verdict:
    """Return a verdict for the tests of the report."""
    test = "tests/x.py::test_x" if status == KILLED else ""
    return Verdict(mutant(name, "1"), status, test, "", Seeds(seed, seed or 300, "") if seed != 0 else None, 1.5)


def test_the_report_names_the_survivors_and_the_median_of_the_seeds() -> None:
    verdicts = [verdict("a", KILLED, 3), verdict("b", KILLED, 9), verdict("c", SURVIVED), verdict("d", INVALID, 0)]
    document = json.loads(json.dumps(report.document(verdicts, 12.0)))
    assert (document["killed"], document["survived"], document["invalid"]) == (2, ["c"], ["d"])
    assert (document["killed_by_seeds"], document["seeds_median"]) == (2, 6)
    assert [entry["seed"] for entry in document["mutants"]] == [3, 9, None, None]
    text = report.summary(verdicts, 12.0)
    assert "2 of 4 mutants killed, 1 survived" in text
    assert "the median by seed 6" in text
    assert ">300" in report.row(verdicts[2])
    assert len(report.header().split()) == len(report.row(verdicts[0]).split()) + 1


@pytest.mark.long
def test_the_command_judges_and_prints_one_document() -> None:
    """One mutant of our own code, killed by the first test it names."""
    options = ["--only", "delete-without-a-revision", "--jobs", "1", "-o", "json"]
    process = subprocess.run(
        [sys.executable, "-m", "scripts.mutants", *options], cwd=ROOT, capture_output=True, text=True, timeout=200
    )
    assert process.returncode == 0, process.stderr
    document = json.loads(process.stdout)
    assert (document["killed"], document["survived"], document["invalid"]) == (1, [], [])
    assert document["mutants"][0]["test"].startswith("tests/kv/")


def test_an_unknown_name_is_a_usage_error() -> None:
    command = [sys.executable, "-m", "scripts.mutants", "--only", "no-such-mutant"]
    assert subprocess.run(command, cwd=ROOT, capture_output=True, timeout=100).returncode == 2
