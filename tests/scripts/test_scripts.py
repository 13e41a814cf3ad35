"""The scripts that find an interpreter and give up root's rights, and the Makefile."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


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
        assert result.returncode == 1
        assert "make setup PYTHON=" in result.stderr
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


@pytest.mark.skipif(shutil.which("make") is None, reason="make is not installed")
def test_make_installs_again_after_the_clone_was_moved(tmp_path: Path) -> None:
    def plans_to_install(clone: Path) -> bool:
        return "pip install" in subprocess.check_output(["make", "--dry-run", "run"], cwd=clone, text=True)

    clone = tmp_path.resolve() / "a clone"
    for name in ("pyproject.toml", "paxoskv/version.py", ".ci/constraints.txt", ".venv/.runnable"):
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        (clone / name).touch()
    shutil.copy(ROOT / "Makefile", clone)
    (clone / ".venv/.made-in").write_text(f"{clone}\n")
    assert not plans_to_install(clone)
    assert plans_to_install(clone.rename(tmp_path / "moved"))
