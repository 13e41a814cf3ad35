"""user, role and login: a command says that something was done only if it was, and a login counts for its user."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NoReturn

import pytest

import paxoskv.testing
from paxoskv.cli.common.failures import Failure
from paxoskv.cli.local import members, processes
from paxoskv.client_config.access import Access
from paxoskv.client_config.access_fallbacks import forget, remember, remembered
from paxoskv.net import passwords
from tests.cli.conftest import Call, Outcome
from tests.cli.directories import born

HERE = "127.0.0.1:1"


@pytest.fixture(scope="module")
def endpoints() -> Iterator[str]:
    with paxoskv.testing.node() as node:
        yield node.endpoints


@pytest.fixture(autouse=True)
def own_logins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setitem(passwords._COST, "n", 2)
    for name in ("PAXOSKV_USER", "PAXOSKV_PASSWORD"):
        monkeypatch.delenv(name, raising=False)


def test_forbid_tells_whether_anything_was_taken_back(call: Call, endpoints: str) -> None:
    def role(*words: str) -> tuple[int, str]:
        outcome = call("role", *words, "--endpoints", endpoints)
        return outcome.code, outcome.out.decode() + outcome.err

    role("allow", "team", "jobs/", "--prefix")
    role("allow", "team", "jobs/1")
    before = role("list")
    for mistake in (("team", "jobs/"), ("team", "jobs/2"), ("admin", "jobs/"), ("team", "jobs", "--prefix")):
        code, text = role("forbid", *mistake)
        assert (code, "keeps its access" in text or "always has access" in text) == (1, True), text
    code, text = role("forbid", "taem", "jobs/", "--prefix")
    assert (code, "there is no role 'taem'" in text) == (1, True)
    assert role("list") == before
    code, text = role("forbid", "team", "jobs/1")
    assert (code, "has others for some of these keys" in text) == (0, True)
    assert role("forbid", "team", "jobs/", "--prefix") == (0, "permission revoked from team\n")
    code, text = role("forbid", "team", "jobs/", "--prefix")
    assert (code, "warning: team had no permission" in text, "nothing has changed" in text) == (0, True, True)


@pytest.mark.parametrize(
    ("earlier", "access", "lost"),
    [
        (["a/ --prefix --access read"], "write", "read"),
        (["a/ --prefix"], "read", "write"),
        (["a/ --prefix", "a/ --end a/m", "a/n --end b", "a --prefix --access write"], "write", "read"),
        (["a/ --prefix", "a/ --end a/m", "a/m --end b"], "write", None),
        (["a/ --prefix", "a --from-key"], "write", None),
        (["a/ --prefix --access read"], "both", None),
        (["a/ --prefix --access read"], "read", None),
        (["a/1 --access read"], "write", None),
    ],
)
def test_allow_warns_if_the_role_loses_an_access(
    call: Call, endpoints: str, tmp_path: Path, earlier: list[str], access: str, lost: str | None
) -> None:
    role = tmp_path.name
    for line in (*earlier, f"a/ --prefix --access {access} -o json"):
        outcome = call("role", "allow", role, *line.split(), "--endpoints", endpoints)
    assert (outcome.code, outcome.document) == (0, {"done": f"permission granted to {role}"})
    assert f"warning: {role} may no longer {lost} these keys" in outcome.err if lost else not outcome.err


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("app/", "app/"),
        ("app/*", "app/"),
        ("app/** --prefix", "app/"),
        ("*", ""),
        ("YXBwLw== --base64", "app/"),
        ("app/ --prefix", None),
        ("app/ --end b", None),
        ("a*p/p", None),
    ],
)
def test_allow_points_to_the_prefix_option(call: Call, endpoints: str, line: str, meant: str | None) -> None:
    outcome = call("role", "allow", "patterns", *line.split(), "--endpoints", endpoints)
    assert outcome.code == 0
    assert not outcome.err if meant is None else f"begin with {meant!r}, give that as KEY, with --prefix" in outcome.err


def test_user_add_says_whether_the_user_is_new(call: Call, endpoints: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PAXOSKV_NEW_PASSWORD", "correct-horse")
    told = [call("user", "add", name, "--endpoints", endpoints).out.decode() for name in ("ana", "ana", "anna")]
    assert ["new, with no roles" in text for text in told] == [True, False, True]


@pytest.mark.parametrize("line", ["user revoke bob team", "user delete bob", "user grant bob admin", "role delete no"])
def test_a_command_on_a_missing_user_or_role_fails(call: Call, endpoints: str, line: str) -> None:
    assert call(*line.split(), "--endpoints", endpoints).code == 1


def test_a_kept_login_counts_for_its_user_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    remember(HERE, "ana", "token")
    assert remembered(Access(), HERE) == Access(user="ana", token="token")
    assert remembered(Access(user="ana"), HERE).token == "token"
    assert remembered(Access(user="bob"), HERE).token is None
    assert remembered(Access(user="ana"), "127.0.0.1:2").token is None
    monkeypatch.setenv("PAXOSKV_PASSWORD", "of ana")
    assert remembered(Access(user="ana"), HERE).token is None, "a password that was given goes first"


def test_a_kept_login_counts_for_some_of_its_nodes_in_any_order_and_for_no_other() -> None:
    remember("a:1,b:1,c:1", "ana", "token")
    assert all(remembered(Access(), some).token == "token" for some in ("c:1, a:1,b:1", "b:1"))
    assert all(remembered(Access(), others).token is None for others in ("a:1,b:1,c:1,d:1", "a:2", ""))
    remember("b:1", "bob", "his")
    assert remembered(Access(), "b:1").user == "bob"
    assert forget("c:1,b:1")
    assert remembered(Access(), "a:1").token is None


def test_logins_at_the_same_time_are_all_kept() -> None:
    """As of scripts for several clusters; each locks the file anew, as processes do."""
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(lambda number: remember(f"{number}:1", "ana", "token"), range(40)))
    assert all(remembered(Access(), f"{number}:1").token for number in range(40))


def test_a_subcommand_inherits_the_login(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whatever the environment says: a lock's command, and the prompt."""
    access = Access(user="ana", token="token")
    assert access.variables() == {"PAXOSKV_USER": "ana", "PAXOSKV_PASSWORD": "token"}
    assert access.defaults() == Access(user="ana")
    monkeypatch.setenv("PAXOSKV_PASSWORD", "of somebody else")
    assert access.defaults() == Access()


@pytest.mark.parametrize("home", [None, "/dev/null"])
def test_a_login_without_a_home_says_what_to_do_instead(call: Call, monkeypatch: pytest.MonkeyPatch, home) -> None:
    """A container's user often has no entry in /etc/passwd, and no home that it can write."""
    monkeypatch.delenv("XDG_CONFIG_HOME")
    monkeypatch.setenv("HOME", home) if home else monkeypatch.delenv("HOME", raising=False)
    monkeypatch.setattr("pwd.getpwuid", lambda uid: {}[uid])
    monkeypatch.setenv("PAXOSKV_PASSWORD", "password")
    monkeypatch.setattr("paxoskv.cli.security.users.perform", lambda client, work: "token")
    outcome = call("login", "--user", "ana", "--endpoints", HERE)
    assert outcome.code == 2
    assert "cannot save the login" in outcome.err
    assert "give each command --user and PAXOSKV_PASSWORD" in outcome.err


def test_forgetting_tells_whether_a_login_was_kept(call: Call) -> None:
    remember(HERE, "ana", "token")
    for endpoints, said in ((HERE, b"forgotten\n"), (HERE, b"there is no saved login for 127.0.0.1:1\n")):
        assert call("login", "--forget", "--endpoints", endpoints).out == said


@pytest.mark.parametrize("line", ["get a", "bench --op get --seconds 0.1", "bench --op put --seconds 0.1", "backup x"])
def test_without_a_password_every_command_asks_for_a_login(call: Call, endpoints: str, line: str) -> None:
    """A script tries again after 3, and looks for a mistake of its own after 2."""
    outcome = call(*line.split(), "--user", "ana", "--endpoints", endpoints)
    assert outcome.code == 77
    assert f"ana must log in: run `paxoskv --endpoints {endpoints} --user ana login`" in outcome.err


@pytest.mark.parametrize("password", ["short", "x" * 1025, "pxt1.correct-horse", "correct-\udcff"])
def test_an_invalid_password_is_refused_and_not_shown(
    call: Call, endpoints: str, monkeypatch: pytest.MonkeyPatch, password: str
) -> None:
    """Otherwise the only administrator could set such a password, and lose the ability to manage users."""
    monkeypatch.setenv("PAXOSKV_NEW_PASSWORD", password)
    monkeypatch.setenv("PAXOSKV_PASSWORD", "correct-horse")
    outcome = call("user", "password", "--user", "root", "--endpoints", endpoints)
    assert (outcome.code, "a password " in outcome.err, password in outcome.err) == (2, True, False)
    with pytest.raises(paxoskv.BadRequest, match="UTF-8"):
        paxoskv.connect(endpoints, user="root", password="correct-\udcff")


@pytest.mark.parametrize(
    "line",
    [
        "user add NAME --no-password",
        "user delete NAME",
        "user grant NAME admin",
        "user revoke ana NAME",
        "user password NAME --drop-old",
        "role allow NAME key",
        "role allow-backup NAME",
        "role delete NAME",
    ],
)
def test_a_name_that_is_not_utf8_is_refused(call: Call, endpoints: str, line: str) -> None:
    outcome = call(*line.replace("NAME", "\udcff").split(), "--endpoints", endpoints)
    assert (outcome.code, "must be valid UTF-8" in outcome.err) == (2, True), outcome.err


def test_a_refused_administrator_gets_the_reason(call: Call, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """`no role of the user allows that` is not true of a user whose role allows everything."""
    monkeypatch.setenv("PAXOSKV_NEW_PASSWORD", "correct-horse")
    with paxoskv.testing.node() as node:

        def as_root(line: str) -> Outcome:
            return call(*line.split(), "--endpoints", node.endpoints)

        for line in ("user add root", "user grant root admin", "user add night"):
            assert as_root(line).code == 0
        anonymous = as_root("user enforce on")
        assert (anonymous.code, "only a logged-in administrator" in anonymous.err) == (77, True)
        monkeypatch.setenv("PAXOSKV_USER", "root")
        monkeypatch.setenv("PAXOSKV_PASSWORD", "correct-horse")
        assert as_root("user enforce on").code == 0
        for line in ("user delete root", "user revoke root admin", "user add root --no-password"):
            refused = as_root(line)
            assert (refused.code, "ask another administrator" in refused.err) == (77, True)

        for line in ("role allow-backup nightly", "user grant night nightly"):
            assert as_root(line).code == 0
        assert as_root("role list -o json").document["backup"] == ["nightly"]
        monkeypatch.setenv("PAXOSKV_USER", "night")
        assert as_root(f"backup {tmp_path / 'monday.db'}").code == 0
        assert as_root("export").code == as_root("user list").code == 77
        monkeypatch.setenv("PAXOSKV_USER", "root")
        assert as_root("role forbid-backup nightly").code == 0
        monkeypatch.setenv("PAXOSKV_USER", "night")
        assert as_root(f"backup {tmp_path / 'tuesday.db'}").code == 77


@pytest.mark.parametrize("line", ["add", "remove 1", "replace 1"])
def test_cluster_membership_commands_use_the_login_of_the_caller(
    call: Call, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    """This must work while permissions are enforced."""
    seen: list[Access] = []

    def change(layout: object, access: Access, *_: int) -> NoReturn:
        seen.append(access)
        raise Failure(1, "seen", "that is all")

    monkeypatch.setattr(members, "add", change)
    monkeypatch.setattr(members, "remove", change)
    monkeypatch.setattr(processes, "running", lambda _: {1: 1})
    layout = born(tmp_path / "cluster", {})
    command = ("cluster", *line.split(), "--dir", str(layout.directory))
    remember(",".join(layout.endpoints), "ana", "token")
    call(*command)
    call(*command, "--user", "root")
    monkeypatch.setenv("PAXOSKV_USER", "ana")
    call(*command)
    assert [(access.user, access.token) for access in seen] == [("ana", "token"), ("root", None), ("ana", "token")]


def test_everybody_sees_all_members_at_one_endpoint(call: Call, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a login, `doctor` called a cluster well that had lost a node."""
    monkeypatch.setenv("PAXOSKV_NEW_PASSWORD", "correct-horse")
    monkeypatch.setenv("PAXOSKV_PASSWORD", "correct-horse")
    with paxoskv.testing.node() as node:
        there = ("--endpoints", node.endpoints)
        for line in ("user add root", "user grant root admin"):
            assert call(*line.split(), *there).code == 0
        assert call("user", "enforce", "on", "--user", "root", *there).code == 0
        parts = [call("status", *who, *there, "-o", "json").document["nodes"][0] for who in ((), ("--user", "root"))]
    assert [row.get("part") for row in parts] == ["voter", "voter"]
