"""Nodes of the previous release and of today treat the gaps between the numbers of writes alike (P25)."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest

from paxoskv.kv import replies
from scripts.upgrade import PREVIOUS_RELEASE, ROOT
from tests.cluster.clusters import Cluster
from tests.cluster.leadership import make_leader
from tests.released.history import earlier_release


def lines_of(tree):
    """Return what the package in a directory makes of the random logs."""
    command = [sys.executable, "-P", Path(__file__).with_name("gapped_log.py"), "40"]
    environment = os.environ | {"PYTHONPATH": str(tree)}
    return subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()


def test_a_node_keeps_and_forgets_the_same_replies_as_the_previous_release(tmp_path):
    earlier_release(PREVIOUS_RELEASE, tmp_path / "released")
    lines = lines_of(ROOT)
    for line, released in zip(lines, lines_of(tmp_path / "released"), strict=True):
        assert line == released
    codes = {int(code) for line in lines for code in line.partition("|")[0].split()}
    assert codes == {replies.APPLIED, replies.SEQ_ACKNOWLEDGED, replies.TOO_MANY_REPLIES, replies.SESSION_EXPIRED}


@pytest.mark.cluster
async def test_a_burst_runs_once_under_a_leader_of_either_version_and_the_digests_agree(tmp_path, ports):
    earlier_release(PREVIOUS_RELEASE, tmp_path / "released")
    cluster = Cluster(tmp_path, ports)
    cluster[3].through = ["env", f"PYTHONPATH={tmp_path / 'released'}", "PYTHONSAFEPATH=1"]
    async with cluster, cluster.connect() as kv:
        counts = []
        for leader in (3, 1):
            await make_leader(kv, leader)
            await asyncio.gather(*(kv.put(f"key/{at}", "v") for at in range(1500)))
            counts += await asyncio.gather(*(kv.incr("count") for _ in range(1500)))
        assert sorted(count.value for count in counts) == list(range(1, 3001))
        assert await cluster.agreement()
