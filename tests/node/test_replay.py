"""What a node holds after it has replayed its journal."""

from dataclasses import replace
from functools import partial

import pytest

import paxoskv
from paxoskv.kv.state_machine import Machine
from paxoskv.node.server import recover
from paxoskv.storage.async_files import Folder
from paxoskv.storage.checkpoints import Checkpoints
from paxoskv.storage.journal import Journal
from tests.nodes import config_in, running

pytestmark = pytest.mark.core


async def test_deleted_values_give_way_to_the_keys_that_follow_them(tmp_path, ports):
    config = replace(config_in(tmp_path, ports), quota_bytes=8_000_000)
    async with running(config), paxoskv.connect(config.listen_client, timeout_s=60) as kv:
        for prefix in ("old/", "new/"):
            await kv.delete_range("", everything=True)
            for at in range(13):
                await kv.put(f"{prefix}{at}", bytes(500_000))
    journal = await Journal.open(config.directory, config.cluster_id, config.node, config.ballast_bytes)
    try:
        checkpoints = Checkpoints(Folder(config.directory))
        machine = await recover(config, journal, checkpoints, partial(Machine, config.kv_limits))
    finally:
        await journal.close()
    assert machine.keys >= 12
    assert machine.usage().free_bytes > 0
