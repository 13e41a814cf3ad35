"""The command of `watch --exec --coalesce` reaches the cluster with the present login, from any home and directory."""

from __future__ import annotations

import asyncio
import shlex
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

import paxoskv.testing
from paxoskv.cli.app import run
from paxoskv.client_config.access import Access
from paxoskv.client_config.access_fallbacks import remembered
from tests.certificates import Certificates
from tests.cli.conftest import Call
from tests.nodes import Running, config_in
from tests.support import PortLease

PAXOSKV = f"{shlex.quote(sys.executable)} -m paxoskv --timeout 60"
WATCH = ("watch", "k", "--initial", "--coalesce", "--timeout", "60")
PASSWORD = "correct horse"


@pytest.fixture(scope="module")
def endpoints() -> Iterator[str]:
    with paxoskv.testing.node() as node, pytest.MonkeyPatch.context() as patch:
        patch.setenv("PAXOSKV_NEW_PASSWORD", PASSWORD)
        for words in (("user", "add", "ana"), ("user", "add", "ben"), ("put", "k", "v")):
            assert run([*words, "--endpoints", node.endpoints, "--timeout", "60"]) == 0
        patch.undo()
        yield node.endpoints


@pytest.fixture(autouse=True)
def own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("user", ["ana", "ben"])
def test_the_command_gets_the_latest_saved_token_of_the_user_of_the_watch(
    call: Call, endpoints: str, monkeypatch: pytest.MonkeyPatch, user: str
) -> None:
    """The first run logs in again, and causes the second. A token has its expiry in seconds, so a new one differs."""
    with monkeypatch.context() as patch:
        patch.setenv("PAXOSKV_PASSWORD", PASSWORD)
        assert call("login", "--user", "ana", "--endpoints", endpoints, "--timeout", "60").code == 0
    first = remembered(Access(), endpoints).token
    command = f"""set -e; echo "$PAXOSKV_USER $PAXOSKV_PASSWORD" >> logins; test -e renewed && exit; touch renewed
        sleep 1; PAXOSKV_PASSWORD='{PASSWORD}' {PAXOSKV} login --user {user}; {PAXOSKV} put k again"""
    told = call(*WATCH, "--endpoints", endpoints, "--limit", "2", "--exec", command)
    latest = remembered(Access(), endpoints).token
    assert (told.code, latest != first) == (0, True), told.err
    assert Path("logins").read_text().splitlines() == [f"ana {first}", f"ana {latest if user == 'ana' else first}"]


def test_the_command_finds_the_password_file_in_another_directory(
    call: Call, endpoints: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("password").write_text(PASSWORD)
    monkeypatch.setenv("PAXOSKV_PASSWORD_FILE", "password")
    told = call(*WATCH, "--endpoints", endpoints, "--user", "ana", "--limit", "1", "--exec", f"cd /; {PAXOSKV} get k")
    assert told.code == 0, told.err


def test_the_watch_outlives_the_directory_in_which_it_has_started(
    call: Call, endpoints: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    Path("password").write_text(PASSWORD)
    Path("release").mkdir()
    monkeypatch.chdir("release")
    monkeypatch.setenv("PAXOSKV_PASSWORD_FILE", "../password")
    command = f"cd {shlex.quote(str(tmp_path))}; test -d release || exit 0; {PAXOSKV} put k again && rmdir release"
    told = call(*WATCH, "--endpoints", endpoints, "--user", "ana", "--limit", "2", "--exec", command)
    assert (told.code, (tmp_path / "release").exists()) == (0, False), told.err


def test_the_watch_starts_in_a_directory_that_is_deleted(
    call: Call, endpoints: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    Path("password").write_text(PASSWORD)
    Path("release").mkdir()
    monkeypatch.chdir("release")
    (tmp_path / "release").rmdir()
    monkeypatch.setenv("PAXOSKV_PASSWORD_FILE", "../password")
    told = call(*WATCH, "--endpoints", endpoints, "--limit", "1", "--exec", 'test -s "$PAXOSKV_PASSWORD_FILE"')
    assert told.code == 0, told.err


async def test_the_command_finds_the_tls_files_in_another_directory(
    call: Call, tmp_path: Path, ports: PortLease
) -> None:
    certificates = Certificates(tmp_path)
    files = {"ca": certificates.good / "ca.pem", **certificates.pair("client-ana")}
    flags = [f"--{flag}={file.relative_to(tmp_path)}" for flag, file in files.items()]
    async with Running(replace(config_in(tmp_path, ports), **certificates.settings(1))) as node:
        where = "--endpoints", node.config.listen_client, *flags
        assert (await asyncio.to_thread(call, "put", "k", "v", *where, "--timeout", "60")).code == 0
        told = await asyncio.to_thread(call, *WATCH, *where, "--limit", "1", "--exec", f"cd /; {PAXOSKV} get k")
    assert (told.code, told.out) == (0, b"v\nPUT\tk\tv\n"), told.err
