"""Each fault of links on a live cluster: frames are really treated so, and afterwards none is."""

from __future__ import annotations

from random import Random

import pytest

from paxoskv import Client, connect, node_status
from paxoskv.verification.verifier.faults import FAULTS, Lane
from paxoskv.verification.verifier.faults.network import CUTS, LARGE_BYTES, disturbed
from tests.support import eventually
from tests.verification.verifier.conftest import Live

pytestmark = [pytest.mark.cluster, pytest.mark.asyncio(loop_scope="module")]

EFFECTS = {
    "partition-oneway": "dropped",
    "deaf": "dropped",
    "delay": "delayed",
    "loss": "dropped",
    "duplicate": "duplicated",
    "reorder": "reordered",
    "corrupt": "corrupted",
    "clients-loss": "dropped",
}
"""Fault -> what the proxies count while it stands."""

PARTITIONS = ("partition-one", "partition-halves", "constrained", "chained", "flap", "clients-cut")
"""In silence frames are dropped; by resets none even begins to travel."""


async def counted(live: Live, what: str) -> int:
    return sum(counts.get(what, 0) for counts in (await live.cluster.network.counts()).values())


async def test_every_fault_of_links_is_tested_here() -> None:
    of_links = {name for name, fault in FAULTS.items() if fault.lane is Lane.LINKS}
    assert of_links == {*EFFECTS, *PARTITIONS, "quorum-loss", "clog", "bandwidth", "slow-names"}


@pytest.mark.parametrize("name", EFFECTS)
@pytest.mark.long
async def test_a_link_fault_affects_frames_only_while_it_is_active(live: Live, name: str) -> None:
    before = await counted(live, EFFECTS[name])

    async def happens() -> bool:
        return await counted(live, EFFECTS[name]) > before

    async with FAULTS[name].inject(live.stage, Random(1)):
        await eventually(happens, within_s=30)
    await live.progresses()
    after = await counted(live, EFFECTS[name])
    await live.progresses()
    assert await counted(live, EFFECTS[name]) == after
    assert live.stage.surprises == []


@pytest.mark.parametrize("name", PARTITIONS)
@pytest.mark.parametrize("seed", [1, 2])
async def test_cuts_are_felt_and_healed(live: Live, name: str, seed: int) -> None:
    """Somebody who is cut off is missed by others, or a leader steps down; clients find another way, or wait."""
    frames = await counted(live, "frames")
    async with FAULTS[name].inject(live.stage, Random(seed)) as hit:
        assert hit
        await eventually(lambda: counted_more(live, frames))
    await live.progresses()
    assert live.stage.surprises == []


async def counted_more(live: Live, frames: int) -> bool:
    return await counted(live, "frames") > frames


async def test_large_values_and_others_get_through_narrow_links(live: Live) -> None:
    """R29: whatever the links carry, nobody is kept from writing a little."""
    async with FAULTS["bandwidth"].inject(live.stage, Random(3)) as hit:
        assert "MB/s" in hit
        async with connect(live.cluster.endpoints, timeout_s=60) as kv:
            await eventually(lambda: has_large_value(kv), within_s=60)
        await live.progresses()
    await live.progresses()
    assert live.stage.surprises == []


async def has_large_value(kv: Client) -> bool:
    found = await kv.range("large-", limit=1)
    return bool(found.entries) and len(found.entries[0].value) in LARGE_BYTES


async def test_a_clogged_node_says_little(live: Live) -> None:
    async with FAULTS["clog"].inject(live.stage, Random(1)) as hit:
        assert hit.startswith("node ")
        await live.progresses()
    await live.progresses()
    assert live.stage.surprises == []


async def test_a_follower_that_is_cut_off_is_not_heard(live: Live) -> None:
    """The heart of every partition, seen from the peers that the nodes themselves report."""
    leader = await eventually(lambda: live.stage.observer.leader, within_s=30)
    cut = live.stage.others(leader)[0]

    async with disturbed(live.stage, live.stage.between([cut], live.stage.others(cut)), CUTS[1]):
        await eventually(lambda: has_peers(live, cut, False), within_s=30)
        await live.progresses()
    await eventually(lambda: has_peers(live, cut, True), within_s=30)
    await live.is_sound()


async def has_peers(live: Live, node: int, wanted: bool) -> bool:
    told = await live.cluster.status(node)
    return told is not None and bool(told["peers"]) == wanted


@pytest.mark.long
async def test_quorum_loss(live_five: Live) -> None:
    """P20a: every node sees one follower alone; that one leads in the end, and writes go on while the fault stands."""
    await eventually(lambda: live_five.stage.observer.leader, within_s=30)
    async with FAULTS["quorum-loss"].inject(live_five.stage, Random(1)) as hit:
        hub = int(hit.removeprefix("all nodes reach only node "))
        await eventually(lambda: live_five.stage.observer.leader == hub, within_s=60, what="the hub leads")
        await live_five.progresses()
    await live_five.is_sound()


async def test_a_node_finds_the_others_while_names_are_looked_up_slowly(live: Live) -> None:
    """R33: it goes on with what it knows of them, and has to be connected again before the fault is over."""
    if live.shim_trouble is not None:
        pytest.skip(live.shim_trouble)
    async with FAULTS["slow-names"].inject(live.stage, Random(2)) as hit:
        endpoint = f"127.0.0.1:{live.cluster.member(int(hit.removeprefix('node '))).addresses.client}"

        async def is_connected() -> bool:
            return len((await node_status(endpoint, timeout_s=60))["peers"]) == 2

        await eventually(is_connected, within_s=60)
    await live.progresses()
    assert live.stage.surprises == []
