"""`clients` in a cluster with a node of 0.15.0, a restarted node and a dead one, and with a client of 0.15.0."""

import asyncio
import json
import subprocess

import pytest

from paxoskv.launcher.process import THIS
from scripts.upgrade import COMMITS
from tests.cluster.clusters import Cluster
from tests.released.history import earlier_release
from tests.support import eventually

PATIENCE_S = 60


@pytest.mark.cluster
async def test_both_commands_work_on_the_other_nodes_and_name_the_missed_ones(tmp_path, ports):
    older = earlier_release(COMMITS["0.15.0"], tmp_path / "released")
    cluster = Cluster(tmp_path, ports)
    cluster[3].through = ["env", f"PYTHONPATH={tmp_path / 'released'}", "PYTHONSAFEPATH=1"]

    async def run(build, *words, nodes=(1, 2, 3)):
        endpoints = ",".join(cluster[node].endpoint for node in nodes)
        command = [*build, *words, "--endpoints", endpoints, "-o", "json"]
        done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=False)
        return done.returncode, json.loads(done.stdout), done.stderr

    async def until_missed(nodes, *words):
        """A loaded machine can make a live node miss its turn."""

        async def attempt():
            outcome = await run(THIS, "clients", *words)
            return [one["node"] for one in outcome[1].get("missed", ())] == nodes and outcome

        return await eventually(attempt, PATIENCE_S)

    async with cluster:
        code, blocked, said = await until_missed([3], "block", "--program", "unnamed")
        assert (code, blocked["nodes"]) == (3, [1, 2])
        assert "node 3 does not block the program unnamed, which can go on through it: it runs a release before" in said
        code, _, said = await run(older, "put", "a", "b", "--timeout", "3", nodes=[1, 2])
        assert (code, "an operator has blocked this client" in said) == (3, True)
        assert (await run(older, "put", "a", "b", "--timeout", "60", nodes=[3]))[0] == 0

        cluster.kill(2)
        code, _, said = await until_missed([2], "unblock", "--program", "nobody")
        assert (code, "node 2 may still block" in said) == (3, True)
        cluster.start(2)
        code, _, said = await until_missed([3], "list", "--seconds", "0.1")
        assert code == 0
        assert "node 2 does not block the program unnamed. Repeat the block" in said
        assert "node 3 cannot block the program unnamed" in said
        assert "the clients of node 3 are not listed" in said
