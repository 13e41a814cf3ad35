"""The source puts a value into an advised command only through `command_line`, which quotes it."""

from __future__ import annotations

import re

import pytest

from paxoskv.cli.app import COMMANDS
from tests.source_texts import PACKAGE, VALUE, texts_in

_PROGRAMS = "rm|mv|cp|ln|mkdir|chmod|chown|chgrp|sudo|sysctl|systemctl|openssl|nc|jq|curl|etcdctl|pip install"
_BARE = re.compile(rf"(?<![\w`-])(paxoskv ({'|'.join(COMMANDS)})|{_PROGRAMS}) ((?![.,;:] )[^`\n])*{VALUE}|{VALUE} -m ")
_PROSE = re.compile(r"paxoskv (cluster command|node does)")
"""These sentences name a command, but do not advise it."""


def has_unquoted_value(text: str) -> bool:
    """Whether a value is a part of a command. A value that is a whole command was built, and checked, elsewhere."""
    commands = [one.strip() for span in re.findall("`([^`]*)`", text) for one in re.split(r" \| | && ", span)]
    return any(VALUE in one and " " in one for one in commands) or bool(_BARE.search(_PROSE.sub("", text)))


def test_no_message_puts_a_value_into_a_command_by_itself() -> None:
    found = {
        f"{file.relative_to(PACKAGE)}:{line}"
        for file in PACKAGE.rglob("*.py")
        for line, text in texts_in(file.read_text())
        if has_unquoted_value(text)
    }
    assert not found, f"build these commands with command_line: {sorted(found)}"


def test_only_the_builder_quotes_for_a_shell() -> None:
    quoting = [file.name for file in PACKAGE.rglob("*.py") if re.search(r"shlex\.(quote|join)", file.read_text())]
    assert quoting == ["command_lines.py"]


@pytest.mark.parametrize(
    "source",
    [
        'f"run `paxoskv user delete {user}`"',
        'f"start it with: paxoskv cluster up --dir {directory!r}"',
        'f"run `frobnicate -x {path}` first"',
        'f"use `{unpack} FILE | paxoskv import -`"',
        'f"remove it: rm -r {path}"',
        'f"install it: {python} -m pip install x"',
        '"run `chmod 600 " + path + "`"',
        '"run `mv {} old`".format(path)',
        '"run `mv {path} old`".format(path=path)',
        'log.warning("run `chown me %s`", path)',
        'command_line(f"paxoskv get {key}")',
    ],
)
def test_an_advice_without_the_builder_is_noticed(source: str) -> None:
    assert any(has_unquoted_value(text) for _, text in texts_in(f"message = {source}"))
