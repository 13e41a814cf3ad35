"""The reference of the Python API has every public name, and shows each signature as the code has it."""

from __future__ import annotations

import inspect
import pkgutil
import re
import typing
from collections.abc import Iterator
from types import ModuleType

import pytest

import paxoskv
import paxoskv.compat.redis
import paxoskv.testing
from tests.manual import PAGES, ROOT, read

PAGE = "docs/api.md"
REFERENCE = read(PAGE)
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
    assert set(module.__all__) - names_in(REFERENCE) - names_in(errors) == set(), f"{PAGE} lacks these names"


@pytest.mark.parametrize("module", MODULES, ids=lambda module: module.__name__)
def test_every_method_and_field_is_in_the_reference(module: ModuleType) -> None:
    exported = (getattr(module, name) for name in module.__all__)
    classes = [one for one in exported if inspect.isclass(one) and not issubclass(one, Exception)]
    written = names_in(REFERENCE)
    assert [f"{one.__name__}.{name}" for one in classes for name in public_members(one) - written] == [], (
        f"{PAGE} lacks these methods or fields"
    )


def signatures() -> Iterator[tuple[str, str, str, list[str]]]:
    """Yield each signature on the page: its section, the class that begins its row if any, its name, its arguments."""
    for section in REFERENCE.split("\n## "):
        for line in section.splitlines():
            row = re.match(r"\| `([A-Z]\w+)", line)
            for name, text in re.findall(r"`(?:with )?(\w+)\(([\w, *]*)\):?`", line):
                for abbreviation, arguments in GROUPS.items():
                    text = text.replace(abbreviation, arguments)
                yield section.partition("\n")[0], row[1] if row else "", name, re.findall(r"\w+", text)


def owners_of(section: str, row: str) -> list[object]:
    """Return the modules and classes in which a signature may be."""
    named = re.search(r"`(paxoskv[\w.]+)`", section)
    modules = [pkgutil.resolve_name(named[1])] if named else [paxoskv, paxoskv.sync]
    exported = [getattr(module, name) for module in modules for name in module.__all__]
    if section == "Calls":
        return [paxoskv.Client, paxoskv.Watch, paxoskv.Lease, paxoskv.TxnResult]
    if section == "Recipes" and row:
        return [paxoskv, getattr(paxoskv, row), paxoskv.sync, getattr(paxoskv.sync, row)]
    return [*modules, *filter(inspect.isclass, exported)]


@pytest.mark.parametrize(("section", "row", "name", "shown"), list(signatures()))
def test_a_signature_has_the_arguments_of_the_code(section: str, row: str, name: str, shown: list[str]) -> None:
    implied = {"self", "kv", "name", "prefix", "key"} if section == "Recipes" and name == row else {"self"}
    found = [getattr(owner, name) for owner in owners_of(section, row) if callable(getattr(owner, name, None))]
    taken = [{one for one in inspect.signature(function).parameters if one not in implied} for function in found]
    in_code = " or ".join(dict.fromkeys(str(sorted(names)) for names in taken)) or "no such function"
    assert set(shown) in taken, f"{PAGE} gives `{name}` under {section!r} {sorted(shown)}, but the code has {in_code}"


def test_every_name_that_the_manual_gives_can_be_imported() -> None:
    manual = "\n".join(read(page) for page in PAGES if page not in ("CHANGELOG.md", "docs/development.md"))
    for name in set(re.findall(r"(?<![\w./-])paxoskv(?:\.(?:sync|testing|ops|errors))?\.[A-Z]\w+", manual)):
        pkgutil.resolve_name(name)
    sources = [
        ROOT / "paxoskv/errors.py",
        *(
            path
            for package in ("client", "client_process", "diagnosis", "recipes")
            for path in (ROOT / "paxoskv" / package).rglob("*.py")
        ),
        *(ROOT / "paxoskv/sync").glob("*.py"),
    ]
    classes = {name for path in sources for name in re.findall(r"^class (\w+)", read(str(path)), re.MULTILINE)}
    exported = {name for module in MODULES for name in module.__all__}
    assert (classes & set(re.findall(r"`(\w+)`", manual))) - exported == set()


@pytest.mark.parametrize("name", ["Cache", "Codec", "Partitioner", "Settings", "TypedStore", "TypedWatch"])
def test_the_annotations_of_a_generic_class_can_be_evaluated(name):
    """Under `from __future__ import annotations`, the type parameters of a class are unknown names to its methods."""
    methods = inspect.getmembers(getattr(paxoskv, name), inspect.isfunction)
    hints = [typing.get_type_hints(method) for key, method in methods if not key.startswith("_")]
    assert any("return" in of_method for of_method in hints)
