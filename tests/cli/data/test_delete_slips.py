"""A variable that is not set, a limit of 0 or a held lock makes a command delete and grant nothing."""

import pytest

import paxoskv
from paxoskv import testing
from tests.cli.conftest import feed

EMPTY_BOUNDS = [
    ["", "--prefix"],
    ["", "--prefix", "--base64"],
    ["", "--end", ""],
    ["", "--end", "c"],
    ["a", "--end", ""],
    ["", "--from-key"],
]


@pytest.fixture
def node():
    with testing.node() as started:
        yield started


@pytest.fixture
def run(call, node):
    return lambda *words: call("--endpoints", node.endpoints, "--timeout", "60", *words)


@pytest.fixture
def kv(node):
    with paxoskv.sync.connect(node.endpoints, timeout_s=60) as client:
        yield client


@pytest.mark.parametrize("words", EMPTY_BOUNDS, ids=str)
async def test_delete_with_an_empty_bound_needs_all(shell, words):
    shell.seed({b"b": b"1"})
    refused = await shell("delete", *words)
    assert (refused.code, "add --all" in refused.err, shell.keys(b"")) == (2, True, [b"b"])
    done = await shell("delete", *words, "--all")
    assert (done.code, done.err, shell.keys(b"")) == (0, "", [])


@pytest.mark.parametrize("words", EMPTY_BOUNDS, ids=str)
def test_allow_with_an_empty_bound_needs_all_and_forbid_does_not(run, words):
    refused = run("role", "allow", "guests", *words)
    assert (refused.code, "add --all" in refused.err) == (2, True)
    assert run("role", "list", "-o", "json").document["grants"] == []
    assert run("role", "allow", "guests", *words, "--all").code == 0
    assert run("role", "forbid", "guests", *words).out == b"permission revoked from guests\n"


@pytest.mark.parametrize("words", [["--all"], ["--from-key", "--prefix"], ["--from-key", "--end", "c"]], ids=str)
async def test_options_that_contradict_each_other_delete_nothing(shell, words):
    shell.seed({b"b": b"1"})
    assert ((await shell("delete", "b", *words)).code, shell.keys(b"")) == (2, [b"b"])


async def test_a_script_for_the_shell_stops_at_an_empty_prefix(shell, monkeypatch):
    feed(monkeypatch, b'put a 1\ndelete "" --prefix\nput b 1\n')
    assert ((await shell("shell")).code, shell.keys(b"")) == (2, [b"a"])


async def test_a_limit_of_zero_deletes_nothing(shell):
    shell.seed({b"a1": b"1"})
    outcome = await shell("delete", "a", "--prefix", "--limit", "0", "-o", "json")
    assert (outcome.code, outcome.document["deleted"], outcome.document["more"]) == (1, 0, True)
    assert ("--limit is 0" in outcome.err, shell.keys(b"")) == (True, [b"a1"])


@pytest.mark.parametrize(
    "hold",
    [
        lambda kv: paxoskv.sync.Lock(kv, "app/deploy"),
        lambda kv: paxoskv.sync.Semaphore(kv, "app/deploy", 2),
    ],
    ids=["lock", "semaphore"],
)
def test_a_range_with_a_held_lock_needs_with_locks(run, kv, hold):
    kv.put("app/color", "blue")
    with hold(kv) as held:
        for words in (["app/", "--prefix"], ["a", "--end", "b"], ["", "--prefix", "--all"]):
            refused = run("delete", *words, "-o", "json")
            assert (refused.code, refused.document["code"]) == (1, "lock_held")
            assert "the lock 'app/deploy' is held" in refused.err
        assert run("delete", "app/", "--prefix", "--limit", "1").code == 0, "the first key is not the lock's"
        assert held.is_held
    kv.put("app/color", "blue")
    assert run("delete", "app/", "--prefix").code == 0


def test_a_lock_of_etcds_clients_is_deleted_only_with_locks(run, kv):
    lease = kv.grant(600, id=0x694D77AA9E38260F)
    kv.put("app/deploy/694d77aa9e38260f", "", lease=lease)
    assert "the lock 'app/deploy' is held" in run("delete", "app/", "--prefix").err
    assert run("delete", "app/", "--prefix", "--with-locks").code == 0


def test_other_keys_with_a_lease_or_a_ttl_are_no_locks(run, kv):
    kv.put("app/workers/7", "", lease=kv.grant(600, id=7))
    kv.put("app/session", "", ttl_s=600)
    kv.put("app/imported/.lock/1", "")
    assert run("delete", "app/", "--prefix", "-o", "json").document["deleted"] == 3


def test_a_role_that_may_only_write_still_deletes_a_range(run, kv, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    for name in ("PAXOSKV_NEW_PASSWORD", "PAXOSKV_PASSWORD"):
        monkeypatch.setenv(name, "correct-horse")
    kv.put("logs/1", "")
    for line in (
        "user add boss",
        "user grant boss admin",
        "user add cleaner",
        "role allow cleaning logs/ --prefix --access write",
        "user grant cleaner cleaning",
        "user enforce on --user boss",
        "delete logs/ --prefix --user cleaner",
    ):
        assert run(*line.split()).code == 0, line


async def test_cas_with_revision_zero_creates_a_missing_key(shell):
    codes = [(await shell("cas", "k", value, "--revision", "0")).code for value in ("first", "second")]
    assert (codes, shell.value(b"k")) == ([0, 1], b"first")


def test_an_empty_name_does_not_change_the_password_of_the_caller(run, monkeypatch):
    monkeypatch.setenv("PAXOSKV_NEW_PASSWORD", "correct-horse")
    assert run("user", "add", "root").code == 0
    monkeypatch.setenv("PAXOSKV_PASSWORD", "correct-horse")
    monkeypatch.setenv("PAXOSKV_NEW_PASSWORD", "meant for ana")
    refused = run("--user", "root", "user", "password", "")
    assert (refused.code, "NAME is empty" in refused.err) == (2, True)
    assert run("--user", "root", "put", "k", "v").code == 0
