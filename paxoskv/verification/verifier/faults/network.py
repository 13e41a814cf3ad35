"""Faults of links, in the proxies between the nodes and their clients."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from random import Random

from paxoskv import PaxoskvError, connect
from paxoskv.verification.testbed.links.link_faults import CLIENTS, HEALTHY, Disturbance
from paxoskv.verification.testbed.links.network import Direction
from paxoskv.verification.verifier.cluster_under_test import ClusterUnderTest
from paxoskv.verification.verifier.faults.base import Lane, Need, fault, in_background
from paxoskv.verification.verifier.faults.disks_and_clocks import page_of

FLAP_S = 0.1
LAG_S = 0.5
REFUSED = Disturbance(refuse=True)
CUTS = (Disturbance(cut=True), REFUSED)
"""Two ways to lose a link: silently, or with every connection reset and refused."""

LOOKUPS_MS = (1_000, 5_000)
"""The durations of a lookup. The C library takes 5 s when the first of two name servers is down."""
BANDWIDTHS = (1_000_000, 12_500_000, 125_000_000)
"""Bytes per second of a directed link."""
LARGE_BYTES = (64 << 10, 1 << 20)
LARGE_WRITERS = 8
PAUSE_AFTER_ERROR_S = 0.05

RECOVERY_S = (2.0, 4.0)
"""The duration of a partition: several election timeouts, so that the remaining nodes can recover."""


@asynccontextmanager
async def disturbed(stage: ClusterUnderTest, directions: Iterable[Direction], wish: Disturbance) -> AsyncIterator[None]:
    """Apply the faults `wish` to `directions` while the context is open.

    A command that was sent takes effect even if its caller is cancelled, so it is always undone.
    """
    chosen = list(directions)
    try:
        await stage.cluster.network.disturb(chosen, wish)
        yield
    finally:
        await stage.cluster.network.disturb(chosen, HEALTHY)


@asynccontextmanager
async def large_writes(endpoints: Sequence[str], value_bytes: int) -> AsyncIterator[None]:
    """Have clients write large values while the context is open, as many as the cluster takes."""

    async def write(number: int) -> None:
        while True:
            with suppress(PaxoskvError):
                async with connect(endpoints) as kv:
                    while True:
                        await kv.put(b"large-%d" % number, os.urandom(value_bytes))
            await asyncio.sleep(PAUSE_AFTER_ERROR_S)

    async with in_background(*map(write, range(LARGE_WRITERS))):
        yield


@fault(
    "partition-one",
    "cut one node off from all others, silently or with connection resets",
    "R16 S5",
    Lane.LINKS,
    hold_s=RECOVERY_S,
)
async def _partition_one(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    async with disturbed(stage, stage.between([node], stage.others(node)), random.choice(CUTS)):
        yield f"node {node}"


@fault("partition-halves", "cut the nodes into two groups", "R17 S5", Lane.LINKS, hold_s=RECOVERY_S)
async def _partition_halves(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    one = sorted(random.sample(stage.cluster.nodes, random.randint(1, stage.cluster.minority)))
    async with disturbed(stage, stage.between(one, stage.others(*one)), random.choice(CUTS)):
        yield f"nodes {one} from the others"


@fault(
    "partition-oneway",
    "cut a link in one direction",
    "R18 S6 P21",
    Lane.LINKS,
    hold_s=RECOVERY_S,
)
async def _partition_oneway(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    whence = stage.victim(random)
    whither = random.choice(stage.others(whence))
    async with disturbed(stage, [(whence, whither)], CUTS[0]):
        yield f"{whence} to {whither}"


@fault("deaf", "one node can send but not receive", "R18 S6 P21", Lane.LINKS, hold_s=RECOVERY_S)
async def _deaf(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    async with disturbed(stage, [(other, node) for other in stage.others(node)], CUTS[0]):
        yield f"node {node}"


@fault(
    "quorum-loss",
    "all nodes see only one follower; the leader is alive and has no quorum",
    "R19 S7 P20a",
    Lane.LINKS,
    needs=(Need.FIVE_NODES,),
    hold_s=RECOVERY_S,
)
async def _quorum_loss(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    hub = random.choice(stage.others(stage.leader_or_any(random)))
    rest = stage.others(hub)
    async with disturbed(stage, stage.between(rest, rest), random.choice(CUTS)):
        yield f"all nodes reach only node {hub}"


@fault(
    "constrained",
    "the leader is cut off, and the one node that reaches a quorum has an old log",
    "R19 S7 P20b",
    Lane.LINKS,
    hold_s=RECOVERY_S,
)
async def _constrained(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    leader = stage.leader_or_any(random)
    hub = random.choice(stage.others(leader))
    rest = stage.others(leader, hub)
    wish = random.choice(CUTS)
    async with disturbed(stage, stage.between([leader], [hub]), wish):  # until here, the hub falls behind
        await asyncio.sleep(LAG_S)
        async with disturbed(stage, stage.between([leader], rest) + stage.between(rest, rest), wish):
            yield f"leader {leader} is cut off, the others reach only node {hub}"


@fault(
    "chained",
    "the link between the leader and one node is cut; both reach the rest",
    "R19 S7 P20c",
    Lane.LINKS,
    hold_s=RECOVERY_S,
)
async def _chained(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    leader = stage.leader_or_any(random)
    other = random.choice(stage.others(leader))
    async with disturbed(stage, stage.between([leader], [other]), random.choice(CUTS)):
        yield f"leader {leader} and node {other}"


@fault(
    "slow-names",
    "one node's links break while its name server takes seconds for an answer",
    "R33",
    Lane.LINKS,
    needs=(Need.SHIM,),
    hold_s=(1, 2),
)
async def _slow_names(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    page = page_of(stage, node)
    page.slow_lookups(random.choice(LOOKUPS_MS))
    async with disturbed(stage, stage.between([node], stage.others(node)), REFUSED):
        await asyncio.sleep(FLAP_S)
    yield f"node {node}"
    page.slow_lookups(0)


@fault("flap", "one node's links come and go every 100 ms", "R20 S7", Lane.LINKS, hold_s=RECOVERY_S)
async def _flap(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    links, wish = stage.between([node], stage.others(node)), random.choice(CUTS)

    async def loop() -> None:
        while True:
            async with disturbed(stage, links, wish):
                await asyncio.sleep(FLAP_S)
            await asyncio.sleep(FLAP_S)

    async with in_background(loop()):
        yield f"node {node}"


@fault("delay", "all frames between nodes take 25 to 125 ms more", "R21 S3", Lane.LINKS)
async def _delay(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    wish = Disturbance(delay_ms=25, jitter_ms=random.choice((25, 100)))
    async with disturbed(stage, _some(stage, random), wish):
        yield f"25 to {25 + wish.jitter_ms:g} ms"


@fault("loss", "frames between nodes vanish, connections are reset", "R21 S1 P31", Lane.LINKS)
async def _loss(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    wish = Disturbance(drop=random.choice((0.02, 0.1, 0.5)), reset=random.choice((0.0, 0.005)))
    async with disturbed(stage, _some(stage, random), wish):
        yield f"{wish.drop:.0%} lost, {wish.reset:.1%} reset"


@fault("duplicate", "frames between nodes come twice, the second time up to 50 ms late", "R21 S2 P11 P31", Lane.LINKS)
async def _duplicate(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    wish = Disturbance(duplicate=random.choice((0.05, 0.5)))
    async with disturbed(stage, _some(stage, random), wish):
        yield f"{wish.duplicate:.0%} twice"


@fault("reorder", "frames between nodes overtake each other by up to 50 ms", "R21 S4 P31", Lane.LINKS)
async def _reorder(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    wish = Disturbance(reorder=random.choice((0.05, 0.3)))
    async with disturbed(stage, _some(stage, random), wish):
        yield f"{wish.reorder:.0%} overtaken"


@fault("corrupt", "bits flip in frames on any link, the clients' included", "R21 H1", Lane.LINKS)
async def _corrupt(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    wish = Disturbance(corrupt=random.choice((0.002, 0.02)))
    async with disturbed(stage, stage.all_directions(with_clients=True), wish):
        yield f"{wish.corrupt:.1%} of all frames"


@fault("clog", "one node's outgoing traffic is limited to 8 kB/s", "R21 P33 P22", Lane.LINKS)
async def _clog(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    node = stage.victim(random)
    async with disturbed(stage, [(node, other) for other in stage.others(node)], Disturbance(bytes_per_s=8000)):
        yield f"node {node}"


@fault(
    "bandwidth",
    "links between nodes carry 1 to 125 MB/s, those of one node a tenth, while clients write values of up to 1 MiB",
    "R29 S32 P46",
    Lane.LINKS,
    hold_s=(2, 4),
)
async def _bandwidth(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    bytes_per_s, value_bytes = random.choice(BANDWIDTHS), random.choice(LARGE_BYTES)
    slow = stage.victim(random)
    others, links = stage.others(slow), stage.between([slow], stage.others(slow))
    async with (
        disturbed(stage, stage.between(others, others), Disturbance(bytes_per_s=bytes_per_s)),
        disturbed(stage, links, Disturbance(bytes_per_s=max(min(BANDWIDTHS), bytes_per_s // 10))),
        large_writes(stage.cluster.endpoints, value_bytes),
    ):
        yield f"{bytes_per_s / 1e6:g} MB/s, node {slow} a tenth, values of {value_bytes >> 10} KiB"


@fault(
    "clients-cut",
    "no client reaches the leader, so that all go through followers",
    "R18 P23",
    Lane.LINKS,
    hold_s=(1, 3),
)
async def _clients_cut(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    leader = stage.leader_or_any(random)
    async with disturbed(stage, [(CLIENTS, leader), (leader, CLIENTS)], random.choice(CUTS)):
        yield f"leader {leader}"


@fault(
    "clients-loss",
    "replies to clients vanish, and their connections with them: retries must not apply twice",
    "S23 S28 P25",
    Lane.LINKS,
)
async def _clients_loss(stage: ClusterUnderTest, random: Random) -> AsyncIterator[str]:
    wish = Disturbance(drop=random.choice((0.01, 0.05)), reset=0.01)
    async with disturbed(stage, [(node, CLIENTS) for node in stage.cluster.nodes], wish):
        yield f"{wish.drop:.0%} lost, {wish.reset:.0%} reset"


def _some(stage: ClusterUnderTest, random: Random) -> list[Direction]:
    """Return all directions between nodes, or those from and to one of them."""
    if random.random() < 0.5:
        return stage.all_directions()
    node = stage.victim(random)
    return stage.between([node], stage.others(node))
