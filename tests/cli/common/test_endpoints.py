"""The default endpoints: those of the cluster in the current directory, or the usual ports."""

from __future__ import annotations

from pathlib import Path

import pytest

from paxoskv.cli.local import directory_layout
from paxoskv.client_config.choices import DEFAULT_DIRECTORY, FILE_NAME
from tests.cli.conftest import Call
from tests.support import PortLease

USUAL = ["127.0.0.1:7301", "127.0.0.1:7302", "127.0.0.1:7303"]


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A working directory of one's own; returns where its cluster would be."""
    monkeypatch.chdir(tmp_path)
    return tmp_path / DEFAULT_DIRECTORY


def asked(call: Call, *arguments: str) -> list[str]:
    """Return the endpoints that `status` has asked."""
    rows = call("status", "--timeout", "0.1", "-o", "json", *arguments).document["nodes"]
    return [row["endpoint"] for row in rows]


def test_all_nodes_of_the_cluster_in_this_directory_are_asked(call: Call, directory: Path, ports: PortLease) -> None:
    base = ports.base(5)
    directory.mkdir()
    directory_layout.found(directory_layout.plan(directory, 5, base))
    assert asked(call) == [f"127.0.0.1:{base + node}" for node in range(1, 6)]
    assert asked(call, "--endpoints", "127.0.0.1:1") == ["127.0.0.1:1"]


def test_without_a_cluster_here_it_is_the_usual_ports(call: Call, directory: Path) -> None:
    assert asked(call) == USUAL
    directory.write_text("a file of somebody else")
    assert asked(call) == USUAL


@pytest.mark.parametrize("content", [b"{", b"\xff", b"[]", b'{"format": 1}', b'{"name": "of another program"}'])
def test_a_damaged_file_is_named_with_the_way_around_it(call: Call, directory: Path, content: bytes) -> None:
    directory.mkdir()
    (directory / FILE_NAME).write_bytes(content)
    outcome = call("put", "k", "v", "-o", "json")
    assert (outcome.code, outcome.document["code"]) == (5, "corrupt")
    assert f"{DEFAULT_DIRECTORY}/{FILE_NAME} is damaged" in outcome.err
    assert "Pass --endpoints to ignore this file" in outcome.err
    assert asked(call, "--endpoints", "127.0.0.1:1") == ["127.0.0.1:1"]
