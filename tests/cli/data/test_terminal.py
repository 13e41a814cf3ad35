"""Stored text cannot steer a terminal, and reaches a pipe unchanged."""

import os
import sys
import unicodedata

import pytest

from paxoskv import testing
from paxoskv.cli.app import run
from paxoskv.cli.common.output import escape, guarded, print_message, table

pytestmark = pytest.mark.core

KEY, VALUE = "k\x1b[2J\n\u202e", b"a\x07\xff\r\n\tb\rc"
SHOWN_KEY, SHOWN_VALUE = rb"k\x1b[2J\n\u202e", b"a\\x07\\xff\n\t\tb\\rc"


@pytest.fixture(scope="module")
def node():
    with testing.node() as running:
        yield running


@pytest.mark.parametrize("is_terminal", [True, False])
def test_commands_escape_only_for_a_terminal(node, is_terminal, capsysbinary, monkeypatch, tmp_path):
    def printed(*words):
        assert run([*map(str, words), "--endpoints", node.endpoints, "--timeout", "60"]) == 0
        return capsysbinary.readouterr().out

    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    key, value = (SHOWN_KEY, SHOWN_VALUE) if is_terminal else (KEY.encode(), VALUE)
    row = b"%b\t%b\n" % (key, value)
    lease = int(printed("lease", "grant", 600))
    with node.client() as kv:
        kv.put(KEY, VALUE)
        revision = kv.put(KEY, VALUE, lease=lease).revision
    (tmp_path / "txn").write_text("then\n  get k --prefix\n")
    assert printed("get", KEY) == value.replace(b"\t\t", b"\t") + b"\n"
    assert printed("get", KEY, "--raw") == VALUE
    assert printed("range", "k") == row
    assert printed("ls").startswith(key)
    assert printed("history", KEY, "--limit", 1).endswith(b"\tput\t%b\n" % value)
    watched = printed("watch", KEY, "--revision", revision, "--limit", 1, "--previous")
    assert watched == b"PUT\t%b\t%b\t%b\n" % (key, value, value)
    assert printed("lease", "ttl", lease, "--keys").endswith(b"keys\n%b\n" % key)
    assert printed("txn", tmp_path / "txn").endswith(row)
    assert row in printed("delete", "k", "--prefix", "--previous")


@pytest.mark.parametrize("connect", [os.openpty, os.pipe])
def test_the_guarded_output_knows_whether_it_is_a_terminal(connect, monkeypatch):
    reading, writing = connect()
    with open(reading, "rb"), open(writing, "w") as output:
        monkeypatch.setattr(sys, "stdout", output)
        monkeypatch.setattr(sys, "stderr", output)
        with guarded():
            assert sys.stdout.isatty() == (connect is os.openpty)


def test_no_control_character_or_direction_mark_is_left():
    left = set(escape("".join(map(chr, range(0x10000)))))
    assert {one for one in left if unicodedata.category(one) in ("Cc", "Cf", "Cs")} == {"\u200c", "\u200d"}


@pytest.mark.parametrize("text", ["C:\\new", "Grüße\u00a0世界\u3000", "👩\u200d🔬", "שלום"])
def test_ordinary_text_is_unchanged(text):
    assert escape(text.encode()) == text


def test_tables_and_messages_are_escaped(capsys):
    assert table([["A", "B"], ["\x9b", "\n"]]) == "A     B\n\\x9b  \\n"
    print_message("\x07")
    assert capsys.readouterr().err == "paxoskv: \\x07\n"
