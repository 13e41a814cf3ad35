"""Somebody's project, whose tests run in a pytest of their own."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PLUGIN = "paxoskv.pytest_plugin"
PATIENCE_S = 120.0
UNUSED = ("-p", "no:hypothesispytest", "-p", "no:anyio")
"""Plugins that only make each run slower."""

INI = """
[pytest]
asyncio_mode = auto
asyncio_default_fixture_loop_scope = function
filterwarnings = error
"""


class Project:
    """Somebody's project: test files, and a place for temporary files to be left in."""

    def __init__(self, pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
        self.path = pytester.path
        self.temporary = pytester.path / "temporary"
        self.temporary.mkdir()
        self._pytester = pytester
        self._monkeypatch = monkeypatch
        monkeypatch.setenv("TMPDIR", str(self.temporary))
        monkeypatch.setenv("PYTHONPATH", str(ROOT))
        for name in ("PYTEST_XDIST_WORKER", "PYTEST_XDIST_WORKER_COUNT", "PYTEST_ADDOPTS"):
            monkeypatch.delenv(name, raising=False)
        pytester.makeini(INI)

    def write(self, **files: str) -> None:
        """Write test files."""
        self._pytester.makepyfile(**files)

    def install(self) -> None:
        """Make paxoskv look as `pip install` leaves it, whatever this environment has."""
        place = self.path / "installed"
        record = place / "paxoskv-1.dist-info"
        record.mkdir(parents=True)
        (place / "paxoskv").symlink_to(ROOT / "paxoskv")
        (record / "METADATA").write_text("Metadata-Version: 2.1\nName: paxoskv\nVersion: 1\n")
        (record / "entry_points.txt").write_text(f"[pytest11]\n{PLUGIN} = {PLUGIN}\n")
        (record / "RECORD").write_text("paxoskv/__init__.py,,\npaxoskv/pytest_plugin.py,,\n")
        self._monkeypatch.setenv("PYTHONPATH", str(place))

    def command(self, *arguments: str) -> list[str]:
        """Return the command that runs the tests; without the plugins of this repository's own run."""
        return [sys.executable, "-m", "pytest", "-p", PLUGIN, "-p", "no:cacheprovider", *UNUSED, "-v", *arguments]

    def run(self, *arguments: str) -> pytest.RunResult:
        """Run the tests."""
        return self._pytester.run(*self.command(*arguments), timeout=PATIENCE_S)

    def left(self) -> list[str]:
        """Return what is left in the place for temporary files, pytest's own aside."""
        return [name for name in os.listdir(self.temporary) if not name.startswith("pytest-of-")]
