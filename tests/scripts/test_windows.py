"""The script that sets up a Windows Python, with stand-ins for the programs that it calls."""

import ast
import shutil
import subprocess
import sys

import pytest
from click.testing import CliRunner

from scripts.windows import __main__ as script, older_python, wine


@pytest.fixture
def programs(tmp_path, monkeypatch):
    """Return the folder of the only programs in the PATH."""
    (folder := tmp_path / "bin").mkdir()
    monkeypatch.setenv("PATH", str(folder))
    monkeypatch.delenv(wine.PYTHON_VARIABLE, raising=False)
    monkeypatch.setattr(script, "BUILD", tmp_path / "my build")
    return folder


def add(folder, name, line=""):
    (folder / name).write_text(f"#!/bin/sh\n{line}\n")
    (folder / name).chmod(0o755)


def test_windows_gets_time_zones_and_no_uvloop():
    wanted = " ".join(wine.requirements())
    assert "tzdata" in wanted
    assert "uvloop" not in wanted


@pytest.mark.parametrize(("present", "missing"), [("micromamba", "wine"), ("wine", "micromamba")])
def test_a_missing_program_fails_the_tour(programs, present, missing):
    add(programs, present)
    result = CliRunner().invoke(script.main)
    assert result.exit_code == 1
    assert f"{missing} is not in the PATH" in result.output


def test_the_launcher_keeps_paths_and_arguments_with_spaces(programs, monkeypatch):
    add(programs, "micromamba")
    add(programs, "wine", 'printf "%s|" "$WINEPREFIX" "$@"')
    monkeypatch.setattr(wine, "_install", lambda home: None)
    out = subprocess.check_output([wine.set_up(script.BUILD), "-c", "a b"], text=True, env={"PATH": "/usr/bin:/bin"})
    assert out == f"{script.BUILD}/prefix|{script.BUILD}/python/python.exe|-c|a b|"


def test_the_adapted_copy_has_the_syntax_of_the_older_python(tmp_path):
    shutil.copytree(wine.ROOT / "paxoskv", tmp_path / "paxoskv", ignore=shutil.ignore_patterns("__pycache__"))
    older_python.adapt(tmp_path)
    for path in tmp_path.rglob("*.py"):
        tree = ast.parse(path.read_bytes(), path, feature_version=(3, older_python.REQUIRED_MINOR - 1))
        assert not any(getattr(node, "is_lazy", False) for node in tree.body), path


def test_a_python_of_this_system_fails_the_tour():
    command = [sys.executable, "-m", "scripts.windows", "--python", sys.executable, "-k", "every_public_name"]
    done = subprocess.run([*command, "-pno:cacheprovider"], cwd=wine.ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "starts no Windows Python" in done.stdout
