"""Real node processes are killed with SIGKILL while clients write (R1, R2, R3, R4).

A cluster has three nodes by default. `Workload` runs the clients, and records in its `account` what they were told.
`load.progress(n)` waits for n more acknowledged writes, and fails if they do not come.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

import paxoskv
from paxoskv.node.keys.proposals import PIPELINED_COMMANDS
from tests.cluster.clusters import Cluster, environment
from tests.cluster.workload import WRITES, Account, Workload, check
from tests.support import PortLease, eventually

pytestmark = pytest.mark.core

MANY_WRITES = 200
"""After this many writes, sessions are open, counters exist and logs have grown."""
FEW_WRITES = 30
KILLS = 12
EXIT_UNAVAILABLE = 3
MISSED_SLOTS = 3_000
"""Nodes keep 1,024 chosen slots in memory for those that lag behind."""


def test_five_nodes_survive_two_kills_refuse_after_three_and_restart_with_every_write(
    tmp_path: Path, ports: PortLease
) -> None:
    def run(line: str, expected_code: int = 0) -> str:
        """Run a command line as a user would, and return what it printed."""
        command = [sys.executable, "-m", "paxoskv", "--timeout", "60", *line.split()]
        done = subprocess.run(command, cwd=tmp_path, env=environment(), capture_output=True, text=True, check=False)
        assert done.returncode == expected_code, done
        return done.stdout + done.stderr

    try:
        run(f"cluster up --detach --nodes 5 --base-port {ports.base(5)}")
        run("put fruit/1 apple")

        # Three of five nodes are a majority, so the cluster goes on.
        run("cluster kill leader")
        run("put fruit/2 banana")
        run("cluster kill leader")
        run("put fruit/3 cherry")

        # Two nodes are no majority. They refuse writes, and also reads, which could be out of date.
        # Each error suggests what to try next.
        run("cluster kill leader")
        assert "paxoskv doctor" in run("put fruit/4 date --timeout 1", expected_code=EXIT_UNAVAILABLE)
        assert "--consistency stale" in run("get fruit/1 --timeout 1", expected_code=EXIT_UNAVAILABLE)

        # After a restart of all nodes, the acknowledged writes are there, and the refused one is not.
        run("cluster down")
        run("cluster up --detach")
        assert run("range fruit/").split() == ["fruit/1", "apple", "fruit/2", "banana", "fruit/3", "cherry"]
    finally:
        run("cluster down")


@pytest.mark.parametrize("count", [3, 5])
async def test_the_leader_is_killed(tmp_path: Path, ports: PortLease, count: int) -> None:
    async with Cluster(tmp_path, ports, count) as cluster:
        async with Workload(cluster) as load:
            await load.progress(MANY_WRITES)

            # Kill the leader. Another node takes over, and writes go on.
            leader = await cluster.leader()
            leader.kill()
            survivors = [number for number in cluster.nodes if number != leader.number]
            successor = await cluster.leader(among=survivors)
            assert successor is not leader
            await load.progress(MANY_WRITES)

            # The old leader rejoins under load.
            leader.start()
            await leader.serves()
            await load.progress(MANY_WRITES)
        await check(cluster, load.account)  # Every acknowledged write is there, exactly once.


async def test_a_follower_is_killed(cluster: Cluster) -> None:
    async with Workload(cluster) as load:
        await load.progress(MANY_WRITES)

        # Writes go on without one follower.
        follower = (await cluster.followers())[0]
        follower.kill()
        await load.progress(MANY_WRITES)

        # The follower rejoins under load.
        follower.start()
        await follower.serves()
        await load.progress(MANY_WRITES)
    await check(cluster, load.account)  # Every acknowledged write is there, exactly once.


async def test_all_nodes_are_killed_at_once(cluster: Cluster) -> None:
    """P64: a write is acknowledged only when it is on the disks of a quorum."""
    async with Workload(cluster) as load:
        await load.progress(MANY_WRITES)
        cluster.kill()
        cluster.start()
        await cluster.all_serve()
        await load.progress(MANY_WRITES)
    await check(cluster, load.account)  # Every acknowledged write is there, exactly once.


async def test_a_node_that_was_away_for_thousands_of_slots_catches_up_and_counts_again(
    tmp_path: Path, ports: PortLease
) -> None:
    """Peers keep only recent slots in memory. Unless they read older ones from disk, this node would stay behind."""
    one_slot_per_write = ["--batch-commands-max", "1"]
    async with Cluster(tmp_path, ports, flags=one_slot_per_write) as cluster:
        async with Workload(cluster) as load:
            await load.progress(MANY_WRITES)

            # A follower is down while thousands of slots are chosen.
            absent_follower, other_follower = await cluster.followers()
            absent_follower.kill()
            missed_from = (await other_follower.status())["commit_slot"]
            await _put_many(cluster, load.account, MISSED_SLOTS)

            async def enough_slots_are_chosen() -> bool:
                return bool((await other_follower.status())["commit_slot"] > missed_from + MISSED_SLOTS)

            await eventually(enough_slots_are_chosen, within_s=60, what=f"{MISSED_SLOTS} slots")

            # It returns, and catches up slot by slot.
            absent_follower.start()
            await absent_follower.serves()
            await load.progress(MANY_WRITES)
        await cluster.agreement()  # All nodes have applied the same log.

        # A snapshot would have replaced the start of its log, up to `compacted_slot`.
        assert (await absent_follower.status())["compacted_slot"] == 0, "it has copied a snapshot instead of the slots"

        # The returned node counts again: with the leader dead, an election needs both remaining nodes.
        (await cluster.leader()).kill()
        await cluster.leader(among=[node.number for node in cluster if node.runs])
        cluster.start()  # The killed leader returns for the final check.
        await cluster.all_serve()
        await check(cluster, load.account)  # Every acknowledged write is there, exactly once.


@pytest.mark.parametrize("seed", [1, 2])
async def test_no_write_is_lost_when_random_nodes_are_killed_repeatedly(cluster: Cluster, seed: int) -> None:
    """R4: one, two or all three nodes are killed at a time, even while they are starting."""
    rng = Random(seed)
    async with Workload(cluster) as load:
        await load.progress(MANY_WRITES)
        for _ in range(KILLS):
            # Writes must go on if a majority survives.
            victims = rng.sample(list(cluster.nodes), k=rng.choice([1, 1, 1, 2, 3]))
            cluster.kill(*victims)
            if sum(node.runs for node in cluster) >= cluster.majority:
                await load.progress(FEW_WRITES)

            # Sometimes the next kill follows the restart at once.
            cluster.start(*victims)
            if rng.random() < 0.6:
                await load.progress(FEW_WRITES)
        await cluster.all_serve()
        await load.progress(FEW_WRITES)
    await check(cluster, load.account)  # Every acknowledged write is there, exactly once.


async def test_a_restart_finds_the_same_data_after_a_kill_and_after_a_clean_stop(cluster: Cluster) -> None:
    """However the nodes end, their disks must restore every key exactly, with its value and its revisions."""
    async with Workload(cluster) as load:
        await load.progress(MANY_WRITES)
    for ending in ("SIGKILL", "SIGTERM"):
        # Wait until all nodes have applied the same slots. Then record the data, and end all nodes.
        slot_before, _digest = await cluster.agreement()
        before = await _read_all_keys(cluster)
        if ending == "SIGKILL":
            cluster.kill()
        else:
            exit_codes = [await node.stop() for node in cluster]
            assert exit_codes == [0, 0, 0]

        # After the restart, the data is the same, and the log has grown by at least the new leader's no-op.
        cluster.start()
        await cluster.all_serve()
        assert await _read_all_keys(cluster) == before
        slot_after, _digest = await cluster.agreement()
        assert slot_after > slot_before
    await check(cluster, load.account)  # Every acknowledged write is there, exactly once.


async def _put_many(cluster: Cluster, account: Account, count: int) -> None:
    """Write `count` keys, so many at a time that the leader proposes a slot before the previous one is chosen.

    Many slots then share one sync. With a sync for each slot, a slow disk would take minutes.
    """
    keys = (WRITES + b"many/%d" % number for number in range(count))

    async def put_some(kv: paxoskv.Client) -> None:
        for key in keys:
            account.acked[key] = (key, (await kv.put(key, key)).revision)

    async with cluster.connect() as kv, asyncio.TaskGroup() as group:
        for _ in range(PIPELINED_COMMANDS + 64):
            group.create_task(put_some(kv))


async def _read_all_keys(cluster: Cluster) -> dict[bytes, paxoskv.Entry]:
    async with cluster.connect() as kv:
        return {entry.key: entry async for entry in kv.scan(b"")}
