"""A client of 0.8.0 sends all its puts at once, and its renewals follow them on the same connection (P70)."""

import asyncio
import os
import subprocess
import sys

import pytest

from tests.cluster.clusters import Cluster
from tests.released.history import earlier_release

PROGRAM = """
import asyncio, sys
import paxoskv

async def main():
    async with paxoskv.connect(sys.argv[1], timeout_s=90) as kv, paxoskv.Lock(kv, "loader", ttl_s=3) as lock:
        await asyncio.gather(*(kv.put("file", bytes(1_000_000)) for _ in range(60)))
        lock.check()
    print(paxoskv.__version__, "has kept its lock")

asyncio.run(main())
"""


@pytest.mark.long  # on a busy machine, the client itself is too slow for its lock
@pytest.mark.cluster
async def test_a_client_of_0_8_0_keeps_its_lock_while_it_uploads_more_than_a_node_has_room_for(tmp_path, ports):
    earlier_release("2edfd3ec", tmp_path / "released")
    environment = os.environ | {"PYTHONPATH": str(tmp_path / "released")}
    async with Cluster(tmp_path, ports, 1, ["--quota-bytes", "40000000"]) as cluster:
        command = [sys.executable, "-P", "-c", PROGRAM, cluster.endpoints]
        ran = await asyncio.to_thread(subprocess.run, command, env=environment, capture_output=True, text=True)
    assert ran.stdout == "0.8.0 has kept its lock\n", ran.stderr
