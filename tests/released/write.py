"""Writes what a released commit leaves behind, into a folder of its own: a data directory, a backup, words of peers.

Run once for each release, with the package of that commit, so that later ones can be held to it (README.md here):

    mkdir /tmp/released && git archive COMMIT paxoskv | tar -x -C /tmp/released
    PYTHONPATH=/tmp/released:. python -P -m tests.released.write tests/released/COMMIT
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import paxoskv
from paxoskv import ops
from paxoskv.cli.app import run
from paxoskv.kv import commands
from paxoskv.kv.machine import Machine
from paxoskv.net import codec, protocol
from paxoskv.net.peering import Hello, InitialState, Life, RosterSnapshot
from paxoskv.node.config import NodeConfig
from paxoskv.node.peers.mesh import PeerSink
from paxoskv.node.peers.messages import (
    Forward,
    Forwarded,
    Idle,
    Mark,
    Marked,
    Piece,
    Settled,
    StateDigests,
    StatePart,
    StateRequest,
    TransferAnswer,
    TransferRequest,
    View,
)
from paxoskv.node.server import recover, serve
from paxoskv.node.state import checkpointer
from paxoskv.packing import pack
from paxoskv.paxos import messages
from paxoskv.paxos.ballot import Ballot, Vote
from paxoskv.storage.checkpoints import Checkpoints
from paxoskv.storage.folder import Folder
from paxoskv.storage.journal import Journal
from tests.cluster.wire import PlainClient, plain_client
from tests.released.contents import contents, retry
from tests.support import LOOPBACK, PortLease, eventually

MEMBERS = {1: "127.0.0.1:7399"}
"""A part of the cluster's identity: whoever opens the directory has to say the same."""

HIGH, LOW = Ballot(7, 3), Ballot(5, 2)

SAMPLES = (
    messages.Heartbeat(HIGH, 12, 900, True),
    messages.HeartbeatAck(HIGH, 12, LOW),
    messages.Ask(3),
    messages.Grant(3),
    messages.Prepare(HIGH, 901, ((902, LOW),)),
    messages.Standing(HIGH),
    messages.Promise(HIGH, 1, 901, 900, 903, ((902, Vote(LOW, b"value")),), (903,), 0, 2),
    messages.Accept(HIGH, 901, b"value", 900),
    messages.AcceptAgain(HIGH, 902, LOW, 900),
    messages.Lacks(HIGH, 902),
    messages.Accepted(HIGH, 901),
    messages.Rejected(LOW, HIGH),
    messages.CatchUp(901, 903),
    messages.Learn(900, 800, ((901, Vote(LOW, b"value")),)),
    messages.Recall(902),
    messages.Recalled(902, ((902, Vote(LOW, b"value")),)),
    messages.ReadAsk(5),
    messages.ReadAnswer(5, HIGH, 900, 899),
    messages.TakeOver(HIGH, 12, 900, 2),
    messages.Full(HIGH),
)
"""One of each message of the core."""


async def write_everything(kv: paxoskv.Client) -> None:
    """Every kind of command that a client can send."""
    for number in range(60):
        await kv.put(f"numbers/{number:02}", b"%d" % number * (number % 7))
    for number in range(0, 60, 4):
        await kv.delete(f"numbers/{number:02}", previous=number % 8 == 0)
    for name in ("hits", "hits", "misses"):
        await kv.incr(f"count/{name}", 3)
        await kv.append("log", f"{name};")
    await kv.put("config", "1", if_absent=True)
    await kv.put("config", "2", if_absent=True)
    await kv.put("config", "3", if_present=True, previous=True)
    for expected in ("3", "never"):
        await kv.cas("config", "4", expect=expected)
    await kv.cas("fresh", b"\x00\xff", absent=True)
    await kv.put_many({f"many/{number}": "x" for number in range(10)})
    await kv.delete_range("many/", limit=4, previous=True)
    held, revoked = await kv.grant(3_600), await kv.grant(7_200)
    for number in range(5):
        await kv.put(f"held/{number}", "by a lease", lease=held.lease)
    await kv.put("held/0", "still", keep_lease=True)
    await kv.put("gone", "soon", lease=revoked.lease)
    await kv.keep_alive(held.lease)
    await kv.revoke(revoked.lease)
    inner = ops.txn(compare=[ops.present("config")], then=[ops.delete_range("many/")], otherwise=[])
    for missing in ("absent", "config"):
        await kv.txn(
            compare=[ops.absent(missing), ops.value("config", "=", "4"), ops.version("config", ">", 1)],
            then=[ops.put("txn", "then"), ops.incr("count/txn"), inner, ops.get("log")],
            otherwise=[ops.append("txn", ", otherwise"), ops.delete("fresh")],
        )
    await kv.compact(40)


async def write_time_limits(kv: paxoskv.Client, client: PlainClient, name: str, lease: int) -> None:
    """Keys with a TTL, and a lease as etcd's API grants it: shared, and with a number that the client has chosen."""
    await kv.put(f"{name}/ttl", "for a day", ttl_s=86_400)
    await kv.put_many({f"{name}/touched": "", f"{name}/kept": ""}, ttl_s=60)
    await kv.touch(f"{name}/touched", 7_200)
    await kv.touch(f"{name}/kept", None)
    session = (await client.request(protocol.WRITE, commands.open_session()))[-1][-1]
    for write in (commands.first_revision(), commands.grant(session, 1, 0, 3_600_000, lease, commands.SHARED)):
        assert (await retry(client, write))[0] == protocol.OK
    await kv.put(f"{name}/etcd", "by a shared lease", lease=lease)


async def let_many_expire(kv: paxoskv.Client) -> None:
    """Let more keys expire at once than one slot removes."""
    await kv.put_all({f"e{number}": "" for number in range(1_100)}, ttl_s=1.0)
    time.sleep(1.5)  # noqa: ASYNC251 - the node, on this loop, must not remove the first ones earlier
    while await kv.count("e"):
        await kv.incr("count/looks")


GOVERN = (
    "user add ann",
    "user add machine --no-password",
    "role allow readers --prefix config --access read",
    "user grant ann readers",
    "role allow-backup readers",
    "member add 127.0.0.1:7398 --learner",
    "member remove 2",
)
"""Users, a role, and a learner that comes and goes."""


def carry_out(endpoints: str) -> None:
    """Say every line of `GOVERN`."""
    os.environ["PAXOSKV_NEW_PASSWORD"] = "a long secret"
    for line in GOVERN:
        assert run(["--endpoints", endpoints, *line.split()]) == 0, line


async def leave_session(client: PlainClient) -> list[list[Any]]:
    """Open a session that is never closed; return its writes and their replies, which nobody has acknowledged."""
    status, *opened = await client.request(protocol.WRITE, commands.open_session())
    assert status == protocol.OK, opened
    session = opened[-1][-1]
    writes = [
        commands.put(session, 1, 0, b"once", b"1"),
        commands.cas(session, 2, 0, b"once", b"2", commands.EXPECT_VALUE, b"never"),
        commands.delete(session, 3, 0, b"once"),
        commands.delete(session, 4, 0, b"once"),
    ]
    return [[write.hex(), await retry(client, write)] for write in writes]


def words() -> dict[str, str]:
    """Return what peers say: each message of the core, and how nodes introduce themselves."""
    lives = {1: Life("a" * 32, 7), 2: Life("b" * 32, 9)}
    roll = RosterSnapshot(40, 3, ((1, 0, "127.0.0.1:7401", "a" * 32), (2, 0, "node-2.example:7402", "")))
    more = frozenset({"digests", "users"}), roll, InitialState(0, "d" * 16, True), "http://127.0.0.1:7501"
    card = Hello("c" * 32, 1, "a" * 32, "127.0.0.1:7301", 2, lives, 7, *more)
    said = {type(one).__name__: codec.encode(one, *[8] * isinstance(one, codec.ANNOUNCING)) for one in SAMPLES}
    return {name: payload.hex() for name, payload in {**said, "Card": card.encode()}.items()}


NODE_SAMPLES = {
    type(message).__name__: message
    for message in (
        Forward(number=2**61 + 5, command=b"command"),
        Forwarded(number=2**61 + 5, answer=(protocol.OK, (7, 3), (0, 12, 901))),
        Piece(whole=0xAB6AB35C, offset=8, size=17, data=b"in piece"),
        Mark(position=70_000),
        Marked(position=70_000),
        Idle(slot=901, elapsed_ms=1500),
        StateRequest(slot=901, offset=262_144),
        StatePart(slot=901, offset=262_144, size=262_149, data=b"state"),
        TransferRequest(successor=3),
        TransferAnswer(successor=3, why_not="it is behind"),
        StateDigests(marks=((900, "a" * 16), (901, "b" * 16)), needed_slot=0),
        Settled(slot=901, wants_reply=1),
        View(seen=(2, 3)),
    )
}


def node_messages() -> dict[str, str]:
    """Return the messages of peers that are not the core's."""
    payloads = {name: pack(message) for name, message in NODE_SAMPLES.items()}
    link: Any = SimpleNamespace(peer=2, send=lambda payload: payloads.update(Forwarded=payload))
    PeerSink(link).answer(NODE_SAMPLES["Forwarded"].number, *NODE_SAMPLES["Forwarded"].answer)
    return {name: payload.hex() for name, payload in payloads.items()}


async def back_up(kv: paxoskv.Client, target: Path) -> None:
    """Write `backup`, and `backup.json` with what it has to hold."""
    made = await kv.backup(target / "backup")
    keys = {entry.key.hex(): [entry.value.hex(), *entry[2:]] async for entry in kv.scan()}
    leases = [[lease.lease, round(lease.ttl_s * 1000)] async for lease in kv.leases()]
    document = {"revision": made.revision, "slot": made.slot, "keys": keys, "leases": leases}
    (target / "backup.json").write_text(json.dumps(document) + "\n")


async def fill(target: Path, config: NodeConfig) -> list[list[Any]]:
    """Write through a node that ends and begins again once; return writes with the replies that are kept for them."""

    async def has(name: str, least: int) -> bool:
        try:
            return ((await paxoskv.node_status(config.listen_client))[name] or 0) >= least
        except paxoskv.Unavailable:
            return False

    replies: list[list[Any]] = []
    for _ in range(2):
        stop = asyncio.Event()
        node = asyncio.create_task(serve(config, stop))
        await eventually(lambda: has("leader", 1), 20, "a leader")
        async with plain_client(int(config.listen_client.rpartition(":")[2])) as client:
            if not replies:
                replies = await leave_session(client)
                async with paxoskv.connect(config.listen_client) as kv:
                    await write_everything(kv)
                    await write_time_limits(kv, client, "checkpoint", 2**63 + 5)
                    await asyncio.to_thread(carry_out, config.listen_client)
                    changed_slot = (await kv.status())["applied_slot"]
                    while not await has("compacted_slot", changed_slot):  # two checkpoints have all that
                        await kv.put("padding", b"x" * 1_000)
                    await kv.put(b"\x00\xff", b"\xff\x00")
                    await back_up(kv, target)
            else:
                assert await retry(client, bytes.fromhex(replies[0][0])) == replies[0][1]
                checkpointer.GROWTH_BYTES_MIN = 1 << 30  # the rest stays in the journal, and has to be replayed
                async with paxoskv.connect(config.listen_client) as kv:
                    await let_many_expire(kv)
                    await write_time_limits(kv, client, "journal", 4_711)
        stop.set()
        await node
    return replies


async def main(target: Path) -> None:
    """Write a directory and a backup of a node, what the node held at the end, and what peers say."""
    data, lease = target / "data", PortLease()
    checkpointer.GROWTH_BYTES_MIN, checkpointer.CHECK_S = 1_000, 0.01
    client_port, peer_port = lease.take(2)
    config = NodeConfig(
        node=1,
        directory=data,
        cluster=MEMBERS,
        listen_client=f"{LOOPBACK}:{client_port}",
        listen_peer=f"{LOOPBACK}:{peer_port}",
        advertise_client="127.0.0.1:7301",
        bootstrap=True,
        ballast_bytes=0,
    )
    replies = await fill(target, config)
    lease.release()
    journal = await Journal.open(data, config.cluster_id, 1)
    machine = await recover(config, journal, Checkpoints(Folder(data)), lambda: Machine(config.kv_limits))
    await journal.close()
    document = {**contents(machine), "replies": replies}
    (target / "data.json").write_text(json.dumps(document) + "\n")
    (target / "node_messages.json").write_text(json.dumps(node_messages(), indent=1) + "\n")
    (target / "words.json").write_text(json.dumps(words(), indent=1) + "\n")


if __name__ == "__main__":
    folder = Path(sys.argv[1])
    folder.mkdir()
    asyncio.run(main(folder))
