"""Every command meets the ordinary mistakes: a word too many, a stopped node, and a folder that cannot be written."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

import paxoskv.testing
from paxoskv.cli.app import root
from paxoskv.cli.common import failures
from paxoskv.net import passwords
from paxoskv.node.runtime import exits
from tests.cli.conftest import Call, Outcome, feed
from tests.cli.directories import born
from tests.support import LOOPBACK, PortLease

ARGUMENTS = {
    "bench": "--op put",
    "cas": "k v --absent",
    "certs node": "1 --host localhost",
    "clients block": "--program name",
    "clients unblock": "--program name",
    "elect": "name value true",
    "jobs": "pause name",
    "limit set": "leases_max 100",
    "lock": "name true",
    "login": "--user ana",
    "member add": "127.0.0.1:1",
    "member move": "1=127.0.0.1:1",
    "member replace": "1 127.0.0.1:1",
    "import": "-",
    "top": "--limit 1",
    "txn": "-",
    "user enforce": "on",
}
"""What a command needs, where 1 will not do for each of its arguments."""

WRITERS = [
    "backup FOLDER/file",
    "export --file FOLDER/file",
    "sysdump FOLDER/file",
    "login --user ana",
    "certs init --dir FOLDER",
    "cluster up --detach --dir FOLDER",
    "restore backup --dir FOLDER",
    "recover restored/node1 FOLDER/file",
    "check history --html FOLDER/file",
    "simulate --seed 1 --faults none --operations 5 --html FOLDER/file",
    "verify --dir FOLDER",
    "node --node 1 --cluster 1=PEER --listen-client CLIENT --listen-http none --bootstrap --dir FOLDER",
]


def commands(group: click.Group = root, path: str = "") -> Iterator[tuple[str, click.Command]]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if isinstance(command, click.Group):
            yield from commands(command, f"{name} ")
        else:
            yield path + name, command


def words_of(name: str, command: click.Command) -> list[str]:
    usual = ["1" for parameter in command.params if isinstance(parameter, click.Argument)]
    return [*name.split(), *ARGUMENTS.get(name, " ".join(usual)).split()]


def is_plain(outcome: Outcome) -> bool:
    """Whether nothing of Python shows."""
    return not re.search(r"\bNone\b|this is a bug|Traceback", outcome.out.decode() + outcome.err)


@pytest.fixture(autouse=True)
def own_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "file" / "folder"))
    for name in ("PAXOSKV_PASSWORD", "PAXOSKV_NEW_PASSWORD"):
        monkeypatch.setenv(name, "correct-horse")
    monkeypatch.setitem(passwords._COST, "n", 2)


def test_a_word_too_many_is_named(call: Call) -> None:
    takes_any = {"lock", "elect"}  # the words belong to CMD
    outcomes = {name: call(*words_of(name, one), "surplus") for name, one in commands() if name not in takes_any}
    assert "not both" in call("txn", "--interactive", "surplus").err
    for name in ("certs renew", "certs revoke", "certs show"):  # they take many names
        assert outcomes.pop(name).code == failures.USAGE
    assert {name: one for name, one in outcomes.items() if one.code != failures.USAGE or "surplus" not in one.err} == {}


def test_a_stopped_node_is_reported(
    call: Call, tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> None:
    born(tmp_path / ".paxoskv", {})
    outcomes = {}
    nowhere = ("--endpoints", f"{LOOPBACK}:{ports.take(1)[0]}", "--timeout", "0.05")
    for name, command in commands():
        asks_nodes = any(parameter.name == "endpoints" for parameter in command.params)
        if asks_nodes or name in {
            f"cluster {verb}" for verb in ("add", "kill", "pause", "resume", "remove", "replace")
        }:
            feed(
                monkeypatch, {"shell": b"get k\n", "import": b'{"key": "k", "value": "v"}'}.get(name, b"then\nget k\n")
            )
            outcomes[name] = call(*nowhere, *words_of(name, command))
    assert {name: one for name, one in outcomes.items() if not is_plain(one)} == {}
    assert {name for name, one in outcomes.items() if one.code == failures.DONE} == {"sysdump", "top"}
    assert {name: one for name, one in outcomes.items() if one.code == failures.USAGE} == {}


@pytest.mark.parametrize("line", ["get k", "put k v", "watch k", "lock name true", "status", "doctor"])
def test_a_command_that_finds_no_node_at_the_default_addresses_suggests_cluster_up(
    call: Call, ports: PortLease, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    default, named = (f"{LOOPBACK}:{port}" for port in ports.take(2))
    monkeypatch.setattr("paxoskv.client_config.access_fallbacks.LOCAL_ENDPOINTS", default)
    outcome = call("--timeout", "0.3", *line.split())
    assert (outcome.code, "`paxoskv cluster up`" in outcome.err) == (3, True), outcome
    assert "paxoskv" not in call("--timeout", "0.3", "--endpoints", named, *line.split()).err.removeprefix("paxoskv")
    if line in ("status", "doctor"):
        assert not call("--timeout", "0.3", line, "-o", "json").err, "a script may parse both streams as one document"


def test_a_folder_that_cannot_be_written_is_named(call: Call, tmp_path: Path, ports: PortLease) -> None:
    """It lies below a file, which stops root too."""
    (tmp_path / "file").touch()
    (tmp_path / "history").touch()
    peer, client = ports.take(2)
    with paxoskv.testing.node() as node:
        for preparation in ("backup backup", "restore backup --dir restored --nodes 1", "user add ana"):
            assert call("--endpoints", node.endpoints, "--timeout", "60", *preparation.split()).code == failures.DONE
        lines = (
            line.replace("FOLDER", "file/folder")
            .replace("PEER", f"{LOOPBACK}:{peer}")
            .replace("CLIENT", f"{LOOPBACK}:{client}")
            for line in WRITERS
        )
        outcomes = {line: call("--endpoints", node.endpoints, "--timeout", "60", *line.split()) for line in lines}
    wrong = {
        line: one
        for line, one in outcomes.items()
        if one.code not in (failures.USAGE, exits.NOT_YET) or "file/folder" not in one.err or not is_plain(one)
    }
    assert wrong == {}
    assert [line for line, one in outcomes.items() if "replace this node" in one.err] == []
