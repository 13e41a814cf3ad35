"""The checks of a release fail when they should."""

import itertools
import json
import re
import subprocess
import sys
import tomllib
from contextlib import suppress
from pathlib import Path
from threading import Barrier

import pytest
from click.testing import CliRunner

from scripts.deploy import __main__ as deploy, stamps
from scripts.deploy.files import DEPLOY
from scripts.etcd import __main__ as suites
from scripts.etcd.tools import program
from scripts.mutants import generate
from scripts.mutants.generate import changed_lines, spare_other_lines
from scripts.mutants.report import summary
from scripts.release import __main__ as release, branches, inputs, steps, table
from scripts.release.attempts import Attempt
from scripts.release.steps import Step
from tests.manual import PAGES, ROOT, read

GIT = "git -c user.name=a -c user.email=a@example.org -c commit.gpgsign=false"
STAMPS = stamps.STAMPS.relative_to(stamps.ROOT)


class Clone:
    """A repository in which the release runs steps that only note their names."""

    def __init__(self, root):
        self.root = root

    def shell(self, line):
        subprocess.run(line, shell=True, cwd=self.root, check=True)

    def commit(self, change):
        self.shell(f"{change} && git add . && {GIT} commit -qm a")

    def release(self, *arguments):
        (self.root / "ran").write_text("")
        result = CliRunner().invoke(release.main, arguments, catch_exceptions=False)
        self.output = result.output
        return result.exit_code, (self.root / "ran").read_text().split()


def busy(command, **sizes):
    return Step("busy", "B", command, **sizes)


@pytest.fixture
def clone(tmp_path, monkeypatch):
    clone = Clone(tmp_path)
    (tmp_path / ".gitignore").write_text("/*\n!/paxoskv\n!/deploy\n!/docs\n!/tests\n")
    clone.commit("git init -q && mkdir deploy paxoskv && touch paxoskv/a deploy/compose.yaml")
    clone.shell("git branch previous")
    monkeypatch.setattr(release, "ROOT", tmp_path)
    monkeypatch.setattr(release, "LOGS", tmp_path / "logs")
    monkeypatch.setattr(release, "PREVIOUS_RELEASE", "previous")
    stand_ins = {"one": busy("echo one >>ran; test ! -e broken"), "verify": Step("waiting", "A", "echo verify >>ran")}
    for module in (release, steps, table):
        monkeypatch.setattr(module, "STEPS", stand_ins)
    monkeypatch.setattr(stamps, "ROOT", tmp_path)
    monkeypatch.setattr(stamps, "STAMPS", tmp_path / "logs/deploy")
    monkeypatch.setattr(stamps, "TRIED", {"compose": ("compose.yaml",)})
    return clone


def test_a_failure_fails_the_release_until_its_step_has_passed_and_it_is_explained(clone):
    clone.shell("touch broken")
    assert clone.release() == (1, ["verify", "one"])
    assert clone.release("verify") == (1, ["verify"])
    assert clone.release("--only", "verify") == (0, ["verify"])
    assert clone.release("--explain", "one", " ") == (2, [])
    assert clone.release("--explain", "one", "a stray file") == (0, [])
    assert clone.release() == (1, ["one"])
    clone.shell("rm broken")
    assert clone.release() == (1, ["one"])
    assert clone.output.count("NOT EXPLAINED") == 1
    assert clone.release("--explain", "one", "the same file") == (0, [])
    assert clone.release() == (0, [])
    assert "a stray file" in clone.output


@pytest.mark.parametrize(
    ("ending", "result", "code"), [("false", "failed", 1), ("exit 130", "failed", 1), ("kill -INT $$", "started", 0)]
)
def test_a_full_run_repeats_its_seed_until_it_passes_and_keeps_every_log(clone, ending, result, code):
    release.STEPS["verify"] = busy(f"echo $SEED >>ran; echo first; {ending}")
    _, [seed] = clone.release("--full", "verify")
    release.STEPS["verify"] = busy("echo $SEED >>ran; echo later")
    assert clone.release("--full", "verify") == (code, [seed])
    assert f"verify-full-1-{seed}.log" in clone.output, "the summary still names the first attempt"
    _, [fresh] = clone.release("--full", "verify")
    assert fresh != seed
    runs = release.runs_of("verify-full")
    assert [(str(run.seed), run.result, (release.LOGS / run.log).read_text()) for run in runs] == [
        (seed, result, "first\n"),
        (seed, "passed", "later\n"),
        (fresh, "passed", "later\n"),
    ]


def test_a_release_runs_the_sample_with_the_same_seed_each_time(clone):
    release.STEPS["verify"] = busy("echo SIZE $SEED >>ran", sample="few", full="many")
    for _ in range(2):
        assert clone.release("--only", "verify") == (0, ["few", str(steps.SEED)])


def test_a_full_run_neither_passes_nor_fails_the_release(clone):
    release.STEPS["verify"] = busy("echo SIZE >>ran; test SIZE = few -o ! -e broken", sample="few", full="many")
    assert clone.release("--full") == (0, ["many"])
    assert clone.release() == (0, ["one", "few"])
    clone.shell("touch broken")
    assert clone.release("--full") == (1, ["many"])
    assert clone.release() == (0, [])
    assert "longer" not in clone.output
    assert clone.release("--explain", "verify-full", "a stray file") == (0, [])


def test_the_table_gives_each_duration_and_tells_the_release_from_a_longer_run(clone):
    release.STEPS["verify"] = busy("true", sample="few", full="many")
    clone.release("--full")
    assert clone.release()[0] == 0
    commit, seed = release.git("rev-parse", "HEAD")[:8], release.runs_of("verify-full")[0].seed
    assert re.findall(rf"^\| (.+) \| passed at {commit} \| (.+) \| \d+ s \|$", clone.output, re.MULTILINE) == [
        ("B", "release"),
        ("B: `few`", "release"),
        ("B: `many`", f"longer, seed {seed}"),
    ]


@pytest.mark.parametrize(("simulated_s", "minutes"), [(60, 7), (600, 14)])
def test_the_time_of_a_release_leaves_out_longer_runs_and_what_runs_beside_other_steps(simulated_s, minutes):
    seconds = {"seeds": simulated_s, "deploys": 30, "lint": 60, "etcd": 120, "long": 240, "long-full": 6000}
    passes = [Attempt(step, "commit", 1, "passed", "log", seconds=taken) for step, taken in seconds.items()]
    assert f" {minutes} minutes " in list(table.lines(passes))[-1]


@pytest.mark.parametrize(
    ("options", "code"), [("-k skipped", 1), ("-q -k skipped", 1), ("-k 'not test_'", 1), ("", 0), ("-q", 0)]
)
def test_a_step_fails_if_none_of_its_tests_ran(clone, options, code):
    tests = "import pytest\ndef test_skipped(): pytest.skip()\ndef test_run(): pass"
    (clone.root / "test_two.py").write_text(tests)
    release.STEPS["verify"] = busy(f"PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 python -m pytest test_two.py {options}")
    assert clone.release("--only", "verify")[0] == code


@pytest.mark.parametrize("line", ["== NOT RUN: a program is missing", summary([], 0)])
def test_a_step_fails_if_it_says_that_it_ran_nothing(clone, line):
    release.STEPS["verify"] = busy(f"echo '{line}'")
    assert clone.release("--only", "verify") == (1, [])
    assert f"a skipped step fails: {line}" in clone.output


def test_a_changed_command_repeats_only_its_own_step(clone):
    clone.release()
    release.STEPS["one"] = busy("echo other >>ran")
    assert clone.release() == (0, ["other"])


def test_every_test_belongs_to_exactly_one_step():
    for values in itertools.product([False, True], repeat=3):
        marks = dict(zip(["core", "long", "root"], values, strict=True))
        assert sum(eval(selection, {}, marks) for selection in steps.MARKS.values()) == 1, marks  # noqa: S307
    assert all(f"-m '{selection}'" in steps.command_of(step) for step, selection in steps.MARKS.items())


@pytest.mark.parametrize("name", [*steps.MARKS, "hosts", "crowd", "previous", "upgrade"])
def test_the_tests_and_the_upgrade_are_never_sampled(name):
    assert steps.command_of(name) == steps.command_of(steps.full_run_of(name))


@pytest.mark.parametrize("name", steps.STEPS)
def test_a_step_is_a_shell_command_with_a_place_for_its_size(name):
    assert ("SIZE" in steps.STEPS[name].command) == bool(steps.STEPS[name].sample)
    for run in (name, steps.full_run_of(name)):
        subprocess.run(["sh", "-n", "-c", steps.command_of(run)], check=True)


@pytest.mark.parametrize(("ending", "has_passed"), [("true", True), ("false", False)])
def test_the_readme_is_followed_in_a_fresh_clone_whose_path_has_a_space_and_a_quote(clone, ending, has_passed):
    files = {
        "scripts/release/readme.sh": read("scripts/release/readme.sh"),
        ".ci/try-readme": f"#!/bin/sh\npwd; {ending}\n",
        "Makefile": "test:\n\t@echo tested $(ARGS)\n",
    }
    for name, text in files.items():
        (clone.root / name).parent.mkdir(parents=True, exist_ok=True)
        (clone.root / name).write_text(text)
        (clone.root / name).chmod(0o755)
    clone.commit(f"git add --force {' '.join(files)}")
    command = [clone.root / "scripts/release/readme.sh", "--no-print-directory", "ARGS=-m 'a b'"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    folder, *rest = done.stdout.splitlines()
    assert {" ", "'"} <= set(folder)
    assert not Path(folder).exists()
    assert (done.returncode == 0, rest) == (has_passed, ["tested -m a b"] * has_passed)


def test_the_scripts_that_a_change_of_the_simulator_leaves_valid_do_not_import_it():
    spared = [step for step in steps.STEPS if not inputs.is_read("paxoskv/verification/simulator/world.py", step)]
    assert {"upgrade", "verify", "endurance", "etcd", "hosts"} <= set(spared)
    scripts = re.findall(r"-m (scripts[.\w]+)", " ".join(map(steps.command_of, spared)))
    modules = [name if (ROOT / f"{name.replace('.', '/')}.py").exists() else f"{name}.__main__" for name in scripts]
    program = f"import sys, paxoskv.cli.verification.verify, {', '.join(modules)}; print(*sys.modules)"
    imported = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True).split()
    assert "paxoskv.verification.simulator" not in imported


def test_a_step_is_repeated_after_a_change_of_the_product(clone):
    del release.STEPS["one"]
    release.STEPS["fuzz"] = busy("echo fuzz >>ran")
    clone.release("verify")
    clone.shell("touch paxoskv/b paxoskv/c")
    assert clone.release() == (1, [])
    assert "commit these files first" in clone.output
    clone.commit("true")
    assert clone.release("fuzz") == (1, ["fuzz"])
    assert "; OUT OF DATE because of paxoskv/b and 1 more\n" in clone.output
    assert clone.release() == (0, ["verify"])
    commit = release.git("rev-parse", "--short=12", "HEAD")
    passes = re.findall(rf"^(\w+) +passed at {commit}, began [\d-]+ [\d:]+, took +\d+ s$", clone.output, re.MULTILINE)
    assert passes == ["verify", "fuzz"]


def test_a_pass_does_not_count_if_the_product_has_changed_during_the_step(clone):
    release.STEPS["verify"] = busy("echo changed >paxoskv/a")
    assert clone.release("--only", "verify") == (1, [])


def test_an_accepted_pass_counts_until_the_next_change(clone):
    assert clone.release("--accept", "verify") == (2, [])
    clone.release()
    first = release.git("rev-parse", "--short=12", "HEAD")
    clone.commit("touch paxoskv/b")
    assert clone.release("--accept") == (2, [])
    assert clone.release("--accept", "verify") == (0, [])
    assert "paxoskv/b" in clone.output
    assert clone.release() == (0, ["one"])
    assert re.search(rf"verify +passed at {first}, .*; accepted for ", clone.output)
    clone.commit("touch paxoskv/c")
    assert clone.release() == (0, ["verify", "one"])


@pytest.mark.parametrize(
    ("change", "repeated"),
    [
        ("touch docs/speed.md", ["tests"]),
        ("touch docs/proof.md", []),
        (f"mkdir -p {STAMPS} && touch {STAMPS}/compose && git add -f scripts", []),
        ("mkdir -p scripts/measure && touch scripts/measure/results.json && git add -f scripts", ["tests"]),
        ("mkdir -p paxoskv/verification/simulator && touch paxoskv/verification/simulator/a.py", ["tests", "mutants"]),
        ("touch tests/test_new.py", ["tests", "mutants"]),
        ("echo '__version__ = 2' >paxoskv/version.py", ["tests"]),
        ("echo 'import os' >>paxoskv/version.py", ["verify", "tests", "mutants"]),
    ],
)
def test_a_change_repeats_only_the_steps_that_read_the_changed_file(clone, change, repeated):
    release.STEPS.clear()
    release.STEPS.update({step: busy(f"echo {step} >>ran") for step in ("verify", "tests", "mutants")})
    clone.commit("mkdir docs tests && echo '__version__ = 1' >paxoskv/version.py")
    clone.release()
    clone.commit(change)
    assert clone.release() == (0, repeated)


def test_the_step_that_builds_and_prints_the_manual_reads_all_its_pages_but_the_results():
    assert [page for page in PAGES if not inputs.is_read(page, "long")] == ["docs/proof.md"]


def test_the_readers_of_files_are_steps():
    assert set().union(*inputs._READERS.values()) <= release.STEPS.keys()


def test_the_attempts_at_an_earlier_release_do_not_count(clone, monkeypatch):
    assert clone.release() == (0, ["verify", "one"])
    monkeypatch.setattr(release, "PREVIOUS_RELEASE", "HEAD")
    assert clone.release() == (0, ["verify", "one"])


def test_a_damaged_record_is_refused(clone):
    clone.release()
    clone.shell(f"printf '{{' >>logs/{release.RECORD_NAME}")
    assert clone.release() == (1, [])
    assert "line 5 of" in clone.output


def test_a_changed_file_of_deploy_fails_the_release_until_its_trial_has_passed(clone):
    assert clone.release()[0] == 0
    clone.commit("echo '# a remark' >>deploy/compose.yaml")
    assert stamps.open_trials("previous") == []
    clone.commit("echo 'services:' >>deploy/compose.yaml")
    assert stamps.with_preparations(stamps.open_trials("previous")) == ["download", "image", "compose"]
    clone.shell("mkdir scripts && touch scripts/__init__.py && echo 'exit(\"no qemu\")' >scripts/deploy.py")
    assert clone.release() == (1, ["verify", "one"])
    assert [log.read_text() for log in release.LOGS.glob("test-deploy-*.log")] == ["no qemu\n"]
    clone.release("--explain", "test-deploy", "qemu was missing")

    with suppress(ZeroDivisionError), stamps.stamping("compose"):
        raise ZeroDivisionError
    assert stamps.open_trials("previous") == ["compose"]
    with stamps.stamping("compose"):
        pass
    clone.commit("touch paxoskv/b")
    assert clone.release() == (0, ["verify", "one"])
    clone.commit("echo 'volumes:' >>deploy/compose.yaml")
    assert stamps.open_trials("previous") == ["compose"]


@pytest.mark.parametrize(
    ("change", "opened"),
    [
        ("echo 'a = 1' >storage/journal.py", ["power"]),
        ("git mv storage/journal.py storage/log.py", ["power"]),
        ("touch backup/new.py", ["power"]),
        ("echo 'a = 1' >internal/flushing.py", ["power"]),
        ("touch internal/other.py storage/journal.pyc", []),
    ],
)
def test_a_change_of_how_files_are_written_opens_the_trial_of_power_cuts(clone, change, opened):
    stamps.TRIED["power"] = ("compose.yaml",)
    clone.commit("cd paxoskv && mkdir storage backup internal && touch storage/journal.py internal/flushing.py")
    clone.shell("git branch --force previous")
    assert stamps.open_trials("previous") == []
    clone.commit(f"cd paxoskv && {change}")
    assert stamps.open_trials("previous") == opened
    with stamps.stamping("power"):
        pass
    assert stamps.open_trials("previous") == []


def test_the_sources_that_open_a_trial_exist():
    assert [path for paths in stamps.TRIED_SOURCES.values() for path in paths if not (ROOT / path).exists()] == []


def test_every_file_that_a_tool_runs_has_a_trial():
    tried = {name for names in stamps.TRIED.values() for name in names}
    untried = {file.name for file in DEPLOY.iterdir() if file.is_file()} - tried
    # tests/web/test_proxies.py runs the files of the two proxies.
    assert untried == {"dashboard.json", "haproxy.cfg", "nginx.conf", "node.example.toml", "try-network.sh"}
    assert stamps.TRIED.keys() == deploy.STEPS.keys() - {"download"}


def test_simulations_run_beside_the_waiting_steps_and_before_the_busy_ones(monkeypatch):
    together, ended = Barrier(2, timeout=60), []

    def run_step(name, command, commit):
        if name != "mutants":
            together.wait()
        ended.append(name)

    monkeypatch.setattr(release, "run_step", run_step)
    release.run_steps(["mutants", "seeds", "etcd"], "HEAD")
    assert ended[2:] == ["mutants"]


@pytest.mark.parametrize(("options", "code"), [([], 0), (["--no-skip"], 1)])
def test_a_suite_that_lacks_a_program_fails_only_in_a_release(options, code, tmp_path, monkeypatch):
    monkeypatch.setattr(suites, "BUILD", tmp_path)
    monkeypatch.setattr(suites, "SUITES", {"one": lambda run: program("no-such-program", "package")})
    assert CliRunner().invoke(suites.main, options).exit_code == code


@pytest.mark.parametrize(("taken", "code"), [(97, 1), (98, 0)])
def test_too_few_branches_fail(taken, code):
    files = {"paxoskv/recipes/locks.py": {"summary": {"covered_branches": taken, "num_branches": 100}}}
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
