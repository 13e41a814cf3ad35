"""Every command that finds nothing under a prefix that ends with * says that this is no wildcard."""

from __future__ import annotations

import pytest

from tests.cli.conftest import Call, feed

HINT = "a prefix has no wildcard: leave the * out"


@pytest.fixture
def command(call: Call, paxoskv_node) -> Call:
    return lambda *words: call("--endpoints", paxoskv_node.endpoints, "--timeout", "60", *words)


@pytest.mark.parametrize("form", ["text", "json"])
@pytest.mark.parametrize(
    "line", ["range", "range --count", "range --sort-by created", "ls", "export", "delete --prefix"]
)
def test_the_hint_needs_a_star_and_no_keys(command: Call, line: str, form: str) -> None:
    command("put", "jobs/1", "")
    command("put", "stars/*", "")
    hinted = [HINT in command("-o", form, *line.split(), prefix).err for prefix in ("jobs/*", "none/", "stars/*")]
    assert hinted == [True, False, False]


@pytest.mark.parametrize("line", ["locks", "jobs list", "queues list tasks", "queues list tasks --parked"])
def test_listings_of_names_give_the_hint(command: Call, line: str) -> None:
    command("queues", "put", "tasks", "report")
    assert [HINT in command(*line.split(), prefix).err for prefix in ("a*", "a")] == [True, False]


@pytest.mark.parametrize(
    "script",
    [
        "then\nrange PREFIX",
        "then\nrange PREFIX --sort-by created",
        "then\ndelete PREFIX --prefix",
        "\nget PREFIX --prefix",
        '{"then": [{"op": "txn", "then": [{"op": "range", "prefix": "PREFIX"}]}]}',
    ],
)
def test_a_transaction_gives_the_hint(command: Call, monkeypatch: pytest.MonkeyPatch, script: str) -> None:
    command("put", "stars/*", "")
    for prefix, has_hint in (("jobs/*", True), ("stars/*", False)):
        feed(monkeypatch, script.replace("PREFIX", prefix).encode())
        outcome = command("txn")
        assert (outcome.code, HINT in outcome.err) == (0, has_hint)


def test_a_watch_gives_the_hint(command: Call) -> None:
    outcome = command("watch", "jobs/*", "--prefix", "--initial", "--coalesce", "--exec", "exit 9")
    assert (outcome.code, HINT in outcome.err) == (9, True)


def test_the_bound_of_an_interval_gets_no_hint(command: Call) -> None:
    assert command("range", "a*", "--end", "b").err == ""
