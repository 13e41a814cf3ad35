"""The checks of a release fail when they should."""

import json
import re
import subprocess
import tomllib
from contextlib import suppress
from threading import Barrier

import pytest
from click.testing import CliRunner

from scripts.deploy import __main__ as deploy, stamps
from scripts.etcd import __main__ as suites
from scripts.etcd.tools import program
from scripts.mutants import generate
from scripts.mutants.generate import changed_lines, spare_other_lines
from scripts.release import __main__ as release, branches, previous
from tests.manual import read

ROOT = release.ROOT
GIT = "git -c user.name=a -c user.email=a@example.org -c commit.gpgsign=false"


class Clone:
    """A repository in which the release runs steps that only note their names."""

    def __init__(self, root):
        self.root = root

    def shell(self, line):
        subprocess.run(line, shell=True, cwd=self.root, check=True)

    def commit(self, change):
        self.shell(f"{change} && git add paxoskv deploy && {GIT} commit -qm a")

    def release(self, *arguments):
        (self.root / "ran").write_text("")
        return CliRunner().invoke(release.main, arguments).exit_code, (self.root / "ran").read_text().split()


@pytest.fixture
def clone(tmp_path, monkeypatch):
    clone = Clone(tmp_path)
    clone.commit(f"git init -q && mkdir -p deploy {release.SIMULATOR} && touch paxoskv/a deploy/compose.yaml")
    clone.shell("git branch previous")
    monkeypatch.setattr(release, "ROOT", tmp_path)
    monkeypatch.setattr(release, "LOGS", tmp_path / "logs")
    monkeypatch.setattr(release, "PREVIOUS_RELEASE", "previous")
    monkeypatch.setattr(release, "STEPS", {"one": "echo one >>ran; test ! -e broken", "verify": "echo verify >>ran"})
    monkeypatch.setattr(stamps, "DEPLOY", tmp_path / "deploy")
    monkeypatch.setattr(stamps, "STAMPS", tmp_path / "logs/deploy")
    monkeypatch.setattr(stamps, "TRIED", {"compose": ("compose.yaml",)})
    return clone


def test_a_step_runs_until_it_has_passed_with_the_present_package(clone):
    clone.shell("touch broken")
    assert clone.release() == (1, ["verify", "one"])
    assert clone.release("verify") == (1, ["verify"])
    assert clone.release("--only", "verify") == (0, ["verify"])
    clone.shell("rm broken")
    assert clone.release() == (0, ["one"])
    clone.shell("touch paxoskv/b")
    assert clone.release() == (1, [])
    clone.commit("true")
    assert clone.release() == (0, ["verify", "one"])
    clone.commit(f"touch {release.SIMULATOR}c")
    assert clone.release() == (0, ["one"])


@pytest.mark.parametrize("then", ["true", f"git add paxoskv && {GIT} commit -qm b"])
def test_a_release_fails_if_the_package_changes_while_it_runs(clone, then):
    release.STEPS["one"] = f"touch paxoskv/b && {then}"
    assert clone.release() == (1, ["verify"])


def test_the_steps_that_outlast_a_change_of_the_simulator_cannot_import_it():
    """They run the package, the scripts of upgrades and etcd, and the tests of hosts."""
    folders = ["paxoskv", "scripts/etcd", "tests/hosts", "tests/released"]
    files = [file for name in folders for file in (ROOT / name).rglob("*.py")]
    files += [*ROOT.glob("scripts/*.py"), *ROOT.glob("tests/*.py"), *ROOT.glob("tests/cluster/*.py")]
    importing = re.compile(r"^ *(from|import) paxoskv\.verification\b.*\bsimulator\b", re.MULTILINE)
    users = {str(file.relative_to(ROOT)) for file in files if importing.search(file.read_text())}
    assert {name for name in users if not name.startswith(release.SIMULATOR)} == {
        "paxoskv/cli/verification/simulate.py"
    }
    assert "previous" not in release.WITHOUT_SIMULATOR, "its tests of the command line run `simulate`"
    assert [name for name in release.WITHOUT_SIMULATOR if "simulate" in release.STEPS[name]] == []


def test_a_changed_file_of_deploy_fails_the_release_until_its_trial_has_passed(clone):
    assert clone.release()[0] == 0
    clone.commit("echo '# a remark' >>deploy/compose.yaml")
    assert stamps.open_trials("previous") == []
    clone.commit("echo 'services:' >>deploy/compose.yaml")
    assert stamps.with_preparations(stamps.open_trials("previous")) == ["download", "image", "compose"]
    clone.shell("mkdir scripts && touch scripts/__init__.py && echo 'exit(\"no qemu\")' >scripts/deploy.py")
    assert clone.release() == (1, [])
    assert (clone.root / "logs/test-deploy.log").read_text() == "no qemu\n"

    with suppress(ZeroDivisionError), stamps.stamping("compose"):
        raise ZeroDivisionError
    assert stamps.open_trials("previous") == ["compose"]
    with stamps.stamping("compose"):
        pass
    clone.commit("touch paxoskv/b")
    assert clone.release() == (0, ["verify", "one"])
    clone.commit("echo 'volumes:' >>deploy/compose.yaml")
    assert stamps.open_trials("previous") == ["compose"]


def test_every_file_that_a_tool_runs_has_a_trial():
    tried = {name for names in stamps.TRIED.values() for name in names}
    untried = {file.name for file in stamps.DEPLOY.iterdir() if file.is_file()} - tried
    assert untried == {"dashboard.json", "node.example.toml", "try-network.sh"}
    assert stamps.TRIED.keys() == deploy.STEPS.keys() - {"download"}


def test_simulations_run_beside_the_waiting_steps_and_before_the_busy_ones(monkeypatch):
    together, ended = Barrier(2, timeout=60), []

    def run_step(name, package):
        if name != "mutants":
            together.wait()
        ended.append(name)

    monkeypatch.setattr(release, "run_step", run_step)
    release.run_steps(["mutants", "seeds", "etcd"], [])
    assert ended[2:] == ["mutants"]


@pytest.mark.parametrize(("options", "code"), [([], 0), (["--no-skip"], 1)])
def test_a_suite_that_lacks_a_program_fails_only_in_a_release(options, code, tmp_path, monkeypatch):
    monkeypatch.setattr(suites, "BUILD", tmp_path)
    monkeypatch.setattr(suites, "SUITES", {"one": lambda run: program("no-such-program", "package")})
    assert CliRunner().invoke(suites.main, options).exit_code == code


def test_unlisted_failures_and_listed_successes_of_the_previous_release_are_reported():
    outcomes = previous.read_outcomes("""<testsuite>
        <testcase classname="" name="tests.test_import"><error/></testcase>
        <testcase classname="tests.a" name="listed[1]"><failure/></testcase>
        <testcase classname="tests.a" name="listed[2]"/>
        <testcase classname="tests.a" name="partly[1]"><failure/></testcase>
        <testcase classname="tests.a" name="partly[2]"><failure/></testcase>
        <testcase classname="tests.a" name="mended"/>
        <testcase classname="tests.a" name="slow"><skipped/></testcase>
    </testsuite>""")
    failure = previous.Failure("internal", "why", ["a.listed", "a.partly[1]", "a.mended", "a.slow"])
    assert previous.find_surprises(outcomes, [failure]) == [
        "a.partly: failed",
        "test_import: failed",
        "a.mended: passed, but is listed",
    ]


def test_the_changelog_names_every_corrected_result():
    newest = " ".join(read("CHANGELOG.md").split("\n## ")[1].split())
    corrected = [failure.reason for failure in previous.listed().failure if failure.kind == "corrected"]
    assert [reason for reason in corrected if reason not in newest] == []


@pytest.mark.parametrize(("taken", "code"), [(97, 1), (98, 0)])
def test_too_few_branches_fail(taken, code):
    files = {"paxoskv/client/recipes/locks.py": {"summary": {"covered_branches": taken, "num_branches": 100}}}
    result = CliRunner().invoke(branches.main, ["-"], input=json.dumps({"files": files}))
    assert (result.exit_code, result.stdout.splitlines()[1]) == (code, f"recipes: {taken} of 100 branches, {taken}.0%")


def test_a_generated_mutant_that_timed_out_runs_again_before_it_counts(tmp_path, monkeypatch):
    first = {"a": "killed", "b": "timeout", "c": "timeout", "d": "no tests", "e": "not checked"}
    rounds = []

    def run(jobs, seconds, names=()):
        settings = tomllib.loads((tmp_path / "pyproject.toml").read_text())["tool"]["mutmut"]
        rounds.append((jobs, settings["timeout_multiplier"], names))
        return first | {"b": "survived"} if names else dict(first)

    (tmp_path / "pyproject.toml").touch()
    monkeypatch.setattr(generate, "COPY", tmp_path)
    monkeypatch.setattr(generate, "_run", run)
    assert generate.summary(generate.judge([], [], 4, None)).endswith("2 of 4 judged mutants survive: 50.0%")
    assert rounds == [(4, 3.0, ()), (1, 9.0, ["b", "c"])]


def test_mutants_are_generated_for_the_lines_that_have_changed():
    lines = changed_lines("@@ -2 +2 @@\n-a\n+b\n@@ -8,2 +7,0 @@ class C:\n@@ -9,0 +8,2 @@\n")
    assert lines == {2, 7, 8, 9}
    spared = spare_other_lines("a = (\n  1,\n  '''b\n  c''',\n)\n", lines).splitlines()
    assert [line.endswith("# pragma: no mutate") for line in spared] == [True, False, False, True, True]
