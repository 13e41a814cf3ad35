"""The pages of the manual hang together: links lead somewhere, and every page can be found from the first."""

from __future__ import annotations

import posixpath
import re
import shlex
import socket
import subprocess
from pathlib import PurePosixPath

import click
import pytest

import paxoskv
from paxoskv import recipes
from paxoskv.cli import app
from paxoskv.cli.common import failures
from paxoskv.cli.local.create_and_preflight import check_ports
from paxoskv.cli.local.directory_layout import plan
from paxoskv.cli.locks.locked_subprocess import TIMED_OUT
from paxoskv.client_config.choices import HOST
from paxoskv.node.runtime import exits
from scripts.measure import __main__ as measure
from tests.manual import PAGES, ROOT, blocks, read

LINK = re.compile(r"\]\(([^()\s]+)\)")
BESIDE_SCRIPTS = tuple(str(path.relative_to(ROOT)) for path in sorted(ROOT.glob("scripts/*/README.md")))


def anchors(text: str) -> set[str]:
    """Return the anchors that the headings of a page get."""
    headings = re.findall(r"^#+ (.+)$", re.sub(r"^```.*?^```$", "", text, flags=re.DOTALL | re.MULTILINE), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def is_dead(page: str, link: str) -> bool:
    """Tell whether a link of a page names a page or a heading that does not exist."""
    target, _, anchor = link.partition("#")
    path = ROOT / PurePosixPath(page).parent / target if target else ROOT / page
    return not path.exists() or (anchor != "" and anchor not in anchors(path.read_text(encoding="utf-8")))


@pytest.mark.parametrize("page", PAGES + BESIDE_SCRIPTS)
def test_links_lead_somewhere(page: str) -> None:
    links = [link for link in LINK.findall(read(page)) if "://" not in link]
    assert [link for link in links if is_dead(page, link)] == []


def test_every_error_and_every_recipe_has_its_place() -> None:
    exported = {name: getattr(paxoskv, name) for name in paxoskv.__all__}
    errors = {name for name, one in exported.items() if isinstance(one, type) and issubclass(one, Exception)}
    assert errors - set(re.findall(r"`(\w+)`", read("docs/client.md"))) == set()
    made = {name for name in recipes.__all__ if not hasattr(getattr(recipes, name), "_fields")} - {"Claim", "Task"}
    introduction = read("docs/recipes.md").partition("\n## ")[0]
    with_own_page = set(re.findall(r"`(\w+)`", introduction))
    assert made - with_own_page - set(re.findall(r"^## (\w+)$", read("docs/recipes.md"), re.MULTILINE)) == set()


def test_the_table_of_commands_is_that_of_the_program() -> None:
    table = read("docs/commands.md").partition("\n## All commands\n")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| (.+?) \| (`.+`) \|$", table, re.MULTILINE)
    assert [(task, re.findall(r"`(.+?)`", names)) for task, names in rows] == [
        (task, list(verbs)) for task, verbs in app.TASKS.items()
    ]


def test_every_exit_code_has_its_meaning() -> None:
    codes = {
        one for module in (failures, exits) for name, one in vars(module).items() if name.isupper() and type(one) is int
    } | {TIMED_OUT}
    assert {int(code) for code in re.findall(r"^\| (\d+) \|", read("docs/commands.md"), re.MULTILINE)} == codes


@pytest.mark.parametrize("page", PAGES + BESIDE_SCRIPTS)
def test_files_that_a_page_names_exist(page: str) -> None:
    named = re.findall(r"`((?:paxoskv|tests|scripts|deploy)/[\w./@-]+)`", read(page))
    assert [path for path in named if not (ROOT / path).exists()] == []


def test_the_map_of_the_source_has_every_package() -> None:
    drawing = read("docs/how-it-works.md").partition("\npaxoskv/ ")[2].partition("```")[0]
    parents, stated = [ROOT], set()
    for indent, name in re.findall(r"^( *)(\w+/|\w+\.py)  ", f"paxoskv/ {drawing}", re.MULTILINE):
        depth = len(indent) // 2
        parents[depth + 1 :] = [parents[depth] / name]
        stated.add(parents[-1])
    assert {path.parent for path in ROOT.glob("paxoskv/*/__init__.py")} <= stated
    assert [path for path in stated if not path.exists()] == []


def commands(page: str) -> list[str]:
    """Return the command lines of blocks that are only shown, since they need other machines or much time."""
    shown = "\n".join(block.text for block in blocks(page) if not block.language).replace("\\\n", " ")
    return re.findall(r"^(?:paxoskv|\.venv/bin/python -m scripts\.measure) .+$", shown, re.MULTILINE)


@pytest.mark.parametrize("line", [line for page in PAGES + BESIDE_SCRIPTS for line in commands(page)])
def test_commands_that_are_only_shown_can_be_understood(line: str) -> None:
    program, *words = shlex.split(re.sub(r"\$\(.*?\)|\$[A-Z]+", "1", line), comments=True)
    group, (verb, *arguments) = (app.root, words) if program == "paxoskv" else (measure.main, words[2:])
    context = click.Context(group)
    command = group.get_command(context, verb)
    assert command is not None
    command.make_context(verb, arguments, parent=context)  # parses them, and does nothing


@pytest.mark.parametrize("page", PAGES)
def test_no_shell_command_is_followed_by_a_comment(page: str) -> None:
    """An interactive zsh would pass the comment to the command."""
    lines = [line for block in blocks(page) if block.language == "sh" for line in block.text.splitlines()]
    assert [line for line in (*lines, *commands(page)) if re.search(r"\S +# ", line)] == []


def test_make_run_takes_the_other_port_that_it_recommends() -> None:
    with socket.socket() as taken:
        taken.bind((HOST, 0))
        layout = plan(ROOT / "nowhere", 1, taken.getsockname()[1] - 1)
        with pytest.raises(failures.Failure, match="choose another --base-port") as refused:
            check_ports(layout, [1])
    advice = re.search(r"make run \w+=(\d+)", str(refused.value))
    assert advice
    shown = subprocess.run(["make", "-n", *advice[0].split()[1:]], cwd=ROOT, capture_output=True, text=True, check=True)
    assert f"--base-port {advice[1]}" in shown.stdout


def test_dead_links_are_seen() -> None:
    assert is_dead("README.md", "docs/nowhere.md")
    assert is_dead("README.md", "docs/commands.md#nowhere")
    assert not is_dead("docs/commands.md", "#exit-codes")


def test_the_readme_links_to_the_index_which_lists_every_page() -> None:
    assert "docs/index.md" in LINK.findall(read("README.md"))
    listed = {posixpath.normpath(f"docs/{link}") for link in LINK.findall(read("docs/index.md"))}
    assert set(PAGES) - listed == {"docs/index.md"}
