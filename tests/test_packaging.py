"""The wheel, the source archive and the image take the project's files, and no secret that lies beside them."""

from __future__ import annotations

import subprocess
import tomllib
from pathlib import Path

import pytest
from hatchling.builders.sdist import SdistBuilder
from hatchling.builders.wheel import WheelBuilder

from tests.manual import ROOT, read

FROM_THE_MANUAL = (".env", "certs/ca.key", "monday.db", "backups/2030-01-01T030000.db")
STRAYS = (*FROM_THE_MANUAL, "node-1.key", "secret.yaml", "backup.env")

pytestmark = pytest.mark.skipif(not (ROOT / ".git").exists(), reason="only git knows which files are the project's")


def git(*arguments: str) -> set[str]:
    return set(subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).splitlines())


def test_the_archives_take_all_files_of_the_project_and_no_others(tmp_path: Path) -> None:
    """The copy's .gitignore is empty, because the build of the image has none."""
    own = git("ls-files")
    folders = (".", "deploy", "docs", "docs/example", "paxoskv", "scripts", "tests")
    edited = ("deploy/node1.toml", "deploy/docker-compose.yaml", "deploy/my-kubernetes.yaml", "deploy/app.service")
    for name in (*own, *edited, *(f"{folder}/{stray}" for folder in folders for stray in STRAYS)):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "pyproject.toml").write_text(read("pyproject.toml"))
    sdist, wheel = (
        {str(Path(file.path).relative_to(tmp_path)) for file in builder(str(tmp_path)).recurse_included_files()}
        for builder in (SdistBuilder, WheelBuilder)
    )
    always_added = {"pyproject.toml", "README.md", "LICENSE", ".gitignore"}
    assert sdist | always_added == own
    assert wheel == {name for name in own if name.startswith(("paxoskv/", "docs/", "deploy/", "README", "CHANGELOG"))}


@pytest.mark.parametrize("builder", [SdistBuilder, WheelBuilder])
def test_a_link_in_an_ignored_folder_does_not_hide_the_package(tmp_path: Path, builder) -> None:
    for name in ("pyproject.toml", ".gitignore", "README.md", "CHANGELOG.md"):
        (tmp_path / name).write_text(read(name))
    (module := tmp_path / "paxoskv/__main__.py").parent.mkdir()
    module.touch()
    (tmp_path / "build").mkdir()
    (tmp_path / "build/link").symlink_to(module.parent)
    assert str(module) in {file.path for file in builder(str(tmp_path)).recurse_included_files()}


def test_the_build_of_the_image_sees_only_what_the_wheel_needs() -> None:
    wheel = tomllib.loads(read("pyproject.toml"))["tool"]["hatch"]["build"]["targets"]["wheel"]
    needed = {"pyproject.toml", "LICENSE", "scripts/build_hook.py", *wheel["force-include"], *wheel["include"]}
    rules = [line for line in read(".dockerignore").splitlines() if not line.startswith("#")]
    assert rules[:4] == ["**", "!paxoskv", "!docs", "**/*.*"]
    assert set(rules[4:]) == {f"!{pattern.lstrip('/')}" for pattern in needed}


def test_git_ignores_the_secrets_that_the_manual_creates() -> None:
    names = {folder + name for folder in ("", "deploy/") for name in FROM_THE_MANUAL}
    assert git("check-ignore", *names) == names
