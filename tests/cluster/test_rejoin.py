"""A member whose directory is lost or late replaces itself, without an operator (P3, P17)."""

from __future__ import annotations

import shutil

import aiohttp

from paxoskv.client.admin import members
from paxoskv.client.admin.members import ADD
from paxoskv.node.runtime.exits import USAGE
from tests.cluster.clusters import END_TIMEOUT_S, PATIENCE, Cluster, Node
from tests.support import LOOPBACK, eventually

AT_ONCE = ("--rejoin", "--rejoin-delay-s", "0")


async def parts(kv):
    return {one.node: one.part for one in (await members.settled(kv)).members if one.part != "removed"}


async def until_members_are(kv, expected):
    async def are_expected():
        return await parts(kv) == expected

    await eventually(are_expected, END_TIMEOUT_S, f"the members {expected}")


async def until_ready(address):
    async def is_ready():
        try:
            async with session.get(f"http://{address}/readyz") as answer:
                return answer.status == 200
        except aiohttp.ClientError:
            return False

    async with aiohttp.ClientSession() as session:
        await eventually(is_ready, END_TIMEOUT_S, f"/readyz at {address}")


async def test_the_next_disk_may_be_replaced_as_soon_as_a_node_is_ready(tmp_path, ports):
    async with Cluster(tmp_path, ports, flags=AT_ONCE) as cluster, cluster.connect() as kv:
        await kv.put("written", "before")
        for number, port in zip((3, 2), ports.take(2), strict=True):
            cluster.kill(number)
            shutil.rmtree(cluster[number].directory)
            cluster[number].start("--listen-http", f"{LOOPBACK}:{port}")
            await until_ready(f"{LOOPBACK}:{port}")
        assert await parts(kv) == {1: "voter", 4: "voter", 5: "voter"}
        assert (await kv.get("written")).value == b"before"


async def test_a_disk_that_is_mounted_after_the_replacement_costs_no_member(tmp_path, ports):
    async with Cluster(tmp_path, ports, flags=AT_ONCE) as cluster, cluster.connect() as kv:
        await kv.put("written", "before")
        directory = cluster[3].directory
        cluster.kill(3)
        directory.rename(tmp_path / "disk")
        cluster.start(3)
        await until_members_are(kv, {1: "voter", 2: "voter", 4: "voter"})
        cluster[3].pause()  # a mount is atomic
        directory.rename(tmp_path / "hidden")
        (tmp_path / "disk").rename(directory)
        cluster[3].resume()
        await until_members_are(kv, {1: "voter", 2: "voter", 5: "voter"})
        assert (directory / "obsolete/journal.db").exists()


async def test_a_learner_on_a_wildcard_address_joins_and_rejoins_as_a_learner(tmp_path, ports):
    async with Cluster(tmp_path, ports, count=1) as cluster, cluster.connect() as kv:
        four = cluster.nodes[4] = Node(4, tmp_path / "node4", ports.base(4), "", [*PATIENCE, *AT_ONCE])
        four.flags += ["--node", "4", "--join", f"{LOOPBACK}:{cluster[1].peer_port}"]
        four.flags += ["--listen-peer", f"0.0.0.0:{four.peer_port}"]
        four.start()
        assert await four.ended() == USAGE, "it has neither TLS nor insecure"
        assert "waiting to join" not in four.said()

        four.start("--insecure")
        await four.speaks(f"`paxoskv member add 4=HOST:{four.peer_port}`")
        await members.change(kv, ADD, 4, f"{LOOPBACK}:{four.peer_port}")
        for number in (4, 5):

            async def has_met(number=number):
                return number in (await cluster[1].status())["peers"]

            await eventually(has_met, END_TIMEOUT_S, f"node {number}")
            four.kill()
            shutil.rmtree(four.directory)
            four.start("--insecure")
            await until_members_are(kv, {1: "voter", number + 1: "learner"})
