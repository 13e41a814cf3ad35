"""Each advised command that takes the client options is marked, so that the command line can add the user's to it."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from paxoskv.cli.app import COMMANDS, root
from paxoskv.cli.common.asked_cluster import CLIENT_VERBS
from paxoskv.cli.common.relayed_advice import ENDINGS
from scripts.upgrade import COMMITS
from tests.released.history import earlier_release, versions
from tests.source_texts import PACKAGE, VALUE, text_of, texts_in

_VERB = f"(--user NAME )?({'|'.join(CLIENT_VERBS)})"
_ADVISED = re.compile(rf"`paxoskv {_VERB}\b")
_BUILT = re.compile(rf"paxoskv {_VERB}\b")
MARKING = ("client/admin/", "diagnosis/", "cli/")
"""These packages mark their advice. That of the others reaches the command line as plain text."""

MENTIONS = (
    "whatever runs `paxoskv backup --keep-days`",
    "as `paxoskv export` does",
    "if it is from `paxoskv backup`",
    "If it is an export, `paxoskv import` reads it",  # by commands that ask no cluster
    "`paxoskv limit` has set",
    "by default in an upgraded cluster, until `paxoskv upgrade finish`",  # only a part of two endings
    "is refused until `paxoskv upgrade finish`",  # the client answers this by sending older commands
    "cannot write a checkpoint now",  # only etcd's API can ask for one
    "use `paxoskv lock --who NAME`",  # a whole message, and no ending
)
"""These texts name a command, but are no advice that a client command could print."""

UNRELAYED = (
    *("backup/", "embedded/", "etcd/", "storage/", "verification/", "web/"),
    *("node/config", "node/members/waits.py", "node/peers/", "node/process/", "node/state/checkpoint_loading.py"),
    "node/keys/memory_pressure.py",
)
"""The advice of these goes to logs, to other ports, or to commands that ask no cluster."""


def is_advice(text: str) -> bool:
    return bool(_ADVISED.search(text)) and not any(mention in text for mention in MENTIONS)


def called(node: ast.AST) -> str:
    return ast.unparse(node.func) if isinstance(node, ast.Call) else ""


def is_marked(node: ast.AST | None, names: set[str]) -> bool:
    """Whether an expression may be advice, or a command for it. names: the variables and functions that may be."""
    match node:
        case ast.Call(args=[start, *operands]) if called(node) == "command_line":
            return bool(_BUILT.match(text_of(start)) or (text_of(start) == "paxoskv" and operands))
        case ast.Call():
            return called(node) in ("advice", "Advice", "message_of") or called(node).rpartition(".")[2] in names
        case ast.IfExp(body=one, orelse=other) | ast.BoolOp(values=[one, other]):
            return is_marked(one, names) or is_marked(other, names)
        case ast.Attribute(attr="remedy"):
            return True
    return isinstance(node, ast.Name) and node.id in names


def marked_names(statements: list[ast.AST], known: set[str]) -> set[str]:
    """Add the variables to which these statements assign advice."""
    names = set(known)
    for node in statements:
        if isinstance(node, ast.Assign | ast.AnnAssign | ast.NamedExpr) and is_marked(node.value, names):
            names |= {ast.unparse(one) for one in (node.targets if isinstance(node, ast.Assign) else [node.target])}
    return names


def functions_of(tree: ast.Module) -> list[ast.FunctionDef | ast.AsyncFunctionDef]:
    return [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]


def advising_functions(trees: list[ast.Module], known: set[str]) -> set[str]:
    """Add the names of the functions that may return advice to those of the packages below."""
    bodies = [(function.name, [*ast.walk(function)]) for tree in trees for function in functions_of(tree)]
    found = set(known)
    while True:
        before = len(found)
        for name, nodes in bodies:
            names = marked_names(nodes, found)
            if any(isinstance(node, ast.Return) and is_marked(node.value, names) for node in nodes):
                found.add(name)
        if len(found) == before:
            return found


def escapes(tree: ast.Module, advising: set[str]) -> Iterator[int]:
    """Yield the lines that advise a command outside a template, or that make plain text of advice."""
    templates = [node.args[0] for node in ast.walk(tree) if called(node) == "advice"]
    yield from (node.lineno for node in templates if not isinstance(node, ast.Constant))
    allowed = {*templates, *(node.value for node in ast.walk(tree) if isinstance(node, ast.Expr))}
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and node not in allowed and is_advice(text_of(node)):
            yield node.lineno
    constants = marked_names([*tree.body], advising)
    for function in functions_of(tree):
        names = marked_names([*ast.walk(function)], constants)
        for node in ast.walk(function):
            is_joined = isinstance(node, ast.FormattedValue | ast.BinOp | ast.AugAssign)
            if is_joined and any(is_marked(child, names) for child in ast.iter_child_nodes(node)):
                yield node.lineno


def test_the_command_line_marks_all_its_advice() -> None:
    advising: set[str] = set()
    found: set[str] = set()
    for package in MARKING:
        trees = {file.relative_to(PACKAGE): ast.parse(file.read_text()) for file in (PACKAGE / package).rglob("*.py")}
        advising = advising_functions([*trees.values()], advising)
        found |= {f"{file}:{line}" for file, tree in trees.items() for line in escapes(tree, advising)}
    assert not found, f"build these messages with `advice`, from a constant template: {sorted(found)}"


@pytest.mark.parametrize(
    "body",
    [
        'return "run `paxoskv doctor`"',
        'return f"{key} is missing: see `paxoskv ls`"',
        'return advice(f"{key} is missing")',
        "return f\"run `{command_line('paxoskv get', key)}`\"",
        'remedy = advice("run `paxoskv doctor`"); return f"{key}: {remedy}"',
        'return advice("run `paxoskv doctor`") if key else f(1) + "."',
    ],
)
def test_an_advice_that_is_not_marked_is_noticed(body: str) -> None:
    tree = ast.parse(f"def f(key): {body}")
    assert [*escapes(tree, advising_functions([tree], set()))]


def unknown_endings(package: Path) -> Iterator[str]:
    """Yield the advice of nodes and of the client that the command line would not recognize."""
    for file in package.rglob("*.py"):
        if str(file.relative_to(package)).startswith((*MARKING, *UNRELAYED)) or "`paxoskv" not in file.read_text():
            continue
        for line, text in texts_in(file.read_text()):
            if is_advice(text) and not any(_ends_alike(text, ending) for _, ending in ENDINGS):
                yield f"{file.relative_to(package)}:{line}"


def _ends_alike(text: str, ending: str) -> bool:
    """Whether the text has the ending, as far as the source shows: it ends at a constant, and begins after a value."""
    own = re.split(f"{VALUE}|_UNTIL_FINISHED", text.partition("PASSWORD_VARIABLE")[0])[-1]
    return ending.partition("PAXOSKV_PASSWORD")[0].endswith(own[-len(ending) :]) and "`" in own


def test_the_command_line_knows_the_advice_of_nodes_and_of_the_client() -> None:
    assert not [*unknown_endings(PACKAGE)], "end these messages with their advice, and add it to ENDINGS"


def test_the_command_line_knows_the_advice_of_the_last_release(tmp_path: Path) -> None:
    earlier_release(COMMITS[versions()[-1]], tmp_path / "released")
    assert not [*unknown_endings(tmp_path / "released" / "paxoskv")]


def takes_endpoints(command: click.Command | None) -> bool:
    assert command is not None
    if isinstance(command, click.Group):
        return all(map(takes_endpoints, command.commands.values()))
    return any("--endpoints" in parameter.opts for parameter in command.params)


def test_the_client_verbs_are_the_commands_that_take_endpoints() -> None:
    assert {name for name in COMMANDS if takes_endpoints(root.get_command(click.Context(root), name))} == CLIENT_VERBS
