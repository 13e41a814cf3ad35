"""Processes of ours load the modules that we do, whatever lies in the folder in which somebody stands."""

from __future__ import annotations

import ast
import subprocess
import sys
from pathlib import Path

import pytest

from paxoskv.internal.python_command import module_command

SOURCES = Path(__file__).parents[2] / "paxoskv"
SAFE = {"-P", "-I"}
"""What keeps an interpreter from the current folder."""


def test_a_file_of_the_user_is_not_taken_for_a_standard_module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It ended every node that `paxoskv cluster up` started."""
    monkeypatch.setattr(sys, "path", ["/usr/bin", *sys.path])  # as for whoever was not started by `python -m`
    for name in ("queue", "secrets", "paxoskv"):
        (tmp_path / f"{name}.py").write_text(f"raise SystemExit('{name}.py of the current folder was loaded')\n")
    command = [*module_command("paxoskv"), "cluster", "status", "--help"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_checkout_that_is_installed_nowhere_runs_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", [str(SOURCES.parent), *sys.path])
    assert "-P" not in module_command("paxoskv")


@pytest.mark.parametrize("places", [("venv", "base"), ("base",)])
def test_a_server_that_embeds_python_starts_that_of_its_virtual_environment(tmp_path, monkeypatch, places):
    name = f"bin/python{sys.version_info.major}.{sys.version_info.minor}"
    for place in places:
        (tmp_path / place / "bin").mkdir(parents=True)
        (tmp_path / place / name).symlink_to(sys.executable)
    monkeypatch.setattr(sys, "executable", "/usr/bin/uwsgi")
    monkeypatch.setattr(sys, "exec_prefix", str(tmp_path / "venv"))
    monkeypatch.setattr(sys, "base_exec_prefix", str(tmp_path / "base"))
    assert module_command("paxoskv")[0] == str(tmp_path / places[0] / name)


def started_unsafely(path: Path) -> list[str]:
    """Return where a module of ours starts this interpreter so that it looks into the current folder."""
    found = []
    nodes = list(ast.walk(ast.parse(path.read_bytes())))
    advised = [one.args[0] for one in nodes if isinstance(one, ast.Call) and ast.unparse(one.func) == "command_line"]
    for node in nodes:
        if not isinstance(node, ast.List | ast.Tuple | ast.Call) or node in advised:  # Advice starts nothing.
            continue
        parts = node.args if isinstance(node, ast.Call) else node.elts
        for place, part in enumerate(parts):
            flags = {each.value for each in parts[place + 1 :] if isinstance(each, ast.Constant)}
            if ast.unparse(part) == "sys.executable" and not flags & SAFE:
                found.append(f"{path.name}:{part.lineno}")
    return sorted(found)


def test_every_python_subprocess_is_started_safely() -> None:
    """With `module_command`, which is the one to decide it, or with a flag."""
    paths = [path for path in sorted(SOURCES.rglob("*.py")) if path.name != "python_command.py"]
    paths = [path for path in paths if b"executable" in path.read_bytes()]
    assert [place for path in paths for place in started_unsafely(path)] == []


def test_an_unsafe_start_is_seen(tmp_path: Path) -> None:
    path = tmp_path / "start.py"
    path.write_text('Popen([sys.executable, "-m", "paxoskv"])\nexec(sys.executable, "-m", "a")\n')
    assert started_unsafely(path) == ["start.py:1", "start.py:2"]
