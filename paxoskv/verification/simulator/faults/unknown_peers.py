"""Connections from outside the cluster, or with another protocol version."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

from paxoskv.kv.members import VOTER
from paxoskv.net.frames import ANSWER_FRAME_BYTES_MAX, FrameReader, frame
from paxoskv.net.peers.handshake import (
    PEER_MAGIC,
    PEER_PROTOCOL,
    Hello,
    Incarnation,
    InitialState,
    Refused,
    RosterSnapshot,
    decode_hello,
)
from paxoskv.net.protocol import MAGIC, PROTOCOL, encode
from paxoskv.node.features import FEATURES
from paxoskv.verification.simulator.fault_context import FaultTargets
from paxoskv.verification.simulator.faults.catalogue import fault
from paxoskv.verification.simulator.machines.cluster import CLIENT_PORT, PEER_PORT
from paxoskv.verification.simulator.machines.process import Process

_STRANGERS_HOST = 200


class _Stranger(asyncio.Protocol):
    """Sends one message. on_answer: receives the first frame that comes back."""

    def __init__(self, speech: bytes, on_answer: Callable[[bytes], None] | None) -> None:
        self._speech = speech
        self._on_answer = on_answer
        self._reader = FrameReader(ANSWER_FRAME_BYTES_MAX)

    def data_received(self, data: bytes) -> None:
        if self._on_answer is not None and (payload := next(iter(self._reader.feed(data)), None)) is not None:
            on_answer, self._on_answer = self._on_answer, None
            on_answer(payload)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert hasattr(transport, "write"), "a transport that cannot write"
        transport.write(self._speech)


def _knock(scene: FaultTargets, rng: Random, port_base: int, speech: bytes) -> None:
    """Send a message to any node."""
    _send(scene, port_base + rng.choice(scene.ids), speech)


def _send(scene: FaultTargets, port: int, speech: bytes, on_answer: Callable[[bytes], None] | None = None) -> None:
    """Connect to a port and send a message. The process ends a little later."""
    process = Process(scene.world, scene.network, _STRANGERS_HOST, "stranger")

    async def call() -> None:
        try:
            async with asyncio.timeout(1.0):
                stranger = partial(_Stranger, speech, on_answer)
                await asyncio.get_running_loop().create_connection(stranger, "127.0.0.1", port)
        except OSError:
            return

    process.start(call())
    scene.world.after(3.0, process.die)


def _card(scene: FaultTargets, rng: Random, **changed: Any) -> bytes:
    """A hello of one node to another, with something wrong in it."""
    frm, to = rng.sample(scene.ids, 2)
    cluster = scene.cluster.nodes[frm].config.cluster_id
    fields: dict[str, Any] = {
        "cluster": cluster,
        "node": frm,
        "incarnation": "a stranger's",
        "client_endpoint": "127.0.0.1:1",
        "to_node": to,
        "known": {},
        "seq": 0,
    }
    return frame(Hello(**{**fields, **changed}).encode())


@fault("wrong cluster", "S27", "a node of another cluster connects", per_minute=10)
def wrong_cluster(scene: FaultTargets, rng: Random) -> None:
    """It is refused with a reason, and nothing else happens."""
    _knock(scene, rng, PEER_PORT, _card(scene, rng, cluster="another cluster"))


@fault("second self", "S27", "a connection claims a member's number, or addresses the wrong node")
def second_self(scene: FaultTargets, rng: Random) -> None:
    """A number belongs to one incarnation, so a node that every peer has met cannot be impersonated."""
    if not all(scene.cluster.is_known_to_all(node) for node in scene.cluster.nodes.values()):
        return
    if changed := rng.choice(({}, {"node": 77}, {"to_node": 77})):
        _knock(scene, rng, PEER_PORT, _card(scene, rng, **changed))
    else:
        _impersonate(scene, rng)


def _impersonate(scene: FaultTargets, rng: Random) -> None:
    """Send a hello in which only the incarnation is wrong."""
    claimed, node = rng.sample(list(scene.cluster.nodes.values()), 2)

    def on_answer(payload: bytes) -> None:
        try:
            welcome = decode_hello(payload)
        except Refused as refusal:
            if "another incarnation" in str(refusal):
                scene.judge.marks.hit("impostor refused")
        else:
            if not scene.cluster.disks[welcome.node].ruined:
                scene.world.fail("P3", f"node {welcome.node} has welcomed a stranger as node {claimed.node}")

    card = _card(scene, rng, node=claimed.node, to_node=node.node, features=frozenset(FEATURES))
    _send(scene, int(node.config.listen_peer.rpartition(":")[2]), card, on_answer)


@fault("wrong founding", "S35", "a founding member with a different initial state connects", per_minute=10)
def wrong_founding(scene: FaultTargets, rng: Random) -> None:
    """It claims other incarnations and other members. A node that believed it would exit, or be isolated."""
    known = {node: Incarnation("one of its cluster", 1 << 40) for node in scene.ids}
    roster = RosterSnapshot(1 << 40, 99, ((99, VOTER, "127.0.0.1:1", ""),))
    founding = InitialState(rng.choice((0, 1, 1 << 40)), "another state", is_first=True)
    _knock(scene, rng, PEER_PORT, _card(scene, rng, known=known, seq=1 << 40, roster=roster, founding=founding))


@fault("other version", "S26", "a peer or a client of another protocol version connects", per_minute=10)
def other_version(scene: FaultTargets, rng: Random) -> None:
    """It is refused with a reason, not half understood (P35)."""
    if rng.random() < 0.5:
        _knock(scene, rng, PEER_PORT, frame(encode(PEER_MAGIC, PEER_PROTOCOL + 1, "c", 1, "i", "e", 2, [])))
    else:
        _knock(scene, rng, CLIENT_PORT, frame(encode(MAGIC, PROTOCOL + 1)))


@fault("wrong port", "S27", "a client connects to the peer port, or a peer to the client port", per_minute=10)
def wrong_port(scene: FaultTargets, rng: Random) -> None:
    """Send a client's hello to the peer port, or the reverse. The node must refuse it."""
    if rng.random() < 0.5:
        _knock(scene, rng, PEER_PORT, frame(encode(MAGIC, PROTOCOL)))
    else:
        _knock(scene, rng, CLIENT_PORT, _card(scene, rng))


@fault("silent stranger", "H5", "a connection sends nothing, or half a hello", per_minute=10)
def silent(scene: FaultTargets, rng: Random) -> None:
    """The connection ends when its time is over."""
    hello = frame(encode(MAGIC, PROTOCOL))
    _knock(scene, rng, rng.choice((CLIENT_PORT, PEER_PORT)), hello[: rng.randrange(len(hello))])
