"""Wrong command lines: exit code 2, one line on stderr, with -o json one document, and never a traceback."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from paxoskv.cli import app
from paxoskv.cli.app import root
from paxoskv.cli.common import failures, typo_suggestions
from paxoskv.cli.common.output import asks_for_json, blob_field, table
from paxoskv.cli.common.stray_env_characters import check_variables
from paxoskv.storage.startup_checks import JOURNAL_NAME
from tests.cli.conftest import Call, Shell

pytestmark = pytest.mark.core

WRONG = [
    ["put"],
    ["put", "k"],
    ["put", "k", "v", "more"],
    ["put", "k", "v", "--colour"],
    ["get"],
    ["get", "k", "--consistency", "eventual"],
    ["get", "k", "--timeout", "0"],
    ["get", "k", "--timeout", "soon"],
    ["get", "k", "--timeout", "nan"],
    ["get", "k", "--endpoints", ""],
    ["get", "k", "--endpoints", "nowhere"],
    ["get", "k", "--endpoints", "127.0.0.1:70000"],
    ["get", "k", "-o", "yaml"],
    ["delete"],
    ["range"],
    ["range", "p", "--limit", "0"],
    ["cas", "k", "v"],
    ["cas", "k", "v", "--revision", "-1"],
    ["cas", "k", "-", "--expect", "-"],
    ["put", "k", "v", "--lease", "0"],
    ["put", "k", "v", "--if-absent", "--if-present"],
    ["put", "k", "v", "--lease", "1", "--keep-lease"],
    ["get", "k", "--revision", "0"],
    ["put", "k", "v", "--raw"],
    ["delete", "k", "--raw"],
    ["delete", "k", "--prefix", "--previous", "--raw"],
    ["range", "p", "--count", "--limit", "1"],
    ["delete", "k", "--prefix", "--range", "l"],
    ["delete", "k", "--limit", "1"],
    ["compact"],
    ["compact", "0"],
    ["incr"],
    ["incr", "k", "much"],
    ["incr", "k", "1.5"],
    ["incr", "k", str(2**63)],
    ["incr", "k", "--colour"],
    ["append", "k"],
    ["txn", "/nonexistent/file"],
    ["txn", "a", "b"],
    ["watch"],
    ["watch", "k", "--prefix", "--end", "l"],
    ["watch", "k", "--no-put", "--no-delete"],
    ["watch", "k", "--revision", "0"],
    ["lease", "grant"],
    ["lease", "grant", "0"],
    ["lease", "grant", "nan"],
    ["lease", "revoke", "x"],
    ["lease", "explode"],
    ["lock"],
    ["lock", "jobs"],
    ["lock", "--ttl", "0", "jobs", "true"],
    ["lock", "jobs", "--ttl", "5", "true"],
    ["lock", "jobs", "--"],
    ["elect"],
    ["elect", "jobs"],
    ["elect", "--listen", "jobs", "value"],
    ["shell", "extra"],
    ["status", "extra"],
    ["status", "--endpoints", ":"],
    ["bench"],
    ["bench", "--op", "delete"],
    ["bench", "--op", "put", "--clients", "0"],
    ["bench", "--op", "put", "--seconds", "nan"],
    ["bench", "--op", "put", "--value-size", "-1"],
    ["bench", "--op", "put", "--endpoints", "x"],
    ["node"],
    ["node", "--node", "1"],
    ["node", "--config", "/nonexistent/node.toml"],
    ["node", "--node", "1", "--dir", "d", "--cluster", "1=0.0.0.0:7401"],
    ["node", "--nod", "1"],
    ["cluster", "explode"],
    ["cluster", "up", "--nodes", "0"],
    ["cluster", "up", "--nodes", "10"],
    ["cluster", "up", "--base-port", "80"],
    ["cluster", "up", "--nodes", "3", "--phase2-quorum", "4", "--dir", "DIR/new"],
    ["cluster", "status", "--dir", "DIR"],
    ["cluster", "kill", "--dir", "DIR"],
    ["cluster", "kill", "1", "--dir", "DIR"],
    ["cluster", "kill", "x", "--dir", "DIR"],
    ["cluster", "start", "0", "--dir", "DIR"],
    ["cluster", "pause", "1", "--dir", "DIR"],
    ["cluster", "resume", "1", "--dir", "DIR"],
    ["cluster", "add", "--dir", "DIR"],
    ["cluster", "replace", "1", "--dir", "DIR"],
    ["cluster", "down", "--dir", "DIR", "--wipe"],
    ["member", "add", "7404"],
    ["member", "add", "x=127.0.0.1:7404"],
    ["member", "move", "127.0.0.1:7404"],
    ["node", "--join", "127.0.0.1:7401", "--dir", "DIR"],
    ["frobnicate"],
]
GROUPS = [[], ["cluster"], ["lease"]]


@pytest.mark.parametrize("arguments", WRONG, ids=" ".join)
def test_a_wrong_command_line_is_one_line_and_exit_code_2(call: Call, tmp_path: Path, arguments: list[str]) -> None:
    outcome = call(*(argument.replace("DIR", str(tmp_path)) for argument in arguments))
    assert outcome.code == 2, outcome
    assert outcome.out == b""
    assert "Traceback" not in outcome.err
    assert outcome.err.startswith("paxoskv: ")
    assert outcome.err.count("\n") == 1


@pytest.mark.parametrize("group", GROUPS, ids=" ".join)
def test_a_group_alone_shows_its_help_as_it_is(call: Call, group: list[str]) -> None:
    outcome = call(*group)
    assert (outcome.code, outcome.out) == (2, b"")
    assert outcome.err == call(*group, "--help").out.decode()


WRONG_WHATEVER_THE_FORM = [line for line in [*WRONG, *GROUPS] if "-o" not in line]


@pytest.mark.parametrize("arguments", WRONG_WHATEVER_THE_FORM, ids=" ".join)
def test_in_json_the_error_is_exactly_one_document(call: Call, tmp_path: Path, arguments: list[str]) -> None:
    outcome = call("-o", "json", *(argument.replace("DIR", str(tmp_path)) for argument in arguments))
    assert outcome.code == 2
    assert outcome.document.keys() == {"error", "code"}
    assert outcome.document["code"] in ("usage", "bad_request")
    assert f"paxoskv: {outcome.document['error']}\n" == outcome.err


def test_the_help_lists_each_command_once_with_the_everyday_ones_first(call: Call) -> None:
    listed = re.findall(r"^  (\w+)  ", call("--help").out.decode().partition("\nEveryday:")[2], re.MULTILINE)
    assert sorted(listed) == sorted(app.COMMANDS)
    assert listed[:2] == ["put", "get"]
    assert listed[-3:] == ["simulate", "verify", "check"]


def test_the_summaries_of_all_commands_begin_in_one_column(call: Call) -> None:
    commands = call("--help").out.decode().partition("\nEveryday:")[2]
    assert len({len(name) for name in re.findall(r"^  \w+  +", commands, re.MULTILINE)}) == 1


def test_every_command_has_help_that_says_all_in_full(call: Call) -> None:
    """The help has no truncated summary and no unreadably long number."""
    verbs = {tuple(name.split()[1:]) for name, _ in leaves(root, "paxoskv")}
    for verb in sorted(verbs | {verb[:1] for verb in verbs} | {()}):
        outcome = call(*verb, "--help")
        assert (outcome.code, outcome.err) == (0, ""), verb
        usage, *lines = outcome.out.decode().splitlines()
        assert usage.startswith(" ".join(("Usage: paxoskv", *verb))), verb
        assert [line for line in lines if line.endswith(("...", "…")) or re.search(r"\de\+\d", line)] == [], verb


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("set k v", "paxoskv put"),
        ("del k", "paxoskv delete"),
        ("list", "paxoskv range"),
        ("help", "paxoskv --help"),
        ("exists k", "paxoskv get KEY, which exits with code 1 if the key does not exist"),
        ("expire k 10", "paxoskv touch KEY SECONDS"),
        ("pttl k", "paxoskv ttl KEY"),
        ("kv get k", "paxoskv get KEY, put, delete, range, export or import, without kv"),
        ("user passwd ana", "paxoskv user add"),
        ("version", "paxoskv --version"),
        ("gte k", "paxoskv get"),
        ("cluster stop", "paxoskv cluster down"),
        ("cluster stop --dir 2", "paxoskv cluster down"),
        ("cluster stop 2", "paxoskv cluster kill 2"),
        ("cluster stop --dir c leader", "paxoskv cluster kill leader"),
        ("stop 2", "paxoskv cluster kill 2"),
        ("lease renew 7", "paxoskv lease keep-alive"),
    ],
)
def test_an_unknown_command_gets_a_suggestion(call: Call, typed: str, meant: str) -> None:
    outcome = call(*typed.split())
    assert outcome.code == 2
    assert f"Did you mean {meant}? See" in outcome.err


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("get --prefix jobs/", "`paxoskv range PREFIX`"),
        ("get -recurse jobs/", "`paxoskv range PREFIX`"),
        ("put k v --ex 10", "use --ttl"),
        ("put k v --nx", "--if-absent"),
        ("watch k --rev=5", "--revision"),
        ("status -w json", "`-o json`"),
        ("get k --password x", "PAXOSKV_PASSWORD"),
    ],
)
def test_an_option_that_other_stores_have_gets_the_name_that_it_has_here(call: Call, typed: str, meant: str) -> None:
    outcome = call(*typed.split())
    assert outcome.code == 2
    assert meant in outcome.err.partition(" Instead: ")[2]
    assert "put -- before" not in outcome.err


def test_hints_exist_only_for_unknown_options() -> None:
    """It would never be shown."""
    for verb, known in typo_suggestions.OPTIONS.items():
        named = [(path, command) for path, command in leaves(root, "paxoskv") if path.endswith(f" {verb}")]
        nearest = min(named, key=lambda pair: len(pair[0]))[1].params if verb else []
        options = {opt for one in nearest for opt in one.opts}
        assert not options & known.keys(), verb


def test_every_suggestion_exists(call: Call) -> None:
    for group, known in typo_suggestions.COMMANDS.items():
        path = [] if group == "paxoskv" else [group]
        for meant in known.values():
            assert call(*path, meant.split(" ")[0], "--help").code == 0, (group, meant)


@pytest.mark.parametrize(
    ("name", "value", "problem"),
    [
        ("PAXOSKV_DIR", "data\r", "Windows line endings: 'data\\r'"),
        ("PAXOSKV_CLUSTER_TOKEN", "ours ", "white space"),
        ("PAXOSKV_DIR", "data  # the volume", "ends with a comment"),
        ("PAXOSKV_ENDPOINTS", "127.0.0.1:1\t#ours", "ends with a comment"),
        ("PAXOSKV_DIR", "data\rPAXOSKV_NODE=1", "old Mac line endings"),
        ("PAXOSKV_USER", '"root"', "is in quotes"),
        ("\ufeffPAXOSKV_DIR", "data", "PAXOSKV_DIR is not set: its file begins with a byte-order mark"),
    ],
)
def test_a_variable_from_a_file_that_was_misread_is_refused(
    call: Call, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, value: str, problem: str
) -> None:
    """A node made a directory whose name ended with a carriage return."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(name, value)
    outcome = call("node", "--node", "1", "--cluster", "1=127.0.0.1:1")
    assert (outcome.code, problem in outcome.err) == (2, True), outcome.err
    assert list(tmp_path.iterdir()) == []


def test_a_node_that_has_run_with_misread_variables_goes_on(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Without its journal, which lies in a directory of that name, it could only be replaced."""
    directory = tmp_path / "data\r"
    misread = {"PAXOSKV_DIR": str(directory), "PAXOSKV_CLUSTER_TOKEN": '"ours"'}
    with pytest.raises(click.UsageError):
        check_variables(misread)
    directory.mkdir()
    (directory / JOURNAL_NAME).touch()
    check_variables(misread)
    assert capsys.readouterr().err.count("It is used unchanged") == 2


def test_a_node_goes_on_also_if_a_flag_names_its_directory(
    call: Call, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As in the systemd unit. With a corrected token, its peers would refuse it."""
    (tmp_path / JOURNAL_NAME).touch()
    monkeypatch.setenv("PAXOSKV_CLUSTER_TOKEN", "ours # the name")
    outcome = call("node", "--dir", str(tmp_path))  # ends early, for lack of other settings
    assert "It is used unchanged" in outcome.err


def test_white_space_that_never_counted_is_no_mistake() -> None:
    """As a block of YAML leaves it behind a value."""
    check_variables(
        {"PAXOSKV_ENDPOINTS": "127.0.0.1:1, 127.0.0.1:2\n", "PAXOSKV_NODE": "1\n", "PAXOSKV_CLUSTER": "1=a:1\r"}
    )


def test_a_hash_inside_a_word_or_in_the_name_of_a_file_is_no_comment(tmp_path: Path) -> None:
    (tmp_path / "ca #2.pem").touch()
    check_variables({"PAXOSKV_CLUSTER_TOKEN": "#a#b", "PAXOSKV_CA": str(tmp_path / "ca #2.pem")})


async def test_keys_and_passwords_may_end_as_they_like(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PAXOSKV_WATCH_KEY", "a\r")
    monkeypatch.setenv("PAXOSKV_PASSWORD", "geheim\r")
    outcome = await shell("put", "k", "v")
    assert (outcome.code, "PAXOSKV_PASSWORD ends with a line break" in outcome.err) == (0, True)


async def test_the_error_for_a_value_with_a_leading_dash_suggests_two_dashes(shell: Shell) -> None:
    """And the message says so, and the help."""
    wrong = await shell("put", "k", "-5")
    assert wrong.code == 2
    assert "No such option '-5'. If it is not an option, put -- before it: paxoskv put -- KEY VALUE." in wrong.err
    assert (await shell("put", "--", "k", "-5")).code == 0
    assert shell.value(b"k") == b"-5"
    assert b" -- -5 " in (await shell("put", "--help")).out


def leaves(command: click.Command, name: str) -> Iterator[tuple[str, click.Command]]:
    """Yield the commands that do something, with their full names."""
    if not isinstance(command, click.Group):
        yield name, command
        return
    context = click.Context(command)
    for verb in command.list_commands(context):
        below = command.get_command(context, verb)
        assert below is not None, verb
        yield from leaves(below, f"{name} {verb}")


def test_every_command_but_the_server_has_json() -> None:
    without = [name for name, command in leaves(root, "paxoskv") if "output" not in {p.name for p in command.params}]
    assert without == ["paxoskv node"]


def test_the_version_is_told(call: Call) -> None:
    outcome = call("--version")
    assert outcome.code == 0
    assert outcome.out.startswith(b"paxoskv ")


def test_every_verb_is_listed_and_there(call: Call) -> None:
    context = click.Context(root)
    for verb in root.list_commands(context):
        assert root.get_command(context, verb) is not None, verb
    assert root.get_command(context, "frobnicate") is None


def test_an_unforeseen_error_is_called_a_bug(call: Call, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(endpoints: str) -> None:
        raise ZeroDivisionError("made\nup")

    monkeypatch.setattr("paxoskv.cli.diagnose.status_queries.parse_endpoints", fail)
    outcome = call("status", "-o", "json")
    assert (outcome.code, outcome.document["code"]) == (failures.BUG, "internal")
    assert "ZeroDivisionError: made up: this is a bug" in outcome.err
    assert "Traceback" not in outcome.err


def test_the_traceback_can_be_asked_for(call: Call, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(failures.TRACEBACK_VARIABLE, "1")
    assert "Traceback" in call("get", "k", "--endpoints", "x").err


def test_ctrl_c_is_no_error_message(call: Call, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(endpoints: str) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("paxoskv.cli.diagnose.status_queries.parse_endpoints", interrupt)
    outcome = call("status")
    assert (outcome.code, outcome.out, outcome.err.strip()) == (failures.INTERRUPTED, b"", "")


@pytest.mark.parametrize(
    "arguments",
    [
        *(["put", "k", "-"], ["append", "k", "-"], ["txn"], ["txn", "-i"], ["shell"], ["import", "-"], ["check", "-"]),
        *(["restore", "-"], ["inspect", "-"]),
    ],
)
def test_a_closed_standard_input_is_a_usage_error(
    call: Call, monkeypatch: pytest.MonkeyPatch, arguments: list[str]
) -> None:
    monkeypatch.setattr(sys, "stdin", None)
    outcome = call(*arguments)
    assert (outcome.code, outcome.out) == (2, b"")
    assert "Standard input is closed" in outcome.err


@pytest.mark.parametrize(
    ("arguments", "answer"),
    [
        (["get", "k", "-o", "json"], True),
        (["get", "k", "--output", "json"], True),
        (["-ojson", "get", "k"], True),
        (["--output=json"], True),
        (["get", "k", "-o", "text"], False),
        (["get", "k", "-o"], False),
        (["put", "--", "-o", "json"], False),
        ([], False),
    ],
)
def test_the_json_option_is_detected_in_any_command_line(arguments: list[str], answer: bool) -> None:
    assert asks_for_json(arguments) is answer


def test_a_table_is_aligned() -> None:
    assert table([["A", "LONG"], ["wider", "x"]]) == "A      LONG\nwider  x"


def test_a_blob_is_text_if_it_can_be() -> None:
    assert blob_field("key", "ä".encode()) == {"key": "ä"}
    assert blob_field("key", b"\xff") == {"key_base64": "/w=="}
    assert json.dumps(blob_field("key", b"\x00")) == '{"key": "\\u0000"}'


def test_main_leaves_with_the_exit_code(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", ["paxoskv", "frobnicate"])
    with pytest.raises(SystemExit) as raised:
        app.main()
    assert raised.value.code == 2
