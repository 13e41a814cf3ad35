"""What `import paxoskv` offers."""

from __future__ import annotations

import subprocess
import sys
import tomllib
from importlib import resources
from pathlib import Path

import pytest

import paxoskv

pytestmark = pytest.mark.core

PROJECT = tomllib.loads(Path(__file__).parents[2].joinpath("pyproject.toml").read_text(encoding="utf-8"))


def test_every_public_error_but_that_of_a_closed_client_and_the_programs_own_has_the_common_base() -> None:
    exported = [getattr(paxoskv, name) for name in paxoskv.__all__]
    errors = [thing for thing in exported if isinstance(thing, type) and issubclass(thing, Exception)]
    assert len(errors) == 42
    others = [error for error in errors if not issubclass(error, paxoskv.PaxoskvError)]
    assert others == [paxoskv.ClientClosed, paxoskv.Park, paxoskv.Retry]


def test_everything_exported_exists() -> None:
    missing = [name for name in paxoskv.__all__ if not hasattr(paxoskv, name)]
    assert not missing


@pytest.mark.parametrize(
    "use",
    ["paxoskv.testing.cluster", "paxoskv.sync.connect", "paxoskv.errors.Unavailable", "paxoskv.Client"],
)
@pytest.mark.real_time
def test_a_part_can_be_used_after_importing_the_package_alone(use: str) -> None:
    subprocess.run([sys.executable, "-c", f"import paxoskv; {use}"], check=True)


def test_importing_an_unknown_name_raises_an_error_that_names_it() -> None:
    assert not hasattr(paxoskv, "conect")
    with pytest.raises(ImportError, match="cannot import name 'conect' from 'paxoskv'"):
        exec("from paxoskv import conect")


def test_type_checkers_find_our_types() -> None:
    """PEP 561."""
    assert resources.files("paxoskv").joinpath("py.typed").is_file()
    assert "/paxoskv/**/*.typed" in PROJECT["tool"]["hatch"]["build"]["targets"]["wheel"]["include"]
