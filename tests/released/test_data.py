"""Directories that released commits wrote open whole, and live on with checkpoints and a trimmed journal (P34)."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

import paxoskv
from paxoskv.kv.machine import Machine
from paxoskv.node.config import NodeConfig
from paxoskv.node.server import recover
from paxoskv.node.state import checkpointer
from paxoskv.storage.checkpoints import Checkpoints
from paxoskv.storage.folder import Folder
from paxoskv.storage.journal import Journal
from tests.cluster.wire import plain_client
from tests.nodes import running
from tests.released.contents import contents, retry
from tests.released.write import MEMBERS
from tests.support import LOOPBACK, PortLease

HERE = Path(__file__).parent


@pytest.fixture(params=["9b4d3c3", "d7ebf96", "d556886b", "95817bd3", "2d90bef5"])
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


async def recovered(config: NodeConfig) -> Machine:
    """The state that a start finds."""
    journal = await Journal.open(config.directory, config.cluster_id, 1)
    try:
        return await recover(config, journal, Checkpoints(Folder(config.directory)), lambda: Machine(config.kv_limits))
    finally:
        await journal.close()


async def test_the_state_is_the_same(config: NodeConfig, released: dict[str, Any]) -> None:
    found = contents(await recovered(config))
    del released["replies"]
    assert {name: found[name] for name in released} == released


async def test_released_data_keeps_its_replies_through_checkpoints_and_trimming(
    config: NodeConfig, released: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    """P25: a client of that time repeats its writes, before the first checkpoint and after the journal is trimmed."""
    monkeypatch.setattr(checkpointer, "GROWTH_BYTES_MIN", 1_000)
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
