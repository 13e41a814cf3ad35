"""A backup that a released version wrote is read for ever, and founds a cluster with all that was in it."""

from __future__ import annotations

import asyncio
import json
import subprocess
from pathlib import Path

import pytest

from paxoskv import connect
from paxoskv.backup.restore import found_node
from paxoskv.kv.state.range_queries import Query
from paxoskv.kv.state_machine import Machine
from paxoskv.node.config import NodeConfig
from paxoskv.node.server import recover
from paxoskv.storage.async_files import Folder
from paxoskv.storage.checkpoints import Checkpoints
from paxoskv.storage.journal import Journal
from paxoskv.storage.records import XXH64_BYTES_MIN
from scripts.upgrade import PATIENCE_S, PREVIOUS_RELEASE
from tests.backup.making import FIRST_REVISION, verified_backup
from tests.nodes import config_in, running
from tests.released.history import SWITCHED, earlier_release, versions
from tests.support import eventually

HERE = Path(__file__).parent


@pytest.mark.parametrize("name", ["backup-1", *(f"{version}/backup" for version in versions(since="0.1.0"))])
async def test_a_released_backup_founds_a_cluster_with_its_keys_and_leases(name: str, tmp_path: Path) -> None:
    held = json.loads((HERE / f"{name}.json").read_text())
    backup = verified_backup(HERE / name)
    config = NodeConfig(node=1, directory=tmp_path, cluster={1: "127.0.0.1:7399"}, cluster_token="new")
    await found_node(backup, tmp_path, config.cluster_id, 1, config.kv_limits, FIRST_REVISION)
    assert backup.facts.revision == held["revision"]
    journal = await Journal.open(tmp_path, config.cluster_id, 1)
    machine = await recover(config, journal, Checkpoints(Folder(tmp_path)), lambda: Machine(config.kv_limits))
    await journal.close()
    records = machine.query(Query(b"", b"")).records
    assert {key.hex(): [value.hex(), *numbers] for key, (value, *numbers) in records} == held["keys"]
    assert [[lease.lease, lease.ttl_ms] for lease in machine.list_leases(0, 99)] == held["leases"]
    assert (machine.revision, machine.applied_slot) == (FIRST_REVISION, held["slot"])


@pytest.mark.long
@pytest.mark.cluster
async def test_a_released_client_takes_a_backup_of_a_node_that_uses_xxh64(tmp_path, ports, caplog) -> None:
    """P82."""
    released = earlier_release(PREVIOUS_RELEASE, tmp_path / "released")
    config, value = config_in(tmp_path, ports), bytes(XXH64_BYTES_MIN)
    caplog.set_level("INFO")
    async with running(config), connect(config.listen_client, timeout_s=PATIENCE_S) as kv:
        await kv.put("key", "")
        await eventually(lambda: SWITCHED in caplog.text, PATIENCE_S)
        await kv.put("key", value)
        words = ["backup", str(tmp_path / "backup"), f"--endpoints={config.listen_client}", f"--timeout={PATIENCE_S:g}"]
        done = await asyncio.to_thread(subprocess.run, [*released, *words], capture_output=True, check=False)
    assert done.returncode == 0, done
    assert verified_backup(tmp_path / "backup").facts.keys == 1
