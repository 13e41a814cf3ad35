"""The scripts that find an interpreter and give up root's rights, and the Makefile."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

needs_make = pytest.mark.skipif(shutil.which("make") is None, reason="make is not installed")


@pytest.mark.parametrize(
    ("path", "found"),
    [(["old", "plain", "fast"], "fast"), (["fast", "plain"], "fast"), (["old", "plain"], "plain"), (["old"], None)],
)
def test_the_set_up_takes_the_interpreter_that_is_compiled_for_speed(
    path: list[str], found: str | None, tmp_path: Path
) -> None:
    """Interpreters of one name that stand for an old one, one compiled without optimisation, and one with it."""
    for kind, says in {"old": "exit 1", "plain": '[[ "$2" != *CONFIG_ARGS* ]]', "fast": "exit 0"}.items():
        (tmp_path / kind).mkdir()
        (tmp_path / kind / "python9").write_text(f"#!/bin/bash\n{says}\n")
        (tmp_path / kind / "python9").chmod(0o755)
    search = os.pathsep.join([*(str(tmp_path / kind) for kind in path), os.environ["PATH"]])
    command = [str(ROOT / ".ci" / "find-python"), "no-such-python", "python9"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=100, env={**os.environ, "PATH": search})
    if found is None:
        assert (result.returncode, result.stdout) == (1, "")
    else:
        assert result.stdout == f"{tmp_path / found / 'python9'}\n"


def test_the_set_up_finds_interpreters_that_pyenv_keeps_to_itself(tmp_path: Path) -> None:
    """Its command in the PATH refuses, since another version is chosen for the directory."""
    kept = tmp_path / "versions" / "python9"
    scripts = {
        tmp_path / "python9": "exit 127",
        tmp_path / "pyenv": f"[[ $* == 'whence --path python9' ]] && echo {kept}",
    }
    kept.parent.mkdir()
    for path, does in {**scripts, kept: "exit 0"}.items():
        path.write_text(f"#!/bin/bash\n{does}\n")
        path.chmod(0o755)
    search = os.pathsep.join([str(tmp_path), os.environ["PATH"]])
    command = [str(ROOT / ".ci" / "find-python"), "python9"]
    assert subprocess.check_output(command, text=True, env={**os.environ, "PATH": search}) == f"{kept}\n"


def test_the_set_up_finds_a_python_that_only_uv_knows(tmp_path: Path) -> None:
    uv = pytest.importorskip("uv").find_uv_bin()
    name = f"python{sys.version_info.major}.{sys.version_info.minor}"
    listed = [uv, "python", "list", "--only-installed", "--offline", "--output-format=json", sys.executable]
    key = json.loads(subprocess.check_output(listed))[0]["key"]
    installed = tmp_path / "pythons" / key / "bin" / name
    installed.parent.mkdir(parents=True)
    installed.symlink_to(Path(sys.executable).resolve())
    environment = {"PATH": str(_programs(tmp_path, uv)), "UV_PYTHON_INSTALL_DIR": str(tmp_path / "pythons")}
    environment["UV_NO_CACHE"] = "1"
    assert subprocess.check_output([ROOT / ".ci/find-python", name], text=True, env=environment) == f"{installed}\n"


def _programs(folder: Path, *others: str) -> Path:
    """Return a PATH that has what the set-up needs, but no Python."""
    (folder / "bin").mkdir()
    for program in (*map(shutil.which, ("bash", "cat", "dirname", "grep", "make", "rm", "touch")), *others):
        (folder / "bin" / Path(program).name).symlink_to(program)
    return folder / "bin"


def _clone(folder: Path) -> Path:
    """Return a clone with only the files that make reads, and with a .venv whose Python is too old."""
    clone = folder.resolve() / "a clone"
    for name in ("pyproject.toml", "paxoskv/version.py", ".ci/constraints.txt", ".venv/bin/python"):
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        (clone / name).touch()
    for name in ("Makefile", ".ci/find-python"):
        shutil.copy(ROOT / name, clone / name)
    pretend = "import sys; sys.version_info = (3, 14, 0); exec(sys.argv[2])"
    (clone / ".venv/bin/python").write_text(f'#!/bin/sh\nexec {shlex.join([sys.executable, "-c", pretend])} "$@"\n')
    (clone / ".venv/bin/python").chmod(0o755)
    return clone


@needs_make
@pytest.mark.parametrize("target", ["run", "test"])
def test_make_stops_with_one_line_if_there_is_only_an_older_python(target: str, tmp_path: Path) -> None:
    clone, programs = _clone(tmp_path), _programs(tmp_path)
    shutil.copy(clone / ".venv/bin/python", programs / "python3")
    done = subprocess.run(["make", target], cwd=clone, env={"PATH": str(programs)}, capture_output=True, text=True)
    [line] = (done.stdout + done.stderr).splitlines()
    assert (done.returncode, "needs Python 3.15" in line, "uv python install 3.15" in line) == (2, True, True)
    assert (clone / ".venv/bin/python").exists(), "it still runs the previous release"


@needs_make
def test_make_replaces_a_venv_that_has_an_older_python(tmp_path: Path) -> None:
    command = ["make", "--dry-run", "run", f"PYTHON={sys.executable}"]
    plan = subprocess.check_output(command, cwd=_clone(tmp_path), text=True)
    assert f'python="{sys.executable}"' in plan
    assert "-m venv --clear .venv" in plan


def test_a_command_runs_without_roots_rights_or_says_that_it_does_not(tmp_path: Path) -> None:
    (tmp_path / "file").touch(0o400)
    command = [ROOT / ".ci/without-root", "sh", "-c", "test -w file || echo refused"]
    said = subprocess.check_output(command, cwd=tmp_path, text=True)
    assert said == "refused\n" or said.startswith("== NOT RUN")


@pytest.mark.root
def test_a_machine_that_cannot_give_up_roots_rights_says_so(tmp_path: Path) -> None:
    (tmp_path / "unshare").write_text("#!/bin/sh\necho not permitted >&2; exit 1\n")
    (tmp_path / "unshare").chmod(0o755)
    environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    for options, code, rest in (([], 0, ["ran"]), (["--or-fail"], 1, [])):
        command = [ROOT / ".ci/without-root", *options, "echo", "ran"]
        done = subprocess.run(command, capture_output=True, text=True, env=environment)
        first, *others = done.stdout.splitlines()
        assert (first[:10], "not permitted" in first, done.returncode, others) == ("== NOT RUN", True, code, rest)


@needs_make
def test_make_installs_again_after_the_clone_was_moved(tmp_path: Path) -> None:
    def plans_to_install(clone: Path) -> bool:
        return "pip install" in subprocess.check_output(command, cwd=clone, text=True)

    clone, command = _clone(tmp_path), ["make", "--dry-run", "run", f"PYTHON={sys.executable}"]
    (clone / ".venv/.runnable").touch()
    (clone / ".venv/.made-in").write_text(f"{clone}\n")
    assert not plans_to_install(clone)
    assert plans_to_install(clone.rename(tmp_path / "moved"))
