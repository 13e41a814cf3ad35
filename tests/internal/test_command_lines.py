"""A real shell reads the commands that `command_line` builds."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from hypothesis import given, settings, strategies as st

from paxoskv.internal.command_lines import command_line
from tests.shells import AWKWARD, pasted

PRINTABLE = [AWKWARD, "", " ", "a   b", "~", "=ls", "a=b", "#", "!!", "{a,b}", "[::1]:7401", "a|b&c>d", "'", "\\"]
UNPRINTABLE = ["a\nb", "\t7", "\x1b[2J", "\r'; echo x; '", "\u202egpj", "no\xa0break", os.fsdecode(b"caf\xe9")]


def test_ordinary_words_and_placeholders_get_no_quotes() -> None:
    line = command_line("paxoskv member add", 4, "HOST:PORT", dir=Path("a/b.c"), dry_run=True, wait=0, a=None, b=False)
    assert line == "paxoskv member add 4 HOST:PORT --dir a/b.c --dry-run --wait 0"


@pytest.mark.parametrize("shell", ["sh", "bash", "zsh"])
def test_every_shell_reads_printable_names(shell: str) -> None:
    line = command_line("paxoskv get", *PRINTABLE, dir=AWKWARD)
    assert pasted(line, shell) == [["paxoskv", "get", *PRINTABLE, "--dir", AWKWARD]]


def test_a_name_that_begins_with_an_equals_sign_is_quoted_for_zsh() -> None:
    assert command_line("rm", "=ls") == "rm '=ls'"


@pytest.mark.parametrize("shell", ["bash", "zsh"])
def test_control_characters_reach_the_program_but_not_the_terminal(shell: str) -> None:
    line = command_line("paxoskv get", *UNPRINTABLE)
    assert line.isprintable()
    assert pasted(line, shell) == [["paxoskv", "get", *UNPRINTABLE]]


def test_a_command_survives_in_a_message_that_merges_spaces_and_ends_it_at_a_backtick() -> None:
    names = ["a   b", "`echo x`", "wide\u3000space"]
    message = " ".join(f"run `{command_line('rm', *names)}` first".split())
    assert pasted(message.split("`")[1]) == [["rm", *names]]


def test_the_path_of_a_program_is_quoted_and_its_options_stay_options() -> None:
    assert command_line(("/a b/python", "-m", "pip"), "install") == "'/a b/python' -m pip install"


def test_a_shell_without_escapes_runs_no_part_of_a_name() -> None:
    [words] = pasted(command_line("rm", *UNPRINTABLE), "sh")
    assert len(words) == 1 + len(UNPRINTABLE)


def test_a_name_that_begins_with_a_dash_is_not_taken_for_an_option() -> None:
    assert command_line("paxoskv user password", "-x", drop_old=True) == "paxoskv user password --drop-old -- -x"
    assert command_line("chmod 600", Path("-R"), Path("-")) == "chmod 600 ./-R ./-"
    assert command_line("paxoskv import", "-", overwrite=True) == "paxoskv import - --overwrite"


def test_text_that_no_argument_can_hold_still_gives_a_line() -> None:
    assert command_line("rm", "\ud800") == r"rm $'\355\240\200'"


@settings(max_examples=25, deadline=None)
@given(st.lists(st.binary() | st.text().map(str.encode), min_size=20, max_size=20))
def test_any_bytes_arrive_unchanged(names: list[bytes]) -> None:
    names = [name.replace(b"\0", b"") for name in names]
    line = command_line("rm", "-", "-x", *names)
    assert line.isprintable()
    assert pasted(line) == [["rm", "--", "-", "-x", *map(os.fsdecode, names)]]


@pytest.mark.parametrize(
    ("word", "quoted"),
    [
        ("10.0.0.1:7301", "10.0.0.1:7301"),
        ("", '""'),
        (r"C:\certs\ca.pem", r'"C:\certs\ca.pem"'),
        (r"\\host\c$\ca.pem", r'"\\host\c$\ca.pem"'),
        ("C:\\my certs\\", r'"C:\my certs\\"'),
        ("ana's,100%", '"ana\'s,100%"'),
        (r'a"&b\"c', r'"a""&b\\""c"'),
        ("$(calc)`\n", r'"\044(calc)\140\012"'),
        ("%LINE:~-1%\u201d", r'"\045LINE:~-1%\342\200\235"'),
    ],
)
def test_windows_gets_double_quotes_that_no_word_can_leave(
    monkeypatch: pytest.MonkeyPatch, word: str, quoted: str
) -> None:
    monkeypatch.setattr("paxoskv.internal.command_lines.IS_WINDOWS", True)
    assert command_line("paxoskv get", word) == f"paxoskv get {quoted}"
