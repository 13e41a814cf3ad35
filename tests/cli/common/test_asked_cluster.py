"""An advised command has the endpoints, TLS files and user that were typed. Secrets and users' text stay out of it."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

import paxoskv.testing
from paxoskv import errors
from paxoskv.cli.app import root
from paxoskv.cli.common import asked_cluster
from paxoskv.cli.common.relayed_advice import ENDINGS, message_of
from paxoskv.client.transport import reply_validation
from paxoskv.client.transport.request import Request
from paxoskv.client_config.access import Access
from paxoskv.diagnosis import problems
from paxoskv.internal.advice import advice
from paxoskv.kv import replies
from paxoskv.net import passwords
from tests.cli.advised import advised
from tests.cli.conftest import Call, feed
from tests.cli.directories import born
from tests.shells import AWKWARD, pasted
from tests.source_texts import PACKAGE, texts_in
from tests.support import PortLease

LOOKALIKE = "x': see `paxoskv role allow`"


@pytest.fixture(autouse=True)
def own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("PAXOSKV_NEW_PASSWORD", "a password")
    monkeypatch.setitem(passwords._COST, "n", 2)


@pytest.fixture
def endpoints() -> Iterator[str]:
    with paxoskv.testing.node() as node:
        yield node.endpoints


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ("user password ana --keep-old", "user password ana --drop-old"),
        ("bench --op put --seconds 0.1 --warmup 0 --clients 1", "bench --clean"),
        ("ls a", "ls a/"),
        ("role forbid nobody k", "role list"),
        ("jobs pause", "jobs pause NAME"),
        ("jobs pause missing", "jobs"),
        ("member explain 9", "member list"),
        ("get a --prefix", "range PREFIX"),
        ("get a --user ana", "--user ana login"),
    ],
)
def test_advice_has_the_typed_endpoints(call: Call, endpoints: str, typed: str, expected: str) -> None:
    call("user", "add", "ana", "--endpoints", endpoints)
    call("put", "a/b", "1", "--endpoints", endpoints)
    [[_, *words]] = pasted(f"paxoskv {typed}")
    assert advised(call(*words, "--endpoints", endpoints)) == [["--endpoints", endpoints, *expected.split()]]


def test_json_keeps_its_values_while_standard_error_has_the_options(call: Call, endpoints: str) -> None:
    where = "--endpoints", endpoints
    call(*where, "user", "add", "ana")
    changed, refused = (call(*where, "user", "password", "ana", "--keep-old", "-o", "json") for _ in range(2))
    plain = ["user", "password", "ana", "--drop-old"]
    assert advised(changed.document["done"]) == advised(refused.document["error"]) == [plain]
    assert advised(refused.err) == [[*where, *plain]]


def test_doctor_and_a_refusal_advise_for_the_cluster_that_was_asked(call: Call, endpoints: str) -> None:
    where = "--endpoints", endpoints
    call(*where, "limit", "set", "leases_max", "1")
    _, refused = (call(*where, "lease", "grant", "60") for _ in range(2))
    assert advised(refused) == [[*where, "limit", "set"]]
    assert [*where, "limit", "set", "leases_max", "NUMBER"] in advised(call(*where, "doctor"))
    assert "--endpoints" not in json.dumps(call(*where, "doctor", "-o", "json").document["problems"])


def test_a_nodes_advice_changes_but_a_name_and_a_key_that_look_like_it_do_not(
    call: Call, endpoints: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    where = "--endpoints", endpoints
    monkeypatch.setenv("PAXOSKV_PASSWORD", "a password")
    monkeypatch.setenv("PAXOSKV_NEW_PASSWORD", "a password")
    named_with_colon = ("add", LOOKALIKE, "--no-password"), ("password", LOOKALIKE)
    for words in (*named_with_colon, ("add", "boss"), ("grant", "boss", "admin"), ("enforce", "on", "--user", "boss")):
        assert call(*where, "user", *words).code == 0
    monkeypatch.setenv("PAXOSKV_USER", LOOKALIKE)
    denied = f"paxoskv: no role of the user {LOOKALIKE} may read the key {LOOKALIKE!r}"
    assert call(*where, "get", LOOKALIKE).err == f"{denied}: see `paxoskv --endpoints {endpoints} role allow`\n"
    for words in (
        ("user", "list"),
        ("--user", "boss", "get", LOOKALIKE),
        ("--user", "boss", "user", "delete", LOOKALIKE),
        ("--user", "boss", "role", "forbid", LOOKALIKE, "k"),
        ("--user", "boss", "jobs", "pause", LOOKALIKE),
        ("--user", "boss", "import", LOOKALIKE),
    ):
        outcome = call(*where, *words)
        assert LOOKALIKE in outcome.out.decode() + outcome.err, outcome


@pytest.mark.parametrize("kind", [errors.BadRequest, errors.TlsError, ValueError])
def test_an_error_that_may_end_with_the_users_text_has_no_advice(kind: type[Exception]) -> None:
    with asked_cluster.one_command():
        asked_cluster.remember_endpoints("a:1")
        for _, ending in ENDINGS:
            assert asked_cluster.aimed(message_of(kind(f"a name{ending}"))) == f"a name{ending}"


@pytest.mark.parametrize(
    "error",
    [
        reply_validation.refused((replies.TOO_MANY_LEASE_KEYS, 1, 1)),
        errors.Overloaded(reply_validation.CROWDED[replies.TOO_MANY_SESSIONS], 1),
        errors.OutcomeUnknown(Request._in_doubt(None, reply_validation.CROWDED[replies.TOO_MANY_SESSIONS])),
    ],
    ids=lambda error: type(error).__name__,
)
def test_the_advice_of_the_client_is_found(error: Exception) -> None:
    with asked_cluster.one_command():
        asked_cluster.remember_endpoints("a:1")
        assert asked_cluster.aimed(message_of(error)) == str(error).replace("`paxoskv ", "`paxoskv --endpoints a:1 ")


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ([], []),
        (["--ca", AWKWARD, "--user", AWKWARD], ["--ca", AWKWARD, "--user", AWKWARD]),
        (["--user", "ana@example.com"], ["--user", "ana@example.com"]),
        (["--endpoints", "paxoskvs://a:1,b:2?ca=ca.pem"], ["--endpoints", "a:1,b:2", "--ca", "ca.pem"]),
        (["--endpoints", "paxoskv://ana:secret@a:1"], ["--endpoints", "a:1", "--user", "NAME"]),
        (["--endpoints", "paxoskv://secret@a:1"], ["--endpoints", "a:1", "--user", "NAME"]),
        (["--endpoints", "paxoskv://ana:sec/ret@a:1"], ["--endpoints", "HOST:PORT"]),
        (["--endpoints", "redis://:secret@a:1"], ["--endpoints", "HOST:PORT"]),
        (["--user", "ana:secret", "--key", "PRIVATE KEY secret"], ["--key", "FILE", "--user", "NAME"]),
    ],
)
def test_the_options_of_advice_hold_no_secret(call: Call, typed: list[str], expected: list[str]) -> None:
    Path(AWKWARD).touch()
    Path("ca.pem").touch()
    assert advised(call("get", "k", "--password", "secret", *typed)) == [[*expected, "login"]]


def test_a_flag_overrides_a_url_in_advice_too_wherever_it_stands(call: Call, endpoints: str) -> None:
    url = f"paxoskv://ana@{endpoints}"
    assert advised(call("--user", "boss", "ls", "--endpoints", url)) == [
        ["--endpoints", endpoints, "--user", "boss", "login"]
    ]


def test_the_user_of_a_url_is_advised_once_it_has_logged_in(
    call: Call, endpoints: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PAXOSKV_PASSWORD", "a password")
    typed = "jobs", "pause", "missing", "--endpoints", f"paxoskv://ana@{endpoints}"
    assert "ana" not in call(*typed).err
    call("user", "add", "ana", "--endpoints", endpoints)
    assert advised(call(*typed)) == [["--endpoints", endpoints, "--user", "ana", "jobs"]]


def test_a_pipe_is_not_advised_because_it_can_be_read_only_once(call: Call) -> None:
    os.mkfifo("pipe")
    assert advised(call("get", "k", "--password", "secret", "--ca", "pipe")) == [["--ca", "FILE", "login"]]


def test_a_change_of_the_default_local_cluster_advises_its_endpoints(
    call: Call, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> None:
    def add(*_: object) -> None:
        raise errors.OutcomeUnknown(advice("see `paxoskv member list`"))

    layout = born(Path(".paxoskv"), {}, base_port=ports.base(2))
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", "127.0.0.1:1")  # `cluster` ignores this, but `member` does not.
    monkeypatch.setattr("paxoskv.cli.local.processes.running", lambda _: {1: 1})
    monkeypatch.setattr("paxoskv.cli.local.members.add", add)
    assert advised(call("cluster", "add")) == [["--endpoints", layout.endpoints[0], "member", "list"]]


def test_the_shell_passes_on_what_was_typed_and_each_line_forgets_its_own(
    call: Call, endpoints: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    alias = f"{endpoints},{endpoints}"
    call("put", "a/b", "1", "--endpoints", endpoints)
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", endpoints)
    for typed in ([], ["--endpoints", endpoints]):
        feed(monkeypatch, f"ls a --endpoints {alias}\nls a\n--endpoints {alias} ls a\nget a --prefix\n".encode())
        own = ["--endpoints", alias, "ls", "a/"]
        assert advised(call("shell", *typed).err) == [own, [*typed, "ls", "a/"], own, [*typed, "range", "PREFIX"]]
    assert advised(call("ls", "a").err) == [["ls", "a/"]]


def test_dir_overrides_the_typed_endpoints_and_leaves_the_users_text(
    call: Call, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> None:
    layout = born(Path("other"), {}, base_port=ports.base(2))
    remedy = advice("{}: `paxoskv top`, `paxoskv role list`", "`paxoskv status`")
    monkeypatch.setattr(
        problems, "problems_with_advice", lambda _: [problems.Problem(problems.WARNING, "trouble", remedy)]
    )
    assert advised(call("doctor", "--dir", "other", "--endpoints", "a:1", "--user", "ana").out.decode()) == [
        ["status"],
        ["--user", "ana", "top", "--dir", "other"],
        ["--endpoints", layout.endpoints[0], "--user", "ana", "role", "list"],
    ]


def options_of(words: list[str]) -> tuple[dict[str, object], click.Command]:
    """Parse a command as the program does. Return the options before the verb, and the command."""
    context = root.make_context("paxoskv", list(words), resilient_parsing=True)
    given, command, rest = context.params, root, root.make_parser(context).parse_args(list(words))[1]
    while isinstance(command, click.Group) and rest:
        _, command, rest = command.resolve_command(context, rest)
    return given, command


def test_each_command_in_the_source_gets_only_options_that_it_takes() -> None:
    files = [path for folder in ("cli", "client/admin", "diagnosis") for path in (PACKAGE / folder).rglob("*.py")]
    texts = [text for file in files for _, text in texts_in(file.read_text())]
    commands = {command for text in texts for command in re.findall(r"`(paxoskv [^`\0]+)`", text)}
    assert {"paxoskv inspect DIR", "paxoskv bench --clean"} <= commands
    with asked_cluster.one_command():
        asked_cluster.remember_endpoints("a:1")
        asked_cluster.remember_access(Access(user="ana"))
        for plain in commands:
            line = asked_cluster.aimed(advice("`{}`", plain)).strip("`")
            given, command = options_of(line.split()[1:])
            if any("--endpoints" in parameter.opts for parameter in command.params):
                assert given["endpoints"] == (None if "--endpoints" in plain else "a:1"), line
                assert given["user"] == ("NAME" if "--user" in plain.split() else "ana"), line
            else:
                assert line == plain


@pytest.mark.parametrize(
    ("content", "typed", "expected"),
    [
        (b"\x1f\x8b", "", "import -"),
        (b'{"key": "a", "value": "1"}\n' * 3000 + b'{"key": "/d", "dir": true}\n', "", "import -"),
        (b'{"a": {"type": "string", "value": "1"}}', "--prefix s/", "import -"),
        (b'{"key": "a", "type": "list", "value": []}', "", "import -"),
    ],
    ids=["compressed", "after other keys", "a dump", "no string"],
)
def test_the_advice_of_import_has_the_typed_endpoints(
    call: Call, endpoints: str, content: bytes, typed: str, expected: str
) -> None:
    Path("dump").write_bytes(content)
    outcome = call("import", "dump", *typed.split(), "--endpoints", endpoints)
    assert f"paxoskv --endpoints {endpoints} {expected}`" in outcome.err
