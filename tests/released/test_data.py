"""Directories that released commits wrote open whole, and live on with checkpoints and a trimmed journal (P34)."""

from __future__ import annotations

import asyncio
import json
import shutil
import sqlite3
import sys
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import paxoskv
from paxoskv.node.config import NodeConfig
from paxoskv.node.state import checkpoint_schedule, checkpointer
from paxoskv.storage.startup_checks import JOURNAL_NAME, MARK_NAME, WAL_NAME
from tests.cluster.wire import plain_client
from tests.nodes import running
from tests.populated_store import program
from tests.populated_store.filling import FOLDERS, trim_journal
from tests.populated_store.seeing import LIMITS, REPLIES, go_on, see
from tests.released.contents import contents, recovered, retry
from tests.released.history import versions
from tests.released.write import MEMBERS
from tests.support import LOOPBACK, PortLease

HERE = Path(__file__).parent

PLAIN = ["0.1.0-early", "0.1.0", "0.2.0", "0.3.0"]
LIVED_IN = versions(since="0.4.0")

_NEEDS_LINK = pytest.mark.skipif(sys.platform == "darwin", reason="Apple's SQLite may fail on a log with two links")


@pytest.fixture(params=PLAIN + LIVED_IN)
def folder(request: pytest.FixtureRequest) -> Path:
    """What a released commit left behind."""
    return HERE / str(request.param)


@pytest.fixture
def released(folder: Path) -> dict[str, Any]:
    """What its directory held."""
    held: dict[str, Any] = json.loads((folder / "data.json").read_text())
    return held


@pytest.fixture
def config(folder: Path, tmp_path: Path, ports: PortLease) -> NodeConfig:
    """The node, with a copy of its directory."""
    directory = tmp_path / "data"
    shutil.copytree(folder / "data", directory)
    directory.chmod(0o700)
    client, peer = (f"{LOOPBACK}:{port}" for port in ports.take(2))
    return NodeConfig(
        node=1, directory=directory, cluster=MEMBERS, listen_client=client, listen_peer=peer, ballast_bytes=0
    )


async def test_the_state_is_the_same(config: NodeConfig, released: dict[str, Any]) -> None:
    found = contents(await recovered(config))
    del released["replies"]
    assert {name: found[name] for name in released} == released


@pytest.mark.parametrize("folder", LIVED_IN, indirect=True)
@pytest.mark.usefixtures("quick_logins")
async def test_the_work_of_a_released_program_goes_on(config: NodeConfig, released: dict[str, Any]) -> None:
    endpoint, replies = config.listen_client, released["replies"]
    async with running(config):
        seen = await see(endpoint, replies)
        assert seen[REPLIES] == replies
        assert seen[LIMITS] == {"leases_max": 7_011, "sessions_max": 70_110, "quota_bytes": 70_110_000}
        await trim_journal(endpoint)
    async with running(config):
        assert await see(endpoint, replies) == seen
        await go_on(endpoint)


@pytest.mark.parametrize("folder", versions(since="0.17.0"), indirect=True)
@pytest.mark.usefixtures("quick_logins")
async def test_released_items_with_a_key_or_a_time_run(config: NodeConfig) -> None:
    async with running(config):
        await go_on(config.listen_client)
        async with program.connect(config.listen_client, "ann") as kv, asyncio.timeout(program.PATIENCE_S):
            for folder in FOLDERS:
                with program.clock_at(hour=2):
                    await program.finish_timed_work(kv.scoped(folder))


@pytest.mark.parametrize("folder", versions(since="0.7.0"), indirect=True)
@pytest.mark.parametrize("since", ["untouched", "copied", pytest.param("queried", marks=_NEEDS_LINK)])
async def test_the_directory_of_a_killed_node_opens_whole(
    folder: Path, config: NodeConfig, tmp_path: Path, since: str
) -> None:
    """P66: a copy loses the link, and a query merges and removes the log."""
    directory = shutil.copytree(folder / "killed", tmp_path / "killed")
    directory.chmod(0o700)
    if since == "copied":
        shutil.copy(directory / WAL_NAME, directory / MARK_NAME)
    else:
        (directory / MARK_NAME).hardlink_to(directory / WAL_NAME)
    if since == "queried":
        with closing(sqlite3.connect(directory / JOURNAL_NAME)) as tool:
            tool.execute("SELECT count(*) FROM votes").fetchall()
        assert not (directory / WAL_NAME).exists()
    async with running(replace(config, directory=directory)), paxoskv.connect(config.listen_client) as kv:
        found = {entry.key.decode(): entry.value.decode() async for entry in kv.scan()}
    assert found == json.loads((folder / "killed.json").read_text())


@pytest.mark.parametrize("folder", PLAIN, indirect=True)
async def test_released_data_keeps_its_replies_through_checkpoints_and_trimming(
    config: NodeConfig, released: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    """P25: a client of that time repeats its writes, before the first checkpoint and after the journal is trimmed."""
    monkeypatch.setattr(checkpoint_schedule, "GROWTH_BYTES_MIN", 1_000)
    monkeypatch.setattr(checkpointer, "CHECK_S", 0.01)
    port = int(config.listen_client.rpartition(":")[2])
    for _ in range(2):
        async with running(config) as node, plain_client(port) as client:
            for write, reply in released["replies"]:
                assert await retry(client, bytes.fromhex(write)) == reply
            async with paxoskv.connect(config.listen_client) as kv:
                while (await node.status())["compacted_slot"] <= released["applied_slot"]:
                    await kv.put("new", b"x" * 1_000)
    machine = await recovered(config)
    kept = {key: record for key, record in contents(machine)["keys"].items() if key != b"new".hex()}
    assert kept == released["keys"]
    assert machine.leases == len(released["leases"])
