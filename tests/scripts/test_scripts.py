"""The scripts that loop tests and that find an interpreter."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


def test_the_loop_stops_at_the_first_failure_and_names_the_run(tmp_path: Path) -> None:
    """A test that fails in its third run."""
    count = tmp_path / "count"
    test = tmp_path / "test_third.py"
    test.write_text(
        "from pathlib import Path\n"
        "def test_third():\n"
        f"    count = Path({str(count)!r})\n"
        "    count.write_text((count.read_text() if count.exists() else '') + 'x')\n"
        "    assert count.read_text() != 'xxx'\n"
    )
    loop = [
        str(ROOT / "scripts" / "loop_tests.sh"),
        "5",
        str(test),
        "-p",
        "no:cacheprovider",
        "--disable-plugin-autoload",
    ]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_XDIST")}
    result = subprocess.run(loop, capture_output=True, text=True, timeout=100, env=environment)
    assert result.returncode == 1
    assert "run 2 of 5: 1 passed" in result.stdout
    assert "run 3 of 5 failed" in result.stderr
    assert count.read_text() == "xxx"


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
