"""NAME:PASSWORD as a user shows no password, and the error says where it belongs."""

import click
import pytest

import paxoskv.sync
import paxoskv.testing
from paxoskv.client.admin import users
from paxoskv.net import passwords
from tests.cli.conftest import feed

SECRET = "hunter2"
TYPED = f"alice:{SECRET}"
HINT = "colon does not separate a password"


@pytest.fixture(scope="module")
def endpoints():
    with paxoskv.testing.node() as node:
        yield node.endpoints


@pytest.fixture
def run(call, endpoints, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(passwords._COST, "n", 2)
    monkeypatch.setattr("paxoskv.node.access.logins.FAILURE_PAUSE_S", 0)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("PAXOSKV_NEW_PASSWORD", "correct-horse")
    for name in ("PAXOSKV_USER", "PAXOSKV_PASSWORD"):
        monkeypatch.delenv(name, raising=False)

    def run(line):
        outcome = call("--endpoints", endpoints, "--timeout", "60", *line.split())
        return outcome.code, outcome.out.decode() + outcome.err

    return run


@pytest.mark.parametrize("password", ["", "another one"])
@pytest.mark.parametrize("line", ["get k", "get k -o json", "doctor", "doctor -o json", "member list", "backup b.db"])
def test_no_command_repeats_the_password_of_its_user(run, monkeypatch, line, password):
    monkeypatch.setenv("PAXOSKV_PASSWORD", password)
    _, text = run(f"--user {TYPED} {line}")
    assert SECRET not in text
    assert all(words in text for words in ("alice:***", HINT, "PAXOSKV_PASSWORD")), text


@pytest.mark.usefixtures("run")
def test_the_error_of_the_library_has_no_password(endpoints):
    with pytest.raises(paxoskv.LoginFailed, match=rf"refuses alice:\*\*\*: .*{HINT}") as caught:
        paxoskv.sync.connect(endpoints, user=TYPED, password="another one", timeout_s=60).__enter__()
    assert SECRET not in str(caught.value)


@pytest.mark.parametrize("line", [f"--user {TYPED} login", f"--user {TYPED} user password"])
def test_no_prompt_has_the_password(run, monkeypatch, line):
    prompts = []
    monkeypatch.delenv("PAXOSKV_NEW_PASSWORD")
    feed(monkeypatch, b"", is_terminal=True)
    monkeypatch.setattr(click, "prompt", lambda text, **_: prompts.append(text) or "another one")
    code, text = run(line)
    assert [prompt.partition(" of ")[2] for prompt in prompts] == ["alice:***"]
    assert (code != 0, SECRET in text, HINT in text) == (True, False, True)


@pytest.mark.parametrize("line", ["delete {}", "grant {} admin", "revoke {} admin", "password {} --keep-old"])
def test_a_refused_user_command_says_where_the_password_belongs(run, line):
    code, text = run(f"user {line.format(TYPED)}")
    assert (code, SECRET in text, HINT in text, "PAXOSKV_NEW_PASSWORD" in text) == (1, False, True, True)
    assert HINT not in run(f"user {line.format('nobody')}")[1]


@pytest.mark.parametrize(
    "line",
    [
        "user add {}",
        "user delete {}",
        "user grant {} admin",
        "user revoke {} admin",
        "user grant admin {}",
        "user revoke admin {}",
        "role delete {}",
        "user password {}",
        "user password {} --drop-old",
        "--user {} user password",
    ],
)
def test_a_password_behind_a_name_is_never_sent_as_a_command(run, monkeypatch, line):
    sent, govern = [], users.govern
    monkeypatch.setattr(users, "govern", lambda kv, *actions: sent.append(actions) or govern(kv, *actions))
    code, text = run(line.format(TYPED))
    assert (code != 0, sent, SECRET in text + run("user list")[1], HINT in text) == (True, [], False, True)
    assert run("user add plain")[0] == 0
    assert len(sent) == 1


def test_a_name_with_a_colon_is_created_without_a_password_and_then_works(run, monkeypatch):
    code, text = run("user add system:backup")
    assert (code, "--no-password" in text) == (1, True)
    for line in "add {} --no-password", "grant {} admin", "revoke {} admin", "add {}", "password {}":
        assert run(f"user {line.format('system:backup')}")[0] == 0
    monkeypatch.setenv("PAXOSKV_PASSWORD", "correct-horse")
    assert run("--user system:backup login")[1].startswith("logged in as system:backup,")
    assert run("--user system:backup user password --keep-old")[0] == 0
    code, text = run("--user system:backup user password --keep-old")
    assert (code, "system:*** already has two passwords" in text) == (77, True)


def test_a_role_with_a_colon_works(run):
    assert run("user add reader --no-password")[0] == 0
    for line in "role allow {} k", "user grant reader {}", "user revoke reader {}", "role delete {}":
        assert run(line.format("shop:read"))[0] == 0
