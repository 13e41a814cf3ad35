"""What a program, a script or an operator could use in a released commit is there today, and means the same."""

from __future__ import annotations

import json
import re
from functools import cache
from importlib import import_module
from itertools import takewhile
from pathlib import Path
from typing import Any

import pytest

from scripts.manual import reference
from tests.manual import read
from tests.released.history import versions
from tests.released.sessions import SESSIONS, run_session
from tests.released.surface import CALLS, MODULES, documents, documents_of_session, surface
from tests.support import SESSION_VARIABLE

HERE = Path(__file__).parent

REMOVED_FLAGS = {"paxoskv restore": {"--allow-low-revision"}}
"""These are gone on purpose, and the changelog has the upgrade step. A low `--revision` is only a lower bound."""

Surfaces = tuple[dict[str, Any], dict[str, Any]]


def record(version):
    return json.loads((HERE / version / "surface.json").read_text())


@cache
def result_today(function, *arguments):
    """Most releases were asked the same lines."""
    return json.loads(json.dumps(function(*arguments)))


@pytest.fixture(params=versions("0.17.0"))
def surfaces(request: pytest.FixtureRequest) -> Surfaces:
    """What a released commit offered, and what today's code does."""
    released = record(request.param)
    del released["names"]["paxoskv"]["Lease"]["()"]  # `Client.lease` makes them, no program does
    del released["names"]["paxoskv"]["TypedWatch"]["()"]  # and `TypedStore.watch` makes these
    return released, result_today(surface)


def test_every_name_is_there_and_takes_the_same_arguments(surfaces: Surfaces) -> None:
    released, today = surfaces
    assert list(_broken(released["names"], today["names"])) == []


def test_every_command_flag_and_setting_is_there(surfaces: Surfaces) -> None:
    released, today = surfaces
    missing = {
        command: set(flags) - set(today["commands"].get(command, ())) for command, flags in released["commands"].items()
    }
    assert {command: flags for command, flags in missing.items() if flags} == REMOVED_FLAGS
    assert set(released["commands"]) - set(today["commands"]) == set()
    assert set(released["settings"]) - set(today["settings"]) == set()


@pytest.mark.parametrize("version", versions("0.17.0"))
def test_every_fixture_is_there_and_every_error_has_its_exit_code(version):
    released, today = record(version), result_today(surface)
    assert set(released["fixtures"]) <= set(today["fixtures"])
    assert released["errors"] == {name: today["errors"].get(name) for name in released["errors"]}


@pytest.mark.parametrize("version", versions("0.17.0"))
def test_every_call_has_its_exit_code_and_the_fields_of_its_document(version):
    for line, fields, fields_today in _repeated(documents, record(version)["documents"]):
        assert fields - fields_today == set(), line


@pytest.mark.cluster
@pytest.mark.parametrize(
    ("version", "name"), [(version, name) for version in versions("0.17.0") for name in record(version)["sessions"]]
)
def test_every_session_has_its_exit_codes_and_the_fields_of_its_documents(version, name):
    for line, fields, fields_today in _repeated(documents_of_session, record(version)["sessions"][name]):
        # With real processes, timing decides whether a list has items, such as the open slots of a stopped node.
        of_empty_lists = tuple(f"{field}[]" for field in fields_today if f"{field}[]" not in fields_today)
        assert {field for field in fields - fields_today if not field.startswith(of_empty_lists)} == set(), line


def test_the_search_for_leftover_processes_covers_the_sessions(session_mark):
    [(_, _, output)] = run_session([f"printenv {SESSION_VARIABLE}"])
    assert output.strip() == session_mark


def test_the_recorder_calls_every_command_that_prints_json():
    lines = [f"paxoskv {line} " for line in CALLS if "--help" not in line]
    lines += [line for session in SESSIONS.values() for line in session if "-o json" in line]
    with_json = [command for command, flags in result_today(surface)["commands"].items() if "-o" in flags]
    assert [command for command in with_json if not any(f"{command} " in line for line in lines)] == []


def test_the_recorder_lists_every_public_module():
    public = {module.__name__ for module, _ in reference.contents().values()}
    public |= {import_module(name).__name__ for name in re.findall(r"(?m)^## .* in `(.+)`$", read("docs/api.md"))}
    assert {module.__name__ for module in MODULES} == public


def _repeated(run, released):
    """Run the recorded lines, compare the exit codes, and yield each line with its fields then and today."""
    today = result_today(run, tuple(line for line, *_ in released))
    for (line, code, fields), (_, code_today, fields_today) in zip(released, today, strict=True):
        assert code_today == code, line
        yield line, set(fields), set(fields_today)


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
