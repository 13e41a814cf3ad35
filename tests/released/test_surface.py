"""What a program, a script or an operator could use in a released commit is there today, and means the same."""

from __future__ import annotations

import json
from itertools import takewhile
from pathlib import Path
from typing import Any

import pytest

from tests.released.history import versions
from tests.released.surface import surface

HERE = Path(__file__).parent

Surfaces = tuple[dict[str, Any], dict[str, Any]]


@pytest.fixture(scope="module", params=versions())
def surfaces(request: pytest.FixtureRequest) -> Surfaces:
    """What a released commit offered, and what today's code does."""
    released = json.loads((HERE / request.param / "surface.json").read_text())
    del released["names"]["paxoskv"]["Lease"]["()"]  # `Client.lease` makes them, no program does
    return released, json.loads(json.dumps(surface(line for line, *_ in released["documents"])))


def test_every_name_is_there_and_takes_the_same_arguments(surfaces: Surfaces) -> None:
    released, today = surfaces
    assert list(_broken(released["names"], today["names"])) == []


def test_every_command_flag_and_setting_is_there(surfaces: Surfaces) -> None:
    released, today = surfaces
    missing = {
        command: set(flags) - set(today["commands"].get(command, ())) for command, flags in released["commands"].items()
    }
    assert {command: flags for command, flags in missing.items() if flags} == {}
    assert set(released["commands"]) - set(today["commands"]) == set()
    assert set(released["settings"]) - set(today["settings"]) == set()


def test_every_call_has_its_exit_code_and_the_fields_of_its_document(surfaces: Surfaces) -> None:
    released, today = surfaces
    for (line, code, fields), (_, code_today, fields_today) in zip(
        released["documents"], today["documents"], strict=True
    ):
        assert code_today == code, line
        assert set(fields) - set(fields_today) == set(), line


def _broken(old: Any, new: Any, path: str = "") -> list[str]:
    """Return the places at which something is gone, or is called in another way."""
    if isinstance(old, dict):
        new = new if isinstance(new, dict) else {}
        gone = [f"{path}.{name} is gone" for name in old if name not in new]
        return gone + [one for name in old if name in new for one in _broken(old[name], new[name], f"{path}.{name}")]
    return [] if old is None or _accepts(new, old) else [f"{path} took {old}, takes {new}"]


def _accepts(new: list[str] | None, old: list[str]) -> bool:
    """Whether every call that `old` arguments allowed is still one."""
    if new is None:
        return False
    by_place = list(takewhile(lambda one: not one.startswith("*"), old))  # `**rest` comes last, and has no mark
    fits = [one in (was, f"{was}=") for was, one in zip(by_place, new, strict=False)]
    by_name = {one.strip("*=") for one in new}
    known = {one.strip("*=") for one in old}
    added = [one for one in new if one.strip("*") not in known and one.strip("*=") not in known]
    return len(fits) == len(by_place) and all(fits) and known <= by_name and all(one.endswith("=") for one in added)


@pytest.mark.parametrize(
    ("old", "new", "is_fine"),
    [
        (["key", "*limit="], ["key", "*limit=", "*more="], True),
        (["key"], ["key="], True),
        (["key", "*limit=", "rest="], ["key", "*limit=", "*more=", "rest="], True),
        (["key"], ["key", "value"], False),
        (["key="], ["key"], False),
        (["a", "b"], ["b", "a"], False),
        (["key", "*limit="], ["key"], False),
    ],
)
def test_a_break_is_seen(old: list[str], new: list[str], is_fine: bool) -> None:
    assert _accepts(new, old) == is_fine
