"""A cluster in the years after its first checkpoint, lived in seconds: who was away, and whose state is damaged (P15).

The nodes run in this process, with their real sockets, journals and files, since only there the constants can be small
that decide how much is written between two checkpoints.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

import paxoskv
from paxoskv.node.config import NodeConfig
from paxoskv.node.state import checkpoint_schedule, checkpointer
from paxoskv.paxos import log
from paxoskv.storage.checkpoints import NEWEST, OLDER
from tests.nodes import Running
from tests.support import LOOPBACK, PortLease, eventually

PATIENCE_S = 60.0


@pytest_asyncio.fixture
async def members(
    tmp_path: Path, ports: PortLease, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[dict[int, Running]]:
    """Three nodes that write a checkpoint every 20 kB, and remember four slots beside it."""
    monkeypatch.setattr(checkpoint_schedule, "GROWTH_BYTES_MIN", 20_000)
    monkeypatch.setattr(checkpointer, "CHECK_S", 0.02)
    monkeypatch.setattr(log, "TAIL_SLOTS", 4)
    cluster = {node: f"{LOOPBACK}:{port}" for node, port in enumerate(ports.take(3), 1)}
    members = {
        node: Running(
            NodeConfig(
                node=node,
                directory=tmp_path / str(node),
                cluster=cluster,
                listen_client=f"{LOOPBACK}:{port}",
                bootstrap=True,
                ballast_bytes=0,
                election_timeout_s=1.5,
            )
        )
        for node, port in enumerate(ports.take(3), 1)
    }
    yield members
    for member in members.values():
        await member.end()


async def write_until_trimmed(kv: paxoskv.Client, member: Running, slot: int) -> None:
    """Write until a node has forgotten the votes up to `slot`."""

    async def is_trimmed() -> bool:
        await kv.put("filler", b"x" * 4_000)
        return bool((await member.status()).get("compacted_slot", 0) > slot)

    await eventually(is_trimmed, PATIENCE_S, f"a journal that begins after slot {slot}")


async def level(members: dict[int, Running]) -> None:
    """Wait until all have applied the same slots, and demand the same state of them."""

    async def seen() -> set[tuple[int, str]] | None:
        told = [await member.status() for member in members.values()]
        states = {(one.get("applied_slot", 0), one.get("digest", "")) for one in told}
        return states if len({slot for slot, _ in states}) == 1 and all(told) else None

    states = await eventually(seen, PATIENCE_S, "three nodes at one slot")
    assert len(states) == 1, f"replicas differ: {states}"


async def test_a_node_that_was_away_and_one_with_a_damaged_state_come_back(
    members: dict[int, Running], caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", logger="paxoskv")
    endpoints = ",".join(member.config.listen_client for member in members.values())
    async with paxoskv.connect(endpoints, timeout_s=PATIENCE_S) as kv:
        for number in range(20):
            await kv.put(f"early/{number}", b"%d" % number)
        away = members[3]
        last_slot = (await members[1].status())["commit_slot"]
        await away.end()
        await kv.delete("early/0")
        for node in (1, 2):
            await write_until_trimmed(kv, members[node], last_slot + 4)
        away.start()
        await level(members)
        await eventually(
            lambda: "continuing from the state of a peer" in caplog.messages, PATIENCE_S, "its word of that"
        )

        hurt = members[1]
        await hurt.end()
        newest = hurt.config.directory / NEWEST
        assert (hurt.config.directory / OLDER).exists()
        content = bytearray(newest.read_bytes())
        content[len(content) // 2] ^= 1
        newest.write_bytes(content)
        await kv.put("late", "written while node 1 was down")
        hurt.start()
        await level(members)
        assert "a checkpoint is damaged" in caplog.messages

        await write_until_trimmed(kv, hurt, (await hurt.status())["commit_slot"])
        await level(members)
        assert (await kv.count("early/")).keys == 19
