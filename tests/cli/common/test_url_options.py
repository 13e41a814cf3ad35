"""A URL in PAXOSKV_ENDPOINTS or --endpoints, against a node with TLS and enforced permissions."""

from __future__ import annotations

import io
import json
import os
import shlex
import sys
import tarfile
from contextlib import ExitStack
from functools import partial
from urllib.parse import quote

import pytest

from paxoskv import sync, testing
from paxoskv.cli.app import run
from paxoskv.cli.local import processes
from paxoskv.launcher.nodes import try_status
from paxoskv.net import passwords
from tests.certificates import Certificates
from tests.cli.conftest import Call, feed
from tests.cli.directories import born

PASSWORD = "HIDDEN/p@ss,word"
LOGIN = f"root:{quote(PASSWORD, safe='')}@"


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return Certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def ca(certificates):
    return str(certificates.good / "ca.pem")


@pytest.fixture(scope="module")
def files(certificates, ca):
    return f"?ca={ca}" + "".join(f"&{name}={path}" for name, path in certificates.pair("client-ana").items())


@pytest.fixture(scope="module")
def address(certificates, files):
    """The endpoint of a node on which only `root` has rights. The certificate's user `ana` has none."""
    settings = {name: str(path) for name, path in certificates.settings(1).items()}
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        patch.setattr("paxoskv.testing.single.try_status", partial(try_status, ssl=certificates.client()))
        node = stack.enter_context(testing.node(settings=settings))
        patch.setitem(passwords._COST, "n", 2)
        patch.setenv("PAXOSKV_NEW_PASSWORD", PASSWORD)
        for login, line in ("", "user add root"), ("", "user grant root admin"), (LOGIN, "user enforce on"):
            patch.setenv("PAXOSKV_ENDPOINTS", f"paxoskvs://{login}{node.endpoints}{files}")
            assert run(line.split()) == 0
        patch.undo()
        yield node.endpoints


@pytest.fixture
def url(call, address, files, monkeypatch):
    """Put the whole URL into the variable."""
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", f"paxoskvs://{LOGIN}{address}{files}")
    return os.environ["PAXOSKV_ENDPOINTS"]


@pytest.fixture(autouse=True)
def own_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))


def test_a_program_needs_only_the_url(url):
    with sync.connect(url, timeout_s=60) as kv:
        assert kv.put("k", "v")
        assert "HIDDEN" not in repr(kv) + repr(kv.scoped("a"))


@pytest.mark.parametrize(
    "line", ["put k v", "status", "doctor", "member list", "backup b.db", "bench --op get --seconds 0.1 --keys 1"]
)
def test_a_command_needs_only_the_url(call: Call, url, line):
    outcome = call(*line.split(), "-o", "json")
    assert outcome.code in ((0, 1) if line == "doctor" else (0,)), outcome.err  # one node survives no failure
    assert "HIDDEN" not in outcome.out.decode() + outcome.err


def test_a_sysdump_holds_no_password(call: Call, url, address):
    with tarfile.open(fileobj=io.BytesIO(call("sysdump", "-").out)) as archive:
        everything = b"".join(archive.extractfile(member).read() for member in archive)
    assert (address.encode() in everything, b"HIDDEN" in everything) == (True, False)


def test_a_flag_overrides_only_what_it_names_and_leaves_tls_on(call: Call, url, address):
    for endpoints in address, f"paxoskv://{address}":
        assert call("put", "k", "v", "--endpoints", endpoints).code == 0
    assert call("put", "k", "v", "--endpoints", f"paxoskv://nobody@{address}").code == 77
    assert call("--user", "root", "put", "k", "v", "--endpoints", f"paxoskv://nobody@{address}").code == 0
    assert "missing.pem" in call("put", "k", "v", "--endpoints", f"paxoskvs://{address}?ca=missing.pem").err
    assert "missing.pem" in call("put", "k", "v", "--ca", "missing.pem").err


def test_an_empty_flag_before_the_verb_clears_a_variable(call: Call, monkeypatch):
    monkeypatch.setenv("PAXOSKV_USER", "ana")
    assert "Give a user name" in call("--user", "", "login", "--endpoints", "127.0.0.1:1").err


@pytest.mark.parametrize("line", ["get k", "shell", "status", "get k --endpoints paxoskv://127.0.0.1:1"])
def test_tls_without_a_ca_is_refused(call: Call, line):
    outcome = call("--endpoints", "paxoskvs://127.0.0.1:1", *line.split())
    assert (outcome.code, "needs a CA or a secret" in outcome.err) == (2, True)


def test_the_shell_keeps_the_url_of_the_variable_or_the_flag(call: Call, url, address, files, monkeypatch):
    feed(monkeypatch, b"put k 1\nget k\n")
    assert call("shell").out.endswith(b"\n1\n")
    monkeypatch.delenv("PAXOSKV_ENDPOINTS")
    monkeypatch.setenv("PAXOSKV_PASSWORD", PASSWORD)
    feed(monkeypatch, b"incr k\n")
    assert call("shell", "--endpoints", f"paxoskvs://root@{address}{files}").out == b"2\n"


def test_a_url_in_a_line_overrides_the_login_and_the_files_of_the_shell(call: Call, url, address, monkeypatch):
    feed(monkeypatch, f"put k 1 --endpoints paxoskv://nobody@{address}\n".encode())
    assert call("shell").code == 77
    feed(monkeypatch, f"put k 1 --endpoints paxoskvs://{address}?ca=missing.pem\n".encode())
    assert "missing.pem" in call("shell").err


def test_a_login_is_saved_for_the_plain_endpoints(call: Call, url, address, files, tmp_path, monkeypatch):
    assert call("login").code == 0
    saved = (tmp_path / "paxoskv/logins.json").read_text()
    assert (list(json.loads(saved)), "HIDDEN" in saved) == ([address], False)
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", f"paxoskvs://{address}{files}")
    assert call("put", "k", "v").code == 0


@pytest.mark.parametrize("command", ["lock", "watch"])
def test_a_child_gets_plain_endpoints_and_the_other_variables(call: Call, url, address, ca, tmp_path, command):
    script = f"env > seen && {shlex.quote(sys.executable)} -m paxoskv put child {command}"
    call("put", "k", "v")
    words = ("l", "sh", "-c", script) if command == "lock" else ("k", "--initial", "--limit", "1", "--exec", script)
    assert call(command, *words).code == 0
    seen = set((tmp_path / "seen").read_text().splitlines())
    assert {
        f"PAXOSKV_ENDPOINTS={address}",
        f"PAXOSKV_CA={ca}",
        "PAXOSKV_USER=root",
        f"PAXOSKV_PASSWORD={PASSWORD}",
    } <= seen
    assert call("get", "child").out.decode().strip() == command


@pytest.mark.parametrize("options", [[], ["--coalesce"]])
def test_the_child_of_a_watch_keeps_tls_if_a_flag_has_named_the_ca(call: Call, url, files, monkeypatch, options):
    call("put", "k", "v")
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", url.partition("?")[0])
    flags = [f"--{part}" for part in files[1:].split("&")] + options
    script = f"{shlex.quote(sys.executable)} -m paxoskv get k"
    assert call("watch", "k", "--initial", "--limit", "1", "--exec", script, *flags).code == 0


def test_a_password_file_serves_commands_and_login(call: Call, address, files, tmp_path, monkeypatch):
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", f"paxoskvs://root@{address}{files}")
    monkeypatch.setenv("PAXOSKV_PASSWORD_FILE", "password")
    (tmp_path / "password").write_text(f"{PASSWORD}\n")
    assert call("put", "k", "v").code == call("login").code == 0
    (tmp_path / "password").write_text(f"{PASSWORD}\n\n")
    outcome = call("put", "k", "v")
    assert (outcome.code, "except its last line break" in outcome.err, "HIDDEN" in outcome.err) == (77, True, False)


def test_changes_of_a_local_cluster_use_the_login_of_the_url(call: Call, tmp_path, monkeypatch):
    seen = []

    def add(layout, access):
        seen.append((access.user, access.password()))
        return layout, 1

    monkeypatch.setattr("paxoskv.cli.local.members.add", add)
    monkeypatch.setattr(processes, "running", lambda _: {1: 1})
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", f"paxoskv://{LOGIN}127.0.0.1:1")
    call("cluster", "add", "--dir", str(born(tmp_path / "cluster", {}).directory))
    assert seen == [("root", PASSWORD)]


def test_a_secret_with_stray_characters_is_not_shown(call: Call, monkeypatch):
    monkeypatch.setenv("PAXOSKV_SECRET", '"HIDDEN"')
    outcome = call("get", "k", "--endpoints", "127.0.0.1:1")
    assert ("PAXOSKV_SECRET is in quotes" in outcome.err, "HIDDEN" in outcome.err) == (True, False)


URL = "paxoskv://ana:HIDDEN@127.0.0.1:1"


@pytest.mark.parametrize(
    ("variable", "line", "problem"),
    [
        ("", f"get k --endpoints {URL}", "other users of this machine can see"),
        ("", f"--endpoints {URL} get k --endpoints 127.0.0.1:1", "other users of this machine can see"),
        ("", "get k --endpoints redis://:HIDDEN@127.0.0.1:1", "begins with paxoskv://"),
        ("127.0.0.1:1", f"status {URL}", "unexpected extra argument"),
        ("127.0.0.1:1", "status paxoskv://a:1?password=@HIDDEN", "unexpected extra argument"),
        ("127.0.0.1:1", "status paxoskv://a:1?password=HIDDEN@HIDDEN", "unexpected extra argument"),
        ("127.0.0.1:1", "status redis://ana:HIDDENpassword=HIDDEN@a:1", "unexpected extra argument"),
        ("127.0.0.1:1", f"{URL} get k", "No such command"),
        ("127.0.0.1:1", f"member add {URL}", "not HOST:PORT"),
        ("", f"node --dir d --listen-peer 127.0.0.1:FREE --join {URL}", "not shown"),
        (f"{URL}/0", "get k", "the URL in PAXOSKV_ENDPOINTS has a path"),
        (f'"{URL}"', "get k", "is in quotes"),
        (f"{URL} # ours", "get k", "ends with a comment"),
        ("127.0.0.1:1\rPAXOSKV_PASSWORD=HIDDEN", "get k", "old Mac line endings"),
        (URL, "get k --timeout 0.1", "no node answered"),
        ("127.0.0.1:1", "import paxoskv://ana:HIDDEN@127.0.0.1:1", "No such file"),
        ("127.0.0.1:1", "get k --user paxoskv://ana:HIDDEN@127.0.0.1:1", "must log in"),
        *(
            ("redis://:HIDDEN@127.0.0.1:1", line, "not shown")
            for line in ("get k", "status", "bench --op get", "login --forget")
        ),
    ],
)
def test_no_message_shows_the_password(call: Call, monkeypatch, ports, variable, line, problem):
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", variable)
    monkeypatch.setenv("PAXOSKV_TRACEBACK", "1")
    outcome = call(*line.replace("FREE", str(ports.take(1)[0])).split())
    said = outcome.out.decode() + outcome.err
    assert (problem in said, "HIDDEN" in said) == (True, False), said


@pytest.mark.parametrize("line", ["user list", "login", "lock name true"])
def test_another_user_than_that_of_the_url_logs_in_with_the_variable(call: Call, address, files, monkeypatch, line):
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", f"paxoskvs://app:of-app@{address}{files}")
    monkeypatch.setenv("PAXOSKV_PASSWORD", PASSWORD)
    assert call("--user", "root", *line.split()).code == 0


def test_a_refusal_does_not_show_a_user_that_may_hold_the_password(call: Call, address, files, monkeypatch):
    monkeypatch.setenv("PAXOSKV_ENDPOINTS", f"paxoskvs://rootHIDDEN@{address}{files}")
    monkeypatch.setenv("PAXOSKV_PASSWORD", PASSWORD)
    outcome = call("get", "k")
    assert (outcome.code, "refuses the login" in outcome.err, "HIDDEN" in outcome.err) == (77, True, False)


@pytest.mark.parametrize("password", ["", PASSWORD])
def test_the_shell_does_not_show_the_user_of_its_url(call: Call, address, files, monkeypatch, password):
    monkeypatch.setenv("PAXOSKV_PASSWORD", password)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"get k\n")))
    outcome = call("shell", "--endpoints", f"paxoskvs://rootHIDDEN@{address}{files}")
    assert (outcome.code, "HIDDEN" in outcome.err) == (77, False)
