"""Sets up a Windows CPython that runs under Wine, with this checkout and its dependencies."""

from __future__ import annotations

import shlex
import shutil
import sys
import tomllib
from pathlib import Path

import click
from packaging.requirements import Requirement

from scripts.etcd.tools import Missing, output, program
from scripts.windows import older_python

ROOT = Path(__file__).parents[2]
PYTHON_VARIABLE = "PAXOSKV_WINDOWS_PYTHON"
"""It names the program that starts the Windows Python."""

_WINDOWS = {"sys_platform": "win32", "platform_system": "Windows", "os_name": "nt"}


def set_up(folder: Path) -> Path:
    """Return a program that starts the Python. Later calls only install the packages. Raises: ClickException."""
    wine, home, launcher = program("wine", "wine wine64"), folder / "python", folder / "start-python"
    if not launcher.exists():
        if shutil.which("micromamba") is None:
            raise Missing("micromamba is not in the PATH: install it, because it fetches the Windows Python")
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        source = "--channel", "conda-forge", "--platform", "win-64", "python"  # the newest
        output("micromamba", "create", "--quiet", "--yes", "--prefix", home, *source, CONDA_OVERRIDE_WIN="10")
        output(wine, "winecfg", "-v", "win10", **_variables(folder))
    _install(home)
    start = ["env", *(f"{name}={value}" for name, value in _variables(folder).items()), wine, str(home / "python.exe")]
    launcher.write_text(f'#!/bin/sh\nexec {shlex.join(start)} "$@"\n', encoding="utf-8")
    launcher.chmod(0o755)
    return launcher


def requirements() -> list[str]:
    """Return what the tour needs on Windows. pip would evaluate the markers for this system, even with --platform."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    wanted = map(Requirement, [*project["dependencies"], *project["optional-dependencies"]["testing"]])
    chosen = [f"{one.name}{one.specifier}" for one in wanted if one.marker is None or one.marker.evaluate(_WINDOWS)]
    return [*chosen, "colorama"]  # click and pytest need it, under such a marker.


def _install(home: Path) -> None:
    packages = home / "Lib" / "site-packages"
    [record] = (home / "conda-meta").glob("python-3.*.json")
    minor = int(record.name.split(".")[1])
    shutil.rmtree(packages, ignore_errors=True)
    pip = sys.executable, "-m", "pip", "install", "--no-compile", f"--target={packages}"
    wheels = "--platform=win_amd64", f"--python-version=3.{minor}", "--only-binary=:all:"
    output(*pip, *wheels, f"--constraint={ROOT / '.ci' / 'constraints.txt'}", *requirements())
    output(*pip, "--no-deps", ROOT)
    if minor < older_python.REQUIRED_MINOR:
        older_python.adapt(packages)
        click.echo(f"== conda-forge has no Python 3.15 for Windows, so 3.{minor} runs an adapted copy of paxoskv")


def _variables(folder: Path) -> dict[str, str]:
    """Return the environment of Wine."""
    return {
        "WINEPREFIX": str(folder / "prefix"),
        "WINEPATH": _search_path(folder / "python", folder / "python" / "Library" / "bin"),
        "PYTHONPATH": _search_path(folder / "python" / "Lib" / "site-packages", ROOT),  # The checkout has the tests.
        "WINEDEBUG": "-all",
        "WINEDLLOVERRIDES": "mscoree,mshtml=",  # Wine would offer to download .NET and a browser.
    }


def _search_path(*folders: Path) -> str:
    """Return a list of folders for Wine, whose drive Z: is the root of this system."""
    return ";".join("Z:" + str(folder).replace("/", "\\") for folder in folders)
