"""The reference of the Python API has every public name, and shows only arguments that exist."""

from __future__ import annotations

import inspect
import pkgutil
import re
from types import ModuleType

import pytest

import paxoskv
import paxoskv.compat.redis
import paxoskv.testing
from tests.manual import PAGES, ROOT, read

REFERENCE = read("docs/api.md")
MODULES = (paxoskv, paxoskv.sync, paxoskv.ops, paxoskv.testing, paxoskv.compat.redis)
GROUPS = {"RANGE": "prefix, start, end", "FILTERS": "created, modified"}
"""The reference's abbreviations for several arguments."""


def names_in(text: str) -> set[str]:
    """Return the words that a text sets as code."""
    return set(re.findall(r"\w+", " ".join(re.findall(r"`([^`]+)`", text))))


def public_members(kind: type) -> set[str]:
    inherited = {*dir(tuple), *dir(dict)}
    return {name for name in dir(kind) if not name.startswith("_")} - inherited


@pytest.mark.parametrize("module", MODULES, ids=lambda module: module.__name__)
def test_every_public_name_is_in_the_reference(module: ModuleType) -> None:
    errors = read("docs/client.md").partition("## Errors")[2].partition("\n## ")[0]
    assert set(module.__all__) - names_in(REFERENCE) - names_in(errors) == set()


@pytest.mark.parametrize("module", MODULES, ids=lambda module: module.__name__)
def test_every_method_and_field_is_in_the_reference(module: ModuleType) -> None:
    exported = (getattr(module, name) for name in module.__all__)
    classes = [one for one in exported if inspect.isclass(one) and not issubclass(one, Exception)]
    written = names_in(REFERENCE)
    assert [f"{one.__name__}.{name}" for one in classes for name in public_members(one) - written] == []


def test_the_calls_have_the_arguments_that_the_reference_shows() -> None:
    section = REFERENCE.partition("## Calls")[2].partition("\n## ")[0]
    for abbreviation, arguments in GROUPS.items():
        section = section.replace(abbreviation, arguments)
    first_column = " ".join(re.findall(r"^\| (`.+?) \|", section, re.MULTILINE))
    shown = {name: set(re.findall(r"\w+", text)) for name, text in re.findall(r"`(\w+)\((.*?)\)`", first_column)}
    assert "put" in shown
    assert shown == {
        name: set(inspect.signature(getattr(paxoskv.Client, name)).parameters) - {"self"} for name in shown
    }


def test_every_name_that_the_manual_gives_can_be_imported() -> None:
    manual = "\n".join(read(page) for page in PAGES if page not in ("CHANGELOG.md", "docs/development.md"))
    for name in set(re.findall(r"(?<![\w./-])paxoskv(?:\.(?:sync|testing|ops|errors))?\.[A-Z]\w+", manual)):
        pkgutil.resolve_name(name)
    sources = [
        ROOT / "paxoskv/errors.py",
        *(ROOT / "paxoskv/client").rglob("*.py"),
        *(ROOT / "paxoskv/sync").glob("*.py"),
    ]
    classes = {name for path in sources for name in re.findall(r"^class (\w+)", read(str(path)), re.MULTILINE)}
    exported = {name for module in MODULES for name in module.__all__}
    assert (classes & set(re.findall(r"`(\w+)`", manual))) - exported == set()
